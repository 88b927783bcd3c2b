// Keeps a login in a browser for a long time: `use`, with saves on the way, and with the new logins of other writers.

import { setTimeout as sleep } from 'node:timers/promises';
import type { PSP } from '../client.js';
import { NotLoggedInError, hasCode } from '../errors.js';
import { identityOf } from '../identity.js';
import { PROGRAM } from '../program.js';
import type { ApiCall } from '../sharing/adapter.js';
import type { Agent } from '../sharing/agent.js';
import type { SessionApi, Sites, Snapshot } from '../sharing/api.js';
import { changes } from '../sharing/changes.js';
import type { Clearing } from '../sharing/clearing.js';
import { onlySite } from '../sharing/protocol/copy.js';
import { type NewSites, checkUseOptions } from '../sharing/options.js';
import { isForReading } from '../sharing/origins.js';
import { Lent } from '../sharing/playwright/adapter.js';
import { ignore } from '../tabs.js';
import { REASONS } from '../sharing/reasons.js';
import type { HostFilter } from '../sharing/states.js';
import type { Started } from './chromium.js';
import { throwWithSimilar } from './files/similar.js';
import { writableSession } from './session.js';
import { aborted, unlessCancelled } from './signals.js';
import { parseSites } from './sites.js';
import { connect, say } from './terminal.js';

/** A page stores a response some time after its request. */
const SETTLE_MS = 2_000;
/** A save makes a version, and may open a tab for a moment. So it follows only requests, and not more often. */
const SAVE_INTERVAL_MS = 15_000;
const LOGIN_WAIT_SECONDS = 86_400;

/** The options that `open` and `browser` share. */
export interface KeepOptions {
  sites?: string[];
  refresh?: string;
  separate?: string[];
  rotating?: string[];
  browser?: string;
}

/** What the work can ask of the engine. */
export interface Keeper {
  /** Returns the sites that were left out, because the browser seems logged out of them. */
  save: () => Promise<string[]>;
  /** Runs `close` when these tabs can lose no rotation by it. */
  closeTabs: (tabs: string[], close: () => Promise<void>) => Promise<void>;
  /** Waits for the requests that may rotate a credential. A tab that closed before would lose their responses. */
  settle: () => Promise<void>;
  /** The hosts whose changes a save would include now. */
  savedHosts: () => HostFilter;
  /** Sends a request that is not the browser's, in a turn if it needs one. */
  call: (call: ApiCall) => Promise<void>;
  /** The stored login, as of its latest change. */
  stored: () => Snapshot;
  clearing: Clearing;
}

/** What a hosted browser knows beside the engine. */
export interface Hosting {
  newSites: NewSites;
  /** When a client or a viewer was last active, as a time of `performance.now`. */
  attendance: { lastAt: number };
}

function keeperOf(agent: Agent, stored: () => Snapshot, onCall: () => void): Keeper {
  return {
    save: () => agent.checkpoint(),
    closeTabs: (tabs, close) => agent.closeTabs(tabs, close),
    settle: () => agent.adapter.engine.settled(),
    savedHosts: () => agent.savedHosts,
    call: (call) => agent.adapter.engine.call(call).finally(onCall),
    stored,
    clearing: agent.clearing,
  };
}

/** Why a site needs a person. Expired tokens and an interrupted refresh do not count: a page may still renew them. */
function problemAt(sites: Sites, site: string): string | undefined {
  const { stored, health, reason } = sites.status(site);
  if (!stored) return REASONS.missing;
  return health === 'needs_login' && reason === 'reported' ? REASONS.reported : undefined;
}

/** A stored login that this key can write. */
export class KeptLogin {
  /** The problems that the person was told of. */
  #told: string[] = [];
  /** Leads to a save, as a page's request does. */
  #noteRequest: () => void = ignore;

  private constructor(
    private readonly psp: PSP,
    private readonly api: SessionApi,
    private readonly options: KeepOptions & { hosting?: Hosting },
    public snapshot: Snapshot,
  ) {}

  /** Throws `SessionNotFoundError` for a free name, unless it `mayBeFree`. */
  static async load(name: string, given: KeepOptions, { mayBeFree = false } = {}): Promise<KeptLogin> {
    const { sites, refresh, separate, rotating } = given;
    checkUseOptions({ refresh, separate, rotating });
    const options = { sites: sites && parseSites(sites), refresh, separate, rotating };
    const psp = connect();
    await psp.status(name).catch((error: unknown) => throwWithSimilar(name, error)).catch((error: Error) => {
      if (!mayBeFree || !hasCode(error, 'session_not_found')) throw error;
      say(`warning: ${error.message}`);
    });
    const api = await writableSession(psp, name, (warning) => say(`warning: ${warning}`));
    return new KeptLogin(psp, api, options, await api.load());
  }

  /** For a hosted browser, whose clients may log in to new sites. */
  static async hosted(psp: PSP, api: SessionApi, hosting: Hosting): Promise<KeptLogin> {
    return new KeptLogin(psp, api, { hosting }, await api.load());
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
    if (!this.problem) return;
    const limit = AbortSignal.timeout(LOGIN_WAIT_SECONDS * 1000);
    await this.#onChanges(AbortSignal.any([signal, limit]), () => this.problem === undefined);
    const { problem } = this as KeptLogin;
    if (problem) throw problem;
  }

  /** Logs the browser in, runs work until it ends or the signal aborts, and saves. The work can save earlier. */
  async run(started: Started, signal: AbortSignal, work: (keeper: Keeper) => Promise<unknown>) {
    const lent = new Lent(started.browser, started.context);
    const { refresh, separate, rotating, hosting } = this.options;
    lent.isPrivate = true;
    lent.isHosted = hosting !== undefined;
    lent.newSites = hosting?.newSites;
    const sites = hosting ? undefined : this.sites;
    const options = { sites, refresh, separate, rotating, waitForLogin: LOGIN_WAIT_SECONDS };
    const [begun, ended] = [new AbortController(), new AbortController()];
    const closed = new Promise<never>((_, reject) => started.context.once('close', () => {
      reject(new Error('The browser has quit. Its changes since the last save are lost.'));
    }));
    closed.catch(ignore);
    const using = this.psp.use(this.api.name, lent, options, async () => {
      begun.abort();
      void this.#follow(lent, ended.signal);
      void this.#saveAfterRequests(lent, ended.signal);
      const keeper = keeperOf(lent.agent as Agent, () => this.snapshot, () => this.#noteRequest());
      await Promise.race([work(keeper), aborted(signal), closed]).finally(() => ended.abort());
    });
    await unlessCancelled(Promise.race([using, aborted(begun.signal)]), signal);
    await using;
  }

  #problems(sites: Sites, names: string[]): string[] {
    const { name } = this.api;
    return names.filter((site) => problemAt(sites, site)).map((site) =>
      `Session "${name}" is not logged in to ${site}: ${problemAt(sites, site)}. ` +
      `Run \`${PROGRAM} login ${name} URL\`.`);
  }

  /** Loads the login whenever it has changed, and runs a task, until that returns true or the signal aborts. */
  async #onChanges(signal: AbortSignal, task: () => boolean): Promise<void> {
    const events = changes(this.api, () => this.snapshot.sites, signal);
    while (!(await events.next()).done) {
      const loading = this.api.load(this.snapshot).catch((error: Error) => void this.#warn(error, signal));
      this.snapshot = (await loading) ?? this.snapshot;
      if (!signal.aborted && task()) await events.return();
    }
  }

  #warn({ message }: Error, signal: AbortSignal): void {
    if (!signal.aborted) this.api.warn(`The login is not in step: ${message}`);
  }

  async #follow({ agent }: Lent, signal: AbortSignal): Promise<void> {
    const sites = this.sites;
    const take = async () => {
      const renewed = await agent?.takeNewLogins({ addsSites: !this.options.sites });
      if (renewed?.length) say(`The browser has the new login of ${renewed.join(', ')}.`);
    };
    let generations = '';
    await this.#onChanges(signal, () => {
      const stored = this.snapshot.sites;
      const problems = this.#problems(stored, [...new Set([...sites, ...this.sites])]);
      for (const problem of problems) if (!this.#told.includes(problem)) say(`warning: ${problem}`);
      this.#told = problems;
      const present = JSON.stringify(stored.names.map((site) =>
        [site, stored.status(site).savedGeneration, problemAt(stored, site)]));
      // It may wait behind a refresh that waits for a person, who must still be told.
      if (present !== generations) take().catch((error: Error) => this.#warn(error, signal));
      generations = present;
      return false;
    });
  }

  /** A page that polls would fill the history. So without activity, each pause is as long as all earlier ones. */
  #isUnattended(savedAt: number): boolean {
    const activeAt = this.options.hosting?.attendance.lastAt ?? Infinity;
    return performance.now() - savedAt < savedAt - activeAt;
  }

  async #saveAfterRequests({ agent, context }: Lent, signal: AbortSignal): Promise<void> {
    let wake = ignore as () => void;
    let requestedAt = -Infinity;
    this.#noteRequest = () => {
      requestedAt = performance.now();
      wake();
    };
    context.on('request', (request) => {
      if (!isForReading(request.url())) this.#noteRequest();
    });
    signal.addEventListener('abort', () => wake());
    for (let savedAt = -Infinity; !signal.aborted;) {
      if (requestedAt + SETTLE_MS <= savedAt) await new Promise<void>((resolve) => (wake = resolve));
      await sleep(Math.max(SETTLE_MS, savedAt + SAVE_INTERVAL_MS - performance.now()), undefined, { signal })
        .catch(ignore);
      while (!signal.aborted && this.#isUnattended(savedAt)) {
        await sleep(SETTLE_MS, undefined, { signal }).catch(ignore);
      }
      if (signal.aborted) return;
      await agent?.checkpoint().catch((error: Error) => this.#warn(error, signal));
      savedAt = performance.now();
    }
  }
}
