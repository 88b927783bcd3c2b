// Leases one login of a pool: the names with one prefix. The lease is the login's own lock.
//
// The names are listed once. A wait calls only `/sites` and `/lock`, which do not count towards the daily calls.
// Python's `_sharing/pool.py` has the same rules.

import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { NotLoggedInError, PSPError, SessionNotFoundError, hasCode, invalid } from '../errors.js';
import { bodyWith } from '../history.js';
import { isName } from '../names.js';
import { PROGRAM } from '../program.js';
import { type Connection, SessionApi, type Sites } from './api.js';
import { Lock, checkedLock } from './lock.js';
import { siteOf } from './states.js';
import type { LockOptions } from './types.js';

/** A waiter looks at so many logins a second, and at each one at most once. */
const LOOKS_PER_SECOND = 10;
const MAX_NAMED = 10;
/** The default wait while no login works. Each test of a suite waits so long. */
const DEAD_WAIT_SECONDS = 10;
const REFUSAL_MS = 600_000;
/** The logins that have failed in this process. To try a wrong password in each test could lock its account. */
const refusals = new Map<string, { version: string; until: number }>();

/** What a caller wants of a pool. */
export interface Wish {
  /** The hosts at which the login must work, as far as they are known. */
  hosts: string[];
  canLogIn: boolean;
  lock?: LockOptions;
  /** Ends the wait. */
  signal?: AbortSignal;
}

/** The work's result, or the error of a login that did not work. Another one is then tried. */
export type Attempt<T> = { result: T } | { refusal: unknown };
type Task<T> = (name: string, lock: Lock) => Promise<Attempt<T>>;

/** An expired site beside a live one may be a tracker. An interrupted refresh gets one more try. */
function isDead(sites: Sites, hosts: string[]): boolean {
  const named = hosts.map((host) => siteOf(host, sites.names)).filter((site) => sites.names.includes(site));
  const visited = sites.names.filter((site) => sites.status(site).hosts.length > 0);
  const own = sites.withGroups([named, visited].find((it) => it.length > 0) ?? sites.names);
  const has = (site: string, reason: string) =>
    sites.status(site).health === 'needs_login' && sites.status(site).reason === reason;
  return own.some((site) => has(site, 'reported')) || own.every((it) => !sites.status(it).stored || has(it, 'end'));
}

/** One caller's search for a login. */
export class Pool {
  /** The version at which a login has not worked, by its name. */
  readonly #refused = new Map<string, string>();
  /** Why each login was not available. */
  readonly #reasons = new Map<string, string>();
  #refusal: unknown;

  constructor(readonly connection: Connection, readonly pattern: string, readonly wish: Wish) {
    if (typeof pattern !== 'string' || !pattern.endsWith('*') || !isName(pattern.slice(0, -1))) {
      throw invalid(`The pool ${JSON.stringify(pattern)} is invalid: use a name prefix and "*", as in "qa.*".`);
    }
  }

  /** Runs a task under the lock of a free login that works. */
  async lease<T>(task: Task<T>): Promise<T> {
    const { waitSeconds } = checkedLock(this.wish.lock);
    const start = performance.now();
    const [members, own] = [await this.#members(), new SessionApi(this.connection, this.pattern)];
    for (const [name, { version, until }] of refusals) {
      if (until < start) refusals.delete(name);
      else if (this.wish.canLogIn && members.some((it) => it.name === name)) this.#refused.set(name, version);
    }
    if (this.#refused.size === members.length) this.#refused.clear();
    for (;;) {
      const busy: SessionApi[] = [];
      for await (const api of this.#free(members, busy)) {
        const done = await this.#try(api, 0, task);
        if (done) return done.result;
        if (!this.#refused.has(api.name)) busy.push(api);
      }
      if (this.wish.canLogIn && this.#refused.size === members.length) throw this.#refusal;
      const limit = busy.length > 0 ? waitSeconds : (this.wish.lock?.waitSeconds ?? DEAD_WAIT_SECONDS);
      const left = limit - (performance.now() - start) / 1000;
      const seconds = Math.min(Math.max(1, members.length / LOOKS_PER_SECOND), left);
      if (seconds <= 0 || this.wish.signal?.aborted) throw this.#exhausted(limit, busy.length > 0);
      // Without a place in a lock's queue, a worker that leases again immediately would always come first.
      const awaited = busy[randomInt(busy.length || 1)];
      if (!awaited) own.warn(`No login of this pool works. Waiting up to ${limit} s for a new one.`);
      const done = await (awaited ? this.#try(awaited, seconds, task) : sleep(seconds * 1000, undefined));
      if (done) return done.result;
    }
  }

  /** In a random order, so that callers spread over the pool. */
  async #members(): Promise<SessionApi[]> {
    type Page = { sessions: { pspName?: string; expired?: boolean }[]; nextCursor?: string };
    const [prefix, names] = [this.pattern.slice(0, -1), new Set<string>()];
    let cursor: string | undefined;
    do {
      const query = { prefix, ...(cursor && { cursor }) };
      const page = bodyWith<Page>(await this.connection.transport.send({ method: 'GET', api: '/search', query }),
        'sessions');
      for (const { pspName, expired } of page.sessions) if (pspName?.startsWith(prefix) && !expired) names.add(pspName);
      cursor = page.nextCursor === cursor ? undefined : page.nextCursor;
    } while (cursor);
    if (names.size === 0) {
      throw new SessionNotFoundError(`The pool "${this.pattern}" is empty: this API key sees no login whose name ` +
        `begins with "${prefix}". Save one for each account, such as "${prefix}1".`, { code: 'session_not_found' });
    }
    const members: SessionApi[] = [];
    for (const name of names) members.splice(randomInt(members.length + 1), 0, new SessionApi(this.connection, name));
    return members;
  }

  /** The usable logins without a lock, those with any unhealthy site last. Locked ones are added to `busy`. */
  async *#free(members: SessionApi[], busy: SessionApi[]): AsyncGenerator<SessionApi> {
    const doubtful = [];
    for (const api of members) {
      const sites = await api.inspect();
      if (!this.#isUsable(api.name, sites)) continue;
      const { lock } = sites.body;
      this.#reasons.set(api.name, `is held by ${lock?.holder || 'another agent'}`);
      const hasEnded = (site: string) => sites.status(site).health === 'needs_login';
      if (lock) busy.push(api);
      else if (sites.names.some(hasEnded) || isDead(sites, this.wish.hosts)) doubtful.push(api);
      else yield api;
    }
    yield* doubtful;
  }

  #isUsable(name: string, sites: Sites): boolean {
    const [{ id, version }, { canLogIn, hosts }] = [sites.body, this.wish];
    if (this.#refused.get(name) !== version) this.#refused.delete(name);
    if (id && !this.#refused.has(name) && (canLogIn || !isDead(sites, hosts))) return true;
    this.#reasons.set(name, id ? 'needs a login' : 'was deleted');
    return false;
  }

  /** The lock borrows no enclosing one: a lease inside a lease gets another login. */
  async #try<T>(api: SessionApi, waitSeconds: number, task: Task<T>): Promise<{ result: T } | undefined> {
    const lock = new Lock(api, { ...this.wish.lock, waitSeconds });
    let isGranted = false;
    return lock.holdThroughout(async () => {
      isGranted = true;
      // The last holder may have ended the login.
      if (!this.#isUsable(api.name, await api.inspect())) return undefined;
      const attempt = await task(api.name, lock);
      if ('result' in attempt) return attempt;
      this.#refusal = attempt.refusal;
      const { version } = (await api.inspect()).body;
      this.#refused.set(api.name, version);
      if (this.wish.canLogIn) refusals.set(api.name, { version, until: performance.now() + REFUSAL_MS });
      this.#reasons.set(api.name, 'needs a login');
      // The message of the user's own error may quote a password.
      const why = attempt.refusal instanceof PSPError ? attempt.refusal.message : '`login` has failed.';
      return void api.warn(`The pool "${this.pattern}" skips this login. ${why}`);
    }).catch((error: unknown) => {
      if (isGranted || !hasCode(error, 'locked', 'lock_lost', 'too_many_requests')) throw error;
      return undefined;
    });
  }

  #exhausted(waitSeconds: number, isBusy: boolean): PSPError {
    const reasons = [...this.#reasons].map((it) => it.join(' ')).sort();
    const shown = [...reasons.slice(0, MAX_NAMED), ...(reasons.length > MAX_NAMED ? ['and so on'] : [])].join(', ');
    const message = `The pool "${this.pattern}" had no free, healthy login for ${waitSeconds} s: ${shown}.`;
    return isBusy
      ? new PSPError(`${message} Add accounts, run fewer workers, or raise \`waitSeconds\`.`, { code: 'locked' })
      : new NotLoggedInError(`${message} Pass \`login\`, or run \`${PROGRAM} why NAME\`.`, { code: 'needs_login' });
  }
}
