// Keeps a login in a browser for a long time: `use`, with saves on the way, and with the new logins of other writers.

import { setTimeout as sleep } from 'node:timers/promises';
import type { PSP } from '../client.js';
import { NotLoggedInError, hasCode } from '../errors.js';
import { identityOf } from '../identity.js';
import type { SessionApi, Sites, Snapshot } from '../sharing/api.js';
import { onlySite } from '../sharing/copy.js';
import { checkUseOptions } from '../sharing/options.js';
import { Lent } from '../sharing/playwright/driver.js';
import { ignore } from '../sharing/playwright/routes.js';
import { REASONS } from '../sharing/reasons.js';
import type { Started } from './chromium.js';
import { throwWithSimilar } from './files/similar.js';
import { writableSession } from './session.js';
import { aborted, unlessCancelled } from './signals.js';
import { parseSites } from './sites.js';
import { connect, say } from './terminal.js';

const POLL_MS = 2_000;
/** A save makes a version, and may open a tab for a moment. So it follows only requests, and not more often. */
const SAVE_INTERVAL_MS = 15_000;
const LOGIN_WAIT_SECONDS = 86_400;

/** The options that `open` and `browser` share. */
export interface KeepOptions {
  sites?: string[];
  refresh?: string;
  browser?: string;
}

/** Why a site needs a person. Expired tokens do not count: a page may renew them. */
function problemAt(sites: Sites, site: string): string | undefined {
  if (sites.anyInGroup(site, ({ refreshState }) => refreshState === 'interrupted')) return REASONS.interrupted;
  const { stored, health, reason } = sites.status(site);
  if (!stored) return REASONS.missing;
  return health === 'needs_login' && reason === 'reported' ? REASONS.reported : undefined;
}

/** A stored login that this key can write. */
export class KeptLogin {
  /** The problems that the person was told of. */
  #told: string[] = [];

  private constructor(
    private readonly psp: PSP,
    private readonly api: SessionApi,
    private readonly options: KeepOptions,
    public snapshot: Snapshot,
  ) {}

  /** Throws `SessionNotFoundError` for a free name, unless it `mayBeFree`. */
  static async load(name: string, { sites, refresh }: KeepOptions, { mayBeFree = false } = {}): Promise<KeptLogin> {
    checkUseOptions({ refresh });
    const [options, psp] = [{ sites: sites && parseSites(sites), refresh }, connect()];
    await psp.status(name).catch((error: unknown) => throwWithSimilar(name, error)).catch((error: Error) => {
      if (!mayBeFree || !hasCode(error, 'session_not_found')) throw error;
      say(`warning: ${error.message}`);
    });
    const api = await writableSession(psp, name, (warning) => say(`warning: ${warning}`));
    return new KeptLogin(psp, api, options, await api.load());
  }

  get identity() {
    return identityOf(this.snapshot.state);
  }

  /** The sites that are saved. `use` takes the first for the login's site, so that is one that works. */
  get sites(): string[] {
    const { sites } = this.snapshot;
    const all = this.options.sites ?? sites.names.filter((site) => sites.status(site).stored);
    const rank = (site: string) => (problemAt(sites, site) ? 2 : Number(site !== onlySite(this.snapshot)));
    return all.toSorted((one, other) => rank(one) - rank(other));
  }

  /** Why no site is logged in. */
  get problem(): NotLoggedInError | undefined {
    const [message] = this.#problems(this.snapshot.sites, [this.sites[0] ?? 'any site']);
    return message === undefined ? undefined : new NotLoggedInError(message, { code: 'needs_login' });
  }

  /** Waits until there is no `problem`. Throws it after a day, or when the signal aborts. */
  async awaitLogin(signal: AbortSignal): Promise<void> {
    const end = performance.now() + LOGIN_WAIT_SECONDS * 1000;
    while (this.problem) {
      if (signal.aborted || performance.now() > end) throw this.problem;
      await sleep(POLL_MS, undefined, { signal }).catch(ignore);
      const sites = await this.api.inspect().catch(ignore);
      if (sites && JSON.stringify(sites) !== JSON.stringify(this.snapshot.sites)) this.snapshot = await this.api.load();
    }
  }

  /** Logs the browser in, runs work until it ends or the signal aborts, and saves. The work can save earlier. */
  async run(started: Started, signal: AbortSignal, work: (save: () => Promise<void>) => Promise<unknown>) {
    const lent = new Lent(started.browser, started.context);
    const options = { sites: this.sites, refresh: this.options.refresh, waitForLogin: LOGIN_WAIT_SECONDS };
    const [begun, ended] = [new AbortController(), new AbortController()];
    const closed = new Promise<never>((_, reject) => started.context.once('close', () => {
      reject(new Error('The browser has quit. Its changes since the last save are lost.'));
    }));
    closed.catch(ignore);
    const using = this.psp.use(this.api.name, lent, options, async () => {
      begun.abort();
      void this.#follow(lent, ended.signal);
      const save = async () => lent.agent?.checkpoint();
      await Promise.race([work(save), aborted(signal), closed]).finally(() => ended.abort());
    });
    await unlessCancelled(Promise.race([using, aborted(begun.signal)]), signal);
    await using;
  }

  #problems(sites: Sites, names: string[]): string[] {
    const { name } = this.api;
    return names.filter((site) => problemAt(sites, site)).map((site) =>
      `Session "${name}" is not logged in to ${site}: ${problemAt(sites, site)}. ` +
      `Run \`npx --no psp-edge login ${name} URL\`.`);
  }

  async #follow({ agent, context }: Lent, signal: AbortSignal): Promise<void> {
    let [requestedAt, savedAt, version] = [-Infinity, -Infinity, ''];
    // It may wait behind a refresh that waits for a person, who must still be told.
    let running: Promise<unknown> | undefined;
    context.on('request', () => (requestedAt = performance.now()));
    const warn = ({ message }: Error) => signal.aborted || this.api.warn(`The login is not in step: ${message}`);
    const synchronize = async (stored: string) => {
      const renewed = stored === version ? [] : await agent?.takeNewLogins({ addsSites: !this.options.sites });
      if (renewed?.length) say(`The browser has the new login of ${renewed.join(', ')}.`);
      version = stored;
      const now = performance.now();
      // A page stores an answer some time after its request.
      if (requestedAt + POLL_MS <= savedAt || now - savedAt < SAVE_INTERVAL_MS) return;
      await agent?.checkpoint();
      savedAt = now;
    };
    for (; !signal.aborted; await sleep(POLL_MS, undefined, { signal }).catch(ignore)) {
      const sites = await this.api.inspect().catch((error: Error) => void warn(error));
      if (!sites || signal.aborted) continue;
      const problems = this.#problems(sites, this.sites);
      for (const problem of problems) if (!this.#told.includes(problem)) say(`warning: ${problem}`);
      this.#told = problems;
      running ??= synchronize(sites.body.version).catch(warn).finally(() => (running = undefined));
    }
  }
}
