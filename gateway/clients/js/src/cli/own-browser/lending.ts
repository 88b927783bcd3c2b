// Lends the cookies of an identity provider from a person's profile to a private window, if the person agrees.
// It holds the window's first navigation to each other site until that is decided, and never changes the profile.

import { once } from 'node:events';
import { Queue } from '../../sharing/queue.js';
import { ignore } from '../../tabs.js';
import { siteAt } from '../sites.js';
import type { TargetInfo } from '../tab-groups.js';
import { ask } from '../terminal.js';
import type { Connection } from './connection.js';

/** A profile without device-bound sessions sends no list. */
const BINDINGS_WAIT_MS = 2_000;

/** The fields of CDP's `Cookie` that decide whether it is lent. The others are passed on unchanged. */
interface Cookie {
  domain: string;
  partitionKey?: object;
}

/** The parameters of `Fetch.requestPaused`. */
interface Paused {
  requestId: string;
  frameId: string;
  request: { url: string };
}

/** The settings of `Lending`. */
export interface LendingOptions {
  /** The sites that will be saved. They are never lent, because agents would get the person's own session. */
  saved: string[];
  /** The sites that are lent without a question. */
  allowed: string[];
  isInteractive: boolean;
  tell: (text: string) => void;
}

/** The sites at which the profile has Device Bound Session Credentials. Throws if the browser cannot tell. */
async function boundSites(connection: Connection): Promise<string[]> {
  const tab = { url: 'about:blank', hidden: true, background: true };
  const { targetId } = await connection.call<TargetInfo>('Target.createTarget', tab);
  try {
    const session = await connection.attach(targetId);
    await connection.call('Network.enable', {}, session);
    const signal = AbortSignal.timeout(BINDINGS_WAIT_MS);
    const reported = once(connection, 'Network.deviceBoundSessionsAdded', { signal }).catch(() => []);
    await connection.call('Network.enableDeviceBoundSessions', { enable: true }, session);
    const [event] = (await reported) as { sessions: { key: { site: string } }[] }[];
    return event?.sessions.map(({ key }) => siteAt(key.site)) ?? [];
  } finally {
    await connection.call('Target.closeTarget', { targetId }).catch(ignore);
  }
}

/** The lending to one private window. */
export class Lending {
  /** The sites whose cookies the window has got. */
  readonly lent: string[] = [];
  readonly #decisions = new Map<string, Promise<void>>();
  readonly #questions = new Queue();
  /** The watched tabs, by the id of their session. */
  readonly #tabs = new Map<string, TargetInfo>();
  readonly #ended = new AbortController();

  /** Follows the next private window: its first tab, and its popups. */
  constructor(
    private readonly connection: Connection,
    private readonly options: LendingOptions,
  ) {
    connection.on('Fetch.requestPaused', (paused: Paused, session: string) => void this.#hold(paused, session));
    connection.prepare = (tab) => this.#watch(tab);
  }

  /** Lends no more, and withdraws an open question. */
  end(): void {
    this.#ended.abort();
  }

  async #watch(tab: TargetInfo): Promise<void> {
    if (this.#ended.signal.aborted || (this.#tabs.size > 0 && !tab.openerId)) return;
    const session = await this.connection.attach(tab.targetId);
    this.#tabs.set(session, tab);
    // Playwright's routes miss redirects. A new tab responds only once Playwright has resumed it.
    this.connection.call('Fetch.enable', { patterns: [{ resourceType: 'Document' }] }, session).catch(ignore);
  }

  async #hold({ requestId, frameId, request }: Paused, session: string): Promise<void> {
    const [tab, site] = [this.#tabs.get(session), siteAt(request.url)];
    if (frameId === tab?.targetId && !this.options.saved.includes(site)) {
      const lend = () =>
        this.#lend(site, tab).catch(() => this.#tell(`The browser cannot lend ${site} safely. Sign in in the window.`));
      if (!this.#decisions.has(site)) this.#decisions.set(site, this.#questions.run(lend));
      await this.#decisions.get(site);
    }
    await this.connection.call('Fetch.continueRequest', { requestId }, session).catch(ignore);
  }

  async #lend(site: string, { browserContextId }: TargetInfo): Promise<void> {
    if (this.#ended.signal.aborted || (await this.#cookiesOf(site)).length === 0) return;
    if ((await boundSites(this.connection)).includes(site)) {
      return this.#tell(`Your session at ${site} is bound to this device, so it is not lent. Sign in in the window.`);
    }
    if (!(await this.#agrees(site))) return;
    // Also a call that fails may have set some cookies.
    this.lent.push(site);
    // The provider may have replaced them while the question was open.
    await this.connection.call('Storage.setCookies', { cookies: await this.#cookiesOf(site), browserContextId });
    this.#tell(`Lent your cookies of ${site} to the private window. They will not be saved.`);
  }

  async #cookiesOf(site: string): Promise<Cookie[]> {
    const { cookies } = await this.connection.call<{ cookies: Cookie[] }>('Storage.getCookies');
    return cookies.filter(({ domain, partitionKey }) => !partitionKey && siteAt(domain) === site);
  }

  async #agrees(site: string): Promise<boolean> {
    const { allowed, isInteractive } = this.options;
    if (allowed.includes(site)) return true;
    if (!isInteractive) {
      this.#tell(`Sign in at ${site} in the window. To use your session there instead, add --lend ${site}.`);
      return false;
    }
    const question = `Lend your cookies of ${site} to the private window? Say yes if you sign in through it. [y/N] `;
    return /^y(es)?$/i.test((await ask(question, this.#ended.signal)) ?? '');
  }

  #tell(text: string): void {
    if (!this.#ended.signal.aborted) this.options.tell(text);
  }
}
