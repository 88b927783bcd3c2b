// Joins the parts of `use`, `lease`, `lock`, `refresh` and `report` for one client: see docs/design/sharing.md.

import { AsyncLocalStorage } from 'node:async_hooks';
import { ignore } from '../tabs.js';
import type { SaveOptions, StorageState } from '../types.js';
import type { Adapter } from './adapter.js';
import { Agent } from './agent.js';
import { type Connection, SessionApi } from './api.js';
import { Lock } from './lock.js';
import { type Settings, checkFunction, checkOptions, hostsIn } from './options.js';
import { type Attempt, Pool, type Wish } from './pool.js';
import { boundOriginsIn } from './portability.js';
import { NOT_PORTABLE } from './reasons.js';
import { type Renewal, refresh } from './renewal.js';
import { hostOf } from './states.js';
import type { HeldLock, LockOptions, RefreshOptions, Renew, Report, Reported } from './types.js';

interface Scope {
  /** One client, or the identity of all clients with the same nodes and key. */
  owner: Sharing | string;
  name: string;
  lock: Lock;
  agent?: Agent;
  /** The lock around the agent, such as its lease. */
  outer?: Lock;
}

/** One `use`, in either language. */
export interface Run<T> {
  settings: Settings;
  lock?: LockOptions;
  /** Ends the waits for a lock and for a login. */
  signal?: AbortSignal;
  adapter: Adapter;
  work(agent: Agent): T | Promise<T>;
}

/** The locks whose callbacks the present code runs in, the innermost last. */
const scopes = new AsyncLocalStorage<Scope[]>();
/** The agents whose work the present code runs in. */
const agents = new AsyncLocalStorage<Scope[]>();
/** The agents of test fixtures. A worker runs one test at a time, outside the asynchronous context of its fixtures. */
const fixtures = new Set<Scope>();

export class Sharing {
  readonly #connection: Connection;

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  async use<T>(name: string, run: Run<T>): Promise<T> {
    const { adapter, settings } = run;
    const { api, lock } = this.#session(name, run.lock);
    api.signal = run.signal;
    // Writes inside the user's `login` carry the token.
    const call = adapter.run.bind(adapter);
    adapter.run = (it, tab) => (it === 'login' ? this.#inside(name, lock, () => call(it, tab)) : call(it, tab));
    const agent = new Agent(adapter, { api, lock, settings });
    const scope = { owner: this.#connection.transport.identity, name, lock, agent, outer: this.#enclosing(name) };
    const work = () => {
      if (settings.isLent) fixtures.add(scope);
      return agents.run([...(agents.getStore() ?? []), scope], () => run.work(agent));
    };
    try {
      return await agent.run(() => (settings.isExclusive ? this.#inside(name, lock, work) : work()));
    } finally {
      fixtures.delete(scope);
    }
  }

  /** Runs a task inside the lock of a pool's login. */
  lease<T>(pattern: string, wish: Wish, task: (name: string) => Promise<Attempt<T>>): Promise<T> {
    return new Pool(this.#connection, pattern, wish).lease((name, lock) => this.#inside(name, lock, () => task(name)));
  }

  async lock(name: string, rest: unknown[]): Promise<unknown> {
    const [work, options] = (typeof rest[0] === 'function' ? rest : [rest[1], rest[0]]) as
      [(held: HeldLock) => unknown, LockOptions?];
    checkFunction('The last argument of `lock`', work);
    const { lock } = this.#session(name, options);
    return await lock.holdThroughout((held) => {
      // The callback may wait for a page whose request needs a turn.
      for (const { agent } of this.#working(name)) agent?.borrow(lock);
      return this.#inside(name, lock, () => work(held));
    });
  }

  /** Runs a task inside a lock that another process holds and renews. */
  within<T>(name: string, token: string, task: () => T): T {
    return this.#inside(name, Lock.lent(new SessionApi(this.#connection, name), token), task);
  }

  /** Returns a function that runs later tasks inside the lock in which the caller runs now. */
  reentry(name: string): <T>(task: () => T) => T {
    const lock = this.#enclosing(name);
    return (task) => (lock ? this.#inside(name, lock, task) : task());
  }

  async refresh(name: string, renew: Renew, options: RefreshOptions): Promise<StorageState> {
    checkFunction('The second argument of `refresh`', renew);
    checkOptions(options, { site: 'string', login: 'function', lock: 'object' });
    const [site] = options.site === undefined ? [] : hostsIn('site', [options.site]);
    return this.renewing(name, options.lock, (renewal) => refresh(renewal, renew, { ...options, site }));
  }

  /** Runs a task that sends the stored token itself, under the lock. */
  renewing<T>(name: string, options: LockOptions | undefined, task: (renewal: Renewal) => Promise<T>): Promise<T> {
    const { api, lock } = this.#session(name, options);
    const working = this.#working(name).flatMap(({ agent }) => agent ?? []);
    const count = (step: number) => working.forEach((agent) => (agent.renewals += step));
    const run = () => api.inspect().then((atCall) => lock.hold(({ token }) => {
      count(1);
      return this.#inside(name, lock, () => task({ api, token, atCall })).finally(() => count(-1));
    }));
    const exclusive = working.findLast(({ isExclusive }) => isExclusive);
    return exclusive ? exclusive.handOver(run) : run();
  }

  async report(name: string, report: Report): Promise<Reported> {
    const [host = ''] = hostsIn('site', [report?.site]);
    const { api } = this.#session(name);
    const sites = await api.report({ ...report, site: host });
    const { site = host, ignored = false } = sites.body;
    return { site, health: sites.status(site).health, ignored };
  }

  /** Reports a doubt about each saved login that is bound to its browser, and returns the warning. */
  async doubtBound(name: string, body: string | Uint8Array, version: string): Promise<string[]> {
    const origins = boundOriginsIn(body);
    for (const url of origins) {
      const doubt = { status: 'unknown', cause: 'not_portable', inferred: true } as const;
      // The save has succeeded, and the warning says the same.
      await this.#session(name).api.report({ ...doubt, site: hostOf(url), url, version }).catch(ignore);
    }
    return origins.length > 0 ? [NOT_PORTABLE] : [];
  }

  /** The query of a save by site. An older server would ignore it and replace all sites, so it is asked first. */
  async queryOf(name: string, { sites, base }: SaveOptions): Promise<Record<string, string>> {
    if (sites === undefined && base === undefined) return {};
    const query = {
      ...(sites !== undefined && { sites: hostsIn('sites', sites).join() }),
      ...(base !== undefined && { base }),
    };
    await this.#session(name).api.inspect();
    return query;
  }

  /** The token for a write, if the caller runs in the callback of the name's lock. */
  tokenFor(name: string): string | undefined {
    return this.#enclosing(name)?.token;
  }

  noteDeletion(name: string): void {
    this.#enclosing(name)?.noteDeletion();
  }

  #enclosing(name: string): Lock | undefined {
    const ofTests = [...fixtures].flatMap((it) =>
      (it.agent?.isExclusive ? [it] : it.outer ? [{ ...it, lock: it.outer }] : []));
    const enclosing = [...ofTests, ...(scopes.getStore() ?? [])];
    return enclosing.findLast((it) => this.#isOwn(it, name) && it.lock.token)?.lock;
  }

  #working(name: string): Scope[] {
    return [...new Set([...fixtures, ...(agents.getStore() ?? [])])].filter((it) => this.#isOwn(it, name));
  }

  #isOwn(scope: Scope, name: string): boolean {
    return scope.name === name && (scope.owner === this || scope.owner === this.#connection.transport.identity);
  }

  #inside<T>(name: string, lock: Lock, task: () => T): T {
    const held = (scopes.getStore() ?? []).filter((scope) => scope.lock.token);
    return scopes.run([...held, { owner: this, name, lock }], task);
  }

  #session(name: string, options: LockOptions = {}): { api: SessionApi; lock: Lock } {
    const api = new SessionApi(this.#connection, name);
    return { api, lock: new Lock(api, options, this.#enclosing(name)) };
  }
}
