// The client: saves, loads, restores and deletes logins by name.

import type { Analytics, AnalyticsOptions, AnalyticsTable } from './analytics-types.js';
import { getAnalytics, getCsv } from './analytics.js';
import { checkEnd, checkObject, checkOptionsOf, conditionOf } from './arguments.js';
import type {
  KeyOptions, ListOptions, SessionKey, Status, Summary, UpdateOptions, Updated, WatchEvent, WatchOptions,
} from './catalog-types.js';
import * as catalog from './catalog.js';
import { invalid, members, unexpected } from './errors.js';
import { etagOf, get, playwrightVersion, put, strings } from './forms.js';
import type { Activity, Changes, RollbackOptions, RolledBack, StoredVersion } from './history-types.js';
import { bodyWith, changesRequest, rollbackRequest, versionsIn } from './history.js';
import { fetchWithLogin } from './hosted-fetch.js';
import type {
  CheckSchedule, Checked, ConnectOptions, FetchOptions, FetchResponse, HostedBrowser, ProxyOptions, StoredProxy,
} from './hosted-types.js';
import {
  TabGroup, checkKnowsProxies, closeAfter, getProxy, getSchedule, runCheck, setProxy, setSchedule,
} from './hosted.js';
import { checkName } from './names.js';
import { type Content, RunningBrowsers } from './running-browsers.js';
import { type Connection, SessionApi } from './sharing/api.js';
import { Sharing } from './sharing/index.js';
import { lease, use } from './sharing/playwright/use.js';
import type {
  AnyContext, BrowserOrContext, HeldLock, LeaseArguments, LockOptions, RefreshOptions, Renew, Report, Reported,
  UseArguments,
} from './sharing/types.js';
import { fileIn } from './source-files.js';
import { encode, formatOf, isDetectable } from './sources.js';
import { tolerateOptions, tolerateSurplus } from './tolerance.js';
import { Transport } from './transport.js';
import type {
  Browser, CookieJar, Format, Formats, LoadOptions, Loaded, Options, SaveOptions, Saved, SeleniumCookie, StorageState,
} from './types.js';
import { watch } from './watch.js';

const MAX_REMEMBERED_WARNINGS = 100;

/** A client of one cluster. It holds no connection that has to be closed. */
export class PSP {
  readonly #transport: Transport;
  readonly #connection: Connection;
  readonly #sharing: Sharing;
  readonly #onWarning: (warning: string) => void;
  readonly #browsers: RunningBrowsers;
  readonly #warned = new Set<string>();

  constructor(options: Options = {}, ...more: never[]) {
    const { taken, warnings } = tolerateOptions('new PSP', options, more);
    this.#transport = new Transport(taken);
    this.#onWarning = taken.onWarning ?? ((warning) => { process.emitWarning(warning, 'PSPWarning'); });
    const warn = this.#warn.bind(this);
    this.#connection = { transport: this.#transport, playwrightVersion, warn };
    this.#sharing = new Sharing(this.#connection);
    this.#browsers = new RunningBrowsers({
      timeoutMs: this.#transport.timeoutMs,
      load: (name, version, query) => get<'playwright'>(this.#transport, name, { playwrightVersion: version }, query),
      warn,
    });
    this.#transport.onKeyExpiry = this.#onWarning;
    this.#transport.lockTokenFor = (name) => this.#sharing.tokenFor(name);
    this.#warnOnce([...warnings, ...this.#transport.proxyWarnings()]);
  }

  /**
   * Runs work in a new context of a Playwright browser, with a login that other agents use at the same time. Saves what
   * has changed, closes the context, and returns what the work returns. Throws `NotLoggedInError` without a login.
   * In place of the browser, it takes an existing context, which stays open.
   */
  async use<Context extends AnyContext, ContextOptions, Result>(
    name: string,
    browser: BrowserOrContext<Context, ContextOptions>,
    ...rest: UseArguments<NoInfer<Context>, NoInfer<ContextOptions>, Result>
  ): Promise<Awaited<Result>> {
    checkName(name);
    if (rest.length > 1 && typeof rest[0] !== 'function') checkObject('use', rest.at(0) ?? {}, rest.slice(2));
    return (await use(this.#sharing, { name, browser, rest, timeoutMs: this.#transport.timeoutMs })) as Awaited<Result>;
  }

  /**
   * As `use`, with any free, healthy login of a pool such as `qa.*`. It waits if there is none. No other lease gets
   * that login until the work has ended. Throws `lock_lost` if the lease has expired in the meantime.
   */
  async lease<Context extends AnyContext, ContextOptions, Result>(
    pool: string,
    browser: BrowserOrContext<Context, ContextOptions>,
    ...rest: LeaseArguments<NoInfer<Context>, NoInfer<ContextOptions>, Result>
  ): Promise<Awaited<Result>> {
    if (rest.length > 1 && typeof rest[0] !== 'function') checkObject('lease', rest.at(0) ?? {}, rest.slice(2));
    const { timeoutMs } = this.#transport;
    return (await lease(this.#sharing, { name: pool, browser, rest, timeoutMs })) as Awaited<Result>;
  }

  /**
   * Runs work with tabs of its own in a logged-in browser that the cluster hosts. Then it saves the login and closes
   * the tabs, also if the work throws. The browser's minutes are billed.
   */
  connect<Result>(name: string, work: (hosted: HostedBrowser) => Result): Promise<Awaited<Result>>;
  connect<Result>(
    name: string, options: ConnectOptions, work: (hosted: HostedBrowser) => Result,
  ): Promise<Awaited<Result>>;
  /** Without work, it returns the browser. Call its `close` when you are done. */
  connect(name: string, options?: ConnectOptions): Promise<HostedBrowser>;
  async connect(name: string, ...rest: unknown[]): Promise<unknown> {
    checkName(name);
    const work = typeof rest.at(-1) === 'function' ? rest.pop() as (hosted: HostedBrowser) => unknown : undefined;
    const options: ConnectOptions = rest[0] ?? {};
    if (['newContext', 'launch'].some((method) => method in Object(options))) {
      throw invalid('`connect` takes no browser: leave it out, and call `hosted.attach(chromium)` in the work.');
    }
    checkOptionsOf('connect', options, rest.slice(1));
    if (options.proxy !== undefined) await checkKnowsProxies(this.#transport, name);
    const hosted = new TabGroup(this.#transport, name, options, (warnings) => this.#warn(name, warnings));
    await hosted.reconnect();
    return work ? closeAfter(hosted, work) : hosted;
  }

  /**
   * Sends one HTTP request with a login's cookies, from a browser that the cluster hosts, and shares what the site
   * rotates. As with the standard `fetch`, a site's error status is a response. A request that may have reached the
   * site is never retried. It works with an `agent` key, and the browser's minutes are billed.
   */
  async fetch(name: string, url: string | URL, options: FetchOptions = {}, ...more: never[]): Promise<FetchResponse> {
    checkName(name);
    checkOptionsOf('fetch', options, more);
    const response = await fetchWithLogin(this.#transport, name, url, options);
    if (response.needsLogin) this.#warn(name, [response.needsLogin]);
    return response;
  }

  /**
   * Stores the proxy that all hosted browsers of a login use: for agents, checks and "Log in again". `null` removes it.
   * A change ends the login's running browsers, after their save.
   */
  async setProxy(name: string, proxy: ProxyOptions | string | null, ...more: never[]): Promise<StoredProxy> {
    checkName(name);
    checkEnd('setProxy', more);
    return setProxy(this.#transport, name, proxy);
  }

  /** The address of a login's proxy, without its credentials. */
  async getProxy(name: string, ...more: never[]): Promise<StoredProxy> {
    checkName(name);
    checkEnd('getProxy', more);
    return getProxy(this.#transport, name);
  }

  /** Has the cluster check a login now, and then every 300 to 2,592,000 seconds. `null` ends the schedule. */
  async scheduleCheck(name: string, everySeconds: number | null, ...more: never[]): Promise<CheckSchedule> {
    checkName(name);
    checkEnd('scheduleCheck', more);
    return setSchedule(this.#transport, name, everySeconds);
  }

  /** The schedule of a login's checks, with the last result. */
  async getSchedule(name: string, ...more: never[]): Promise<CheckSchedule> {
    checkName(name);
    checkEnd('getSchedule', more);
    return getSchedule(this.#transport, name);
  }

  /** Has the cluster visit a login's stored page in a hosted browser, save the login, and report its health. */
  async runCheck(name: string, ...more: never[]): Promise<Checked> {
    checkName(name);
    checkEnd('runCheck', more);
    return runCheck(this.#transport, name);
  }

  /** Runs work while no other client can write the session. This client's writes inside the work carry the token. */
  lock<Result>(name: string, work: (lock: HeldLock) => Result, options?: LockOptions): Promise<Awaited<Result>>;
  lock<Result>(name: string, options: LockOptions, work: (lock: HeldLock) => Result): Promise<Awaited<Result>>;
  async lock(name: string, ...rest: unknown[]): Promise<unknown> {
    checkName(name);
    checkObject('lock', rest[typeof rest[0] === 'function' ? 1 : 0] ?? {}, rest.slice(2));
    return this.#sharing.lock(name, rest);
  }

  /** Refreshes a login without a browser. Of concurrent callers, one runs `renew`, and all get the new state. */
  async refresh(name: string, renew: Renew, options: RefreshOptions = {}, ...more: never[]): Promise<StorageState> {
    checkName(name);
    checkObject('refresh', options, more);
    return this.#sharing.refresh(name, renew, options);
  }

  /** Tells the server whether a site's login works. It makes no version. */
  async report(name: string, report: Report, ...more: never[]): Promise<Reported> {
    checkName(name);
    checkOptionsOf('report', report, more);
    return this.#sharing.report(name, report);
  }

  /**
   * Saves a login under a name, and replaces the one that the name had. The source is a running browser, a storage
   * state, a list of cookies, a file's path, or other data: text, bytes or an object, whose form the server detects.
   */
  async save(name: string, source: Browser, options: SaveOptions = {}, ...more: never[]): Promise<Saved> {
    checkName(name);
    options = this.#optionsOf('save', options, more);
    const patch = catalog.patchOf(options);
    const file = await fileIn(source, options.url);
    const data = file?.body ?? source;
    const named = options.format ?? file?.format ?? formatOf(data);
    const isData = Boolean(named) || isDetectable(data);
    const { body, lost }: Content = isData
      ? { body: encode(data), lost: [] }
      : await this.#browsers.capture(name, source, options);
    const query = await this.#sharing.queryOf(name, options);
    const format = isData ? named : 'playwright';
    const saved = await put(this.#transport, { name, query, body }, { ...options, format });
    const bound = await this.#sharing.doubtBound(name, body, saved.etag);
    const warnings = this.#warn(name, [...lost, ...bound, ...saved.warnings]);
    if (!patch) return { ...saved, warnings };
    const updated = await catalog.updateSaved(this.#transport, name, patch, saved.etag);
    return { ...saved, etag: updated.etag, warnings: [...warnings, ...this.#warn(name, updated.warnings)] };
  }

  /** Changes the tags or the expiry of a login. A later expiry also renews one that expired in the last 24 hours. */
  async update(name: string, options: UpdateOptions, ...more: never[]): Promise<Updated> {
    checkName(name);
    checkOptionsOf('update', options, more);
    const patch = catalog.patchOf(options);
    if (!patch) throw invalid('`update` has nothing to change: pass `tags` or `expires`.');
    const { etag, warnings } = await catalog.update(this.#transport, name, patch, options.ifMatch);
    return { etag, warnings: this.#warn(name, warnings) };
  }

  /** Returns all cookies of a login for Selenium, each with its `domain`. */
  load(name: string, options: { format: 'selenium'; url?: undefined }): Promise<SeleniumCookie[]>;
  /** Returns a login, by default as Playwright's `storageState`. Throws `SessionNotFoundError` if there is none. */
  load<F extends Format = 'playwright'>(name: string, options?: LoadOptions<F>): Promise<Formats[NoInfer<F>]>;
  async load(name: string, options: LoadOptions = {}, ...more: unknown[]): Promise<unknown> {
    return (await this.get(name, this.#optionsOf('load', options, more))).state;
  }

  /** As `load` for Selenium, with the `etag` for a conditional save. */
  get(name: string, options: { format: 'selenium'; url?: undefined }): Promise<Loaded<SeleniumCookie[]>>;
  /** As `load`, with the `etag` for a conditional save. */
  get<F extends Format = 'playwright'>(name: string, options?: LoadOptions<F>): Promise<Loaded<Formats[F]>>;
  async get(name: string, options: LoadOptions = {}, ...more: unknown[]): Promise<Loaded<unknown>> {
    checkName(name);
    const loaded = await get(this.#transport, name, this.#optionsOf('get', options, more));
    this.#warn(name, loaded.warnings);
    return loaded;
  }

  /** Puts a login into a running browser. Open pages see it after a reload. Other sites stay logged in. */
  async restore(name: string, browser: Browser, ...more: never[]): Promise<Loaded> {
    checkName(name);
    this.#warnOnce(tolerateSurplus('restore', more));
    return this.#browsers.restore(name, browser);
  }

  /** All logins that the key may see, without their values. */
  async list(options: ListOptions = {}, ...more: never[]): Promise<Summary[]> {
    checkOptionsOf('list', options, more);
    return catalog.list(this.#transport, options);
  }

  /** The health of each site of a login, and its lock. Throws `SessionNotFoundError` if there is none. */
  async status(name: string, ...more: never[]): Promise<Status> {
    checkName(name);
    checkEnd('status', more);
    return catalog.status(this.#transport, name);
  }

  /** The tenant's activity and health by day, how long its logins last at each site, and the use of each key. */
  async analytics(options: AnalyticsOptions = {}, ...more: never[]): Promise<Analytics> {
    checkOptionsOf('analytics', options, more);
    return getAnalytics(this.#transport, options);
  }

  /** One table of `analytics` as CSV for a spreadsheet. It begins with a byte order mark. */
  async analyticsCsv(table: AnalyticsTable, options: AnalyticsOptions = {}, ...more: never[]): Promise<string> {
    checkOptionsOf('analyticsCsv', options, more);
    return getCsv(this.#transport, table, options);
  }

  /** The changes of a login, for `for await`. If its node fails, it goes on at another one. */
  watch(name: string, options: WatchOptions = {}, ...more: never[]): AsyncGenerator<WatchEvent> {
    checkName(name);
    checkOptionsOf('watch', options, more);
    return watch(this.#transport, name, options);
  }

  /** Makes a short-lived API key that opens only this login. It also ends with this client's key. */
  async createKey(name: string, options: KeyOptions = {}, ...more: never[]): Promise<SessionKey> {
    checkName(name);
    checkOptionsOf('createKey', options, more);
    return catalog.createKey(this.#transport, name, options);
  }

  /** The cookies of a login, for your own `fetch`. With `create`, a free name gives an empty jar, not an error. */
  async cookieJar(name: string, options: { create?: boolean } = {}, ...more: never[]): Promise<CookieJar> {
    checkName(name);
    checkOptionsOf('cookieJar', options, more);
    if (!options.create) await this.status(name);
    const { openJar } = await import('./jar/index.js');
    const api = new SessionApi(this.#connection, name);
    return openJar(api, (work) => this.lock(name, ({ token }) => work(token)), () => this.#sharing.tokenFor(name));
  }

  /** Deletes a login. Throws `SessionNotFoundError` if there is none. */
  delete(name: string): Promise<void>;
  async delete(name: string, ...more: unknown[]): Promise<void> {
    checkName(name);
    this.#warnOnce(tolerateSurplus('delete', more));
    const answer = await this.#transport.send({ method: 'DELETE', name })
      .finally(() => { this.#transport.cache.forget(name); });
    if (members(answer.text).status !== 'deleted') throw unexpected(answer.node, answer.status);
    this.#sharing.noteDeletion(name);
  }

  /** Brings a deleted login back, and returns the warnings. It fails if a save has taken the name since. */
  async undelete(name: string, ...more: never[]): Promise<string[]> {
    checkName(name);
    checkEnd('undelete', more);
    const answer = await this.#transport.send({ method: 'POST', name, route: '/undelete' });
    if (members(answer.text).status !== 'undeleted') throw unexpected(answer.node, answer.status);
    const warning = answer.headers.get('psp-warning');
    return this.#warn(name, warning ? [warning] : []);
  }

  /** The stored versions of a login with their writers, the newest first. */
  async history(name: string, ...more: never[]): Promise<StoredVersion[]> {
    checkName(name);
    checkEnd('history', more);
    return versionsIn(await this.#transport.send({ method: 'GET', name, route: '/revisions' }));
  }

  /** Names what a version or `etag` has changed since the nearest older stored one, or `since`. It has no values. */
  async changes(name: string, version: string, options: { since?: string } = {}, ...more: never[]): Promise<Changes> {
    checkName(name);
    checkOptionsOf('changes', options, more);
    return bodyWith<Changes>(await this.#transport.send(changesRequest(name, version, options)), 'sites');
  }

  /** The last API keys that have used a login, the most recent first. */
  async activity(name: string, ...more: never[]): Promise<Activity[]> {
    checkName(name);
    checkEnd('activity', more);
    const answer = await this.#transport.send({ method: 'GET', name, route: '/activity' });
    return bodyWith<{ keys: Activity[] }>(answer, 'keys').keys;
  }

  /** Restores an earlier login as a new version. `to` is `last-good`, a version, an `etag` or a time, as `2h ago`. */
  async rollback(
    name: string,
    to: string | Date,
    options: RollbackOptions = {},
    ...more: never[]
  ): Promise<RolledBack> {
    checkName(name);
    checkOptionsOf('rollback', options, more);
    const request = rollbackRequest(name, to, options);
    const answer = await this.#transport.send({ ...request, headers: { ...request.headers, ...conditionOf(options) } });
    const { id, version, restored, withoutGood, truncated, warnings } = bodyWith<RolledBack>(answer, 'restored');
    const etag = etagOf(answer);
    return { id, version, etag, restored, withoutGood, truncated, warnings: this.#warn(name, strings(warnings)) };
  }

  #optionsOf<T>(method: 'save' | 'load' | 'get', options: T, more: unknown[]): T {
    const { taken, warnings } = tolerateOptions(method, options, more);
    this.#warnOnce(warnings);
    return taken;
  }

  /** A call in a loop would repeat its warning about an argument. */
  #warnOnce(warnings: string[]): void {
    for (const warning of warnings.filter((it) => !this.#warned.has(it))) {
      this.#onWarning(warning);
      if (this.#warned.size < MAX_REMEMBERED_WARNINGS) this.#warned.add(warning);
    }
  }

  #warn(name: string, warnings: string[]): string[] {
    for (const warning of warnings) this.#onWarning(`Session "${name}": ${warning}`);
    return warnings;
  }
}
