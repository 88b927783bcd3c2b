// Joins the parts of `use`, `lock`, `refresh` and `report` for one client.
//
// | files                                      | job                                          |
// |--------------------------------------------|----------------------------------------------|
// | api, lock                                  | the server's routes                          |
// | states, answers, tokens, chain, patterns   | pure rules                                   |
// | agent, logins, rotations, saves, copy      | the protocol of `use`, against `Driver`      |
// | renewal                                    | the protocol of `refresh`                    |
// | playwright/                                | `Driver` for Playwright                      |

import { AsyncLocalStorage } from 'node:async_hooks';
import type { Browser, BrowserContext, Page } from 'playwright-core';
import { PSPError, invalid } from '../errors.js';
import { checkCanShare } from '../playwright.js';
import type { SaveOptions, StorageState } from '../types.js';
import { Agent } from './agent.js';
import { type Connection, SessionApi } from './api.js';
import { WorkingCopy } from './copy.js';
import type { Capture } from './driver.js';
import { Lock } from './lock.js';
import { checkFunction, checkOptions, checkUseOptions, hostsIn } from './options.js';
import { Lent, PlaywrightDriver } from './playwright/driver.js';
import { refresh } from './renewal.js';
import { hostOf, siteOf } from './states.js';
import type { HeldLock, LockOptions, RefreshOptions, Renew, Report, Reported, UseOptions } from './types.js';

interface Scope {
  /** One client, or the identity of all clients with the same nodes and key. */
  owner: Sharing | string;
  name: string;
  lock: Lock;
  agent?: Agent;
}

/** The locks whose callbacks the present code runs in, the innermost last. */
const scopes = new AsyncLocalStorage<Scope[]>();
/** The agents, except exclusive ones, whose work the present code runs in. */
const agents = new AsyncLocalStorage<Scope[]>();
/** The agents of test fixtures. A worker runs one test at a time, outside the asynchronous context of its fixtures. */
const fixtures = { shared: new Set<Scope>(), exclusive: new Set<Scope>() };

export class Sharing {
  readonly #connection: Connection;

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  async use(name: string, browser: unknown, rest: unknown[]): Promise<unknown> {
    const options = (rest.length > 1 ? (rest[0] ?? {}) : {}) as UseOptions<Page>;
    const work = rest.at(-1) as (context: BrowserContext) => unknown;
    if (typeof (browser as Browser | undefined)?.newContext !== 'function') {
      throw invalid('`use` needs a Playwright browser, as `await chromium.launch()` returns it: not a context, ' +
        'a page or `chromium` itself. Other tools have `lock`, `refresh` and `sites`.');
    }
    checkFunction('The last argument of `use`', work);
    checkUseOptions(options);
    checkCanShare();
    const { sites, group, check, login, url, exclusive = false, waitForLogin = 0 } = options;
    const settings = {
      sites: sites && hostsIn('sites', sites),
      group: group ? hostsIn('group', group) : [],
      refresh: options.refresh,
      host: url && hostOf(url),
      hasCheck: Boolean(check),
      hasLogin: Boolean(login),
      mayStartEmpty: options.create ?? false,
      isUnverified: !check && !login && waitForLogin === 0 && !(browser instanceof Lent),
      isExclusive: exclusive,
      waitForLogin,
    };
    const { api, lock } = this.#session(name, options.lock);
    const inLock = login && ((page: Page) => this.#inside(name, lock, () => login(page)));
    const { timeoutMs, identity } = this.#connection.transport;
    const driver = new PlaywrightDriver(browser as Browser, { ...options, login: inLock }, timeoutMs);
    const agent = new Agent({ api, lock, copy: new WorkingCopy(api), driver, settings });
    if (browser instanceof Lent) browser.agent = agent;
    const scope = { owner: identity, name, lock, agent };
    const registered = exclusive ? fixtures.exclusive : fixtures.shared;
    const run = () => {
      if (browser instanceof Lent) registered.add(scope);
      return work(driver.context);
    };
    try {
      const working = [...(agents.getStore() ?? []), scope];
      return await agent.run(() => (exclusive ? this.#inside(name, lock, run) : agents.run(working, run)));
    } finally {
      registered.delete(scope);
      await driver.dispose();
    }
  }

  async lock(name: string, rest: unknown[]): Promise<unknown> {
    const [work, options] = (typeof rest[0] === 'function' ? rest : [rest[1], rest[0]]) as
      [(held: HeldLock) => unknown, LockOptions?];
    checkFunction('The last argument of `lock`', work);
    const { lock } = this.#session(name, options);
    return await lock.holdThroughout((held) => {
      // The callback may wait for a page whose refresh needs the lock.
      for (const scope of this.#sharedWork(name)) scope.lock.borrowFrom(lock);
      return this.#inside(name, lock, () => work(held));
    });
  }

  refresh(name: string, renew: Renew, options: RefreshOptions): Promise<StorageState> {
    checkFunction('The second argument of `refresh`', renew);
    checkOptions(options, { site: 'string', login: 'function', lock: 'object' });
    const [site] = options.site === undefined ? [] : hostsIn('site', [options.site]);
    const { api, lock } = this.#session(name, options.lock);
    let callback = renew;
    for (const { agent } of this.#sharedWork(name)) {
      const inner = callback;
      if (agent) callback = (state) => agent.renew(() => inner(state));
    }
    return this.#inside(name, lock, () => refresh(api, lock, callback, { ...options, site }));
  }

  async report(name: string, report: Report): Promise<Reported> {
    const [host = ''] = hostsIn('site', [report?.site]);
    const { api } = this.#session(name);
    const sites = await api.report({ ...report, site: host });
    const { site = host, ignored = false } = sites.body;
    return { site, health: sites.status(site).health, ignored };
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

  /** Refuses a save that would remove the note of a refresh. The server cannot tell, since both have one token. */
  async checkSave(name: string, options: SaveOptions): Promise<void> {
    const noted = this.#enclosing(name)?.notedByOthers ?? [];
    if (noted.length === 0) return;
    const sites = await this.#session(name).api.inspect();
    const named = options.sites && hostsIn('sites', options.sites).map((host) => siteOf(host, sites.names));
    const saved = sites.withGroups(named ?? noted);
    const site = noted.find((it) => saved.includes(it) && sites.status(it).refreshState === 'refreshing');
    if (site === undefined) return;
    const message = `Session "${name}" was not saved: a refresh of ${site} under this lock has no stored answer, ` +
      'so its token may be spent. Let the refresh end. If it has failed, save a new login after this lock.';
    throw new PSPError(message, { code: 'refresh_interrupted' });
  }

  /** The token for a write, if the caller runs in the callback of the name's lock. */
  tokenFor(name: string): string | undefined {
    return this.#enclosing(name)?.token;
  }

  async noteSave(name: string, captured?: Capture): Promise<void> {
    await this.#enclosing(name)?.noteSave(captured);
  }

  noteDeletion(name: string): void {
    this.#enclosing(name)?.noteDeletion();
  }

  #enclosing(name: string): Lock | undefined {
    const enclosing = [...fixtures.exclusive, ...(scopes.getStore() ?? [])];
    return enclosing.findLast((it) => this.#isOwn(it, name) && it.lock.token)?.lock;
  }

  #sharedWork(name: string): Scope[] {
    return [...new Set([...fixtures.shared, ...(agents.getStore() ?? [])])].filter((it) => this.#isOwn(it, name));
  }

  #isOwn(scope: Scope, name: string): boolean {
    return scope.name === name && (scope.owner === this || scope.owner === this.#connection.transport.identity);
  }

  #inside<T>(name: string, lock: Lock, task: () => T): T {
    const held = (scopes.getStore() ?? []).filter((scope) => scope.lock.token);
    return scopes.run([...held, { owner: this, name, lock }], task);
  }

  #session(name: string, options: LockOptions = {}): { api: SessionApi; lock: Lock } {
    checkOptions(options, { ttlSeconds: 'number', waitSeconds: 'number', holder: 'string' });
    const api = new SessionApi(this.#connection, name);
    return { api, lock: new Lock(api, options, this.#enclosing(name)) };
  }
}
