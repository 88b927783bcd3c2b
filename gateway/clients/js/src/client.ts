// The client: saves, loads, restores and deletes logins by name.

import type { ListOptions, Status, Summary } from './catalog-types.js';
import * as catalog from './catalog.js';
import { invalid, members, unexpected } from './errors.js';
import type { Activity, Changes, RollbackOptions, RolledBack, StoredVersion } from './history-types.js';
import { bodyWith, changesRequest, rollbackRequest, versionsIn } from './history.js';
import { lostOnRestore } from './losses.js';
import { checkName } from './names.js';
import { installed } from './playwright.js';
import { type Content, RunningBrowsers } from './running-browsers.js';
import { Sharing } from './sharing/index.js';
import type {
  AnyContext, HeldLock, LockOptions, RefreshOptions, Renew, Report, Reported, UseArguments,
} from './sharing/types.js';
import { encode, formatOf, isDetectable, refuseFileName } from './sources.js';
import { type Answer, Transport } from './transport.js';
import type {
  Browser, Format, Formats, LoadOptions, Loaded, Options, SaveOptions, Saved, StorageState,
} from './types.js';

/** Asked for if no Playwright is found: later versions read its encoding of IndexedDB, too. */
const FALLBACK_VERSION = '1.65';
const TEXT_FORMATS: Format[] = ['netscape', 'cookie-header'];

function conditionOf({ ifMatch, createOnly }: SaveOptions): Record<string, string> {
  if (ifMatch === undefined && !createOnly) return {};
  if (ifMatch === undefined) return { 'If-None-Match': '*' };
  if (createOnly) throw invalid('ifMatch and createOnly exclude each other: pass one of them.');
  if (!/^[ -~]+$/.test(ifMatch)) throw invalid('ifMatch must be the etag that get, restore or save returned.');
  return { 'If-Match': ifMatch };
}

/** A storage state with both of its lists. A server may leave out one that the session lacks. */
function wholeState(state: unknown, answer: Answer): StorageState {
  if (typeof state !== 'object' || state === null || Array.isArray(state)) throw unexpected(answer.node, answer.status);
  const { cookies, origins } = state as Partial<StorageState>;
  return { ...state, cookies: cookies ?? [], origins: origins ?? [] };
}

function contentTypeOf(format: Format | undefined): string {
  if (!format) return 'application/octet-stream';
  return TEXT_FORMATS.includes(format) ? 'text/plain' : 'application/json';
}

function etagOf(answer: Answer): string {
  const etag = answer.headers.get('etag');
  if (etag === null) throw unexpected(answer.node, answer.status);
  return etag;
}

function strings(list: unknown): string[] {
  return Array.isArray(list) ? list.map(String) : [];
}

/** A client of one cluster. It holds no connection that has to be closed. */
export class PSP {
  readonly #transport: Transport;
  readonly #sharing: Sharing;
  readonly #onWarning: (warning: string) => void;
  readonly #browsers: RunningBrowsers;

  constructor(options: Options = {}) {
    this.#transport = new Transport(options);
    this.#onWarning = options.onWarning ?? ((warning) => { process.emitWarning(warning, 'PSPWarning'); });
    this.#sharing = new Sharing({
      transport: this.#transport,
      playwrightVersion: () => installed()[0]?.version ?? FALLBACK_VERSION,
      warn: (name, warnings) => this.#warn(name, warnings),
    });
    this.#browsers = new RunningBrowsers({
      timeoutMs: this.#transport.timeoutMs,
      load: (name, playwrightVersion, query) => this.#get<'playwright'>(name, { playwrightVersion }, query),
      warn: (name, warnings) => this.#warn(name, warnings),
    });
    this.#transport.lockTokenFor = (name) => this.#sharing.tokenFor(name);
  }

  /**
   * Runs work in a new context of a Playwright browser, with a login that other agents use at the same time. Saves what
   * has changed, closes the context, and returns what the work returns. Throws `NotLoggedInError` without a login.
   */
  async use<Context extends AnyContext, ContextOptions, Result>(
    name: string,
    browser: { newContext(options?: ContextOptions): Promise<Context> },
    ...rest: UseArguments<NoInfer<Context>, NoInfer<ContextOptions>, Result>
  ): Promise<Awaited<Result>> {
    checkName(name);
    return (await this.#sharing.use(name, browser, rest)) as Awaited<Result>;
  }

  /** Runs work while no other client can write the session. This client's writes inside the work carry the token. */
  lock<Result>(name: string, work: (lock: HeldLock) => Result, options?: LockOptions): Promise<Awaited<Result>>;
  lock<Result>(name: string, options: LockOptions, work: (lock: HeldLock) => Result): Promise<Awaited<Result>>;
  async lock(name: string, ...rest: unknown[]): Promise<unknown> {
    checkName(name);
    return this.#sharing.lock(name, rest);
  }

  /** Refreshes a login without a browser. Of concurrent callers, one runs `renew`, and all get the new state. */
  async refresh(name: string, renew: Renew, options: RefreshOptions = {}): Promise<StorageState> {
    checkName(name);
    return this.#sharing.refresh(name, renew, options);
  }

  /** Tells the server whether a site's login works. It makes no version. */
  async report(name: string, report: Report): Promise<Reported> {
    checkName(name);
    return this.#sharing.report(name, report);
  }

  /**
   * Saves a login under a name, and replaces the one that the name had. The source is a running browser, a storage
   * state, a list of cookies, or other data: text, bytes or a plain object, whose form the server detects.
   */
  async save(name: string, source: Browser, options: SaveOptions = {}): Promise<Saved> {
    checkName(name);
    const condition = conditionOf(options);
    const named = options.format ?? formatOf(source);
    const isData = Boolean(named) || isDetectable(source);
    if (!isData) refuseFileName(source);
    const { body, lost, captured }: Content = isData
      ? { body: encode(source), lost: [] }
      : await this.#browsers.capture(name, source, options);
    const format = isData ? named : 'playwright';
    const mayBeDocument = !format || format === 'psp';
    const query = await this.#sharing.queryOf(name, options);
    await this.#sharing.checkSave(name, options);
    if (format) query.format = format;
    // The server would merge a PSP document with the earlier login.
    if (mayBeDocument) query.replace = 'login';
    if (options.url !== undefined) query.url = options.url;
    const type = contentTypeOf(format);
    const prefer = [
      // The short answer to a PSP document would lack its warnings.
      ...(mayBeDocument ? [] : ['return=minimal']),
      ...(Object.keys(condition).length > 0 ? [] : ['skip-unchanged']),
    ];
    const answer = await this.#transport.send({
      method: 'PUT',
      name,
      query,
      headers: { ...condition, 'Content-Type': type, ...(prefer.length > 0 && { Prefer: prefer.join(', ') }) },
      body,
    });
    const { id, warnings, kept } = members(answer.text);
    if (typeof id !== 'string') throw unexpected(answer.node, answer.status);
    await this.#sharing.noteSave(name, captured);
    const created = answer.status === 201;
    const saved = { id, created, etag: etagOf(answer), kept: strings(kept) };
    return { ...saved, warnings: this.#warn(name, [...lost, ...strings(warnings)]) };
  }

  /** Returns a login, by default as Playwright's `storageState`. Throws `SessionNotFoundError` if there is none. */
  async load<F extends Format = 'playwright'>(
    name: string,
    options: LoadOptions<F> = {},
  ): Promise<Formats[NoInfer<F>]> {
    return (await this.get(name, options)).state;
  }

  /** As `load`, with the `etag` for a conditional save. */
  async get<F extends Format = 'playwright'>(name: string, options: LoadOptions<F> = {}): Promise<Loaded<Formats[F]>> {
    checkName(name);
    const loaded = await this.#get(name, options);
    this.#warn(name, loaded.warnings);
    return loaded;
  }

  async #get<F extends Format>(name: string, options: LoadOptions<F>, more = {}): Promise<Loaded<Formats[F]>> {
    const format: Format = options.format ?? 'playwright';
    const query: Record<string, string> = { format, ...more };
    if (format === 'playwright') {
      query.version = options.playwrightVersion ?? installed()[0]?.version ?? FALLBACK_VERSION;
    }
    if (options.url !== undefined) query.url = options.url;
    const answer = await this.#transport.send({ method: 'GET', name, query });
    // A Cookie header depends on the time, so it has no entity tag.
    const isHeader = format === 'cookie-header' && answer.headers.get('content-type')?.startsWith('text/plain');
    const etag = isHeader ? '' : etagOf(answer);
    let state: unknown = answer.text;
    try {
      if (!TEXT_FORMATS.includes(format)) state = JSON.parse(answer.text);
    } catch {
      throw unexpected(answer.node, answer.status);
    }
    if (format === 'playwright') state = wholeState(state, answer);
    // fetch joins all headers of this name.
    const warning = answer.headers.get('psp-warning');
    const warnings = [...(warning ? [warning] : []), ...lostOnRestore(answer.text, query.version)];
    return { state: state as Formats[F], etag, warnings };
  }

  /** Puts a login into a running browser. Open pages see it after a reload. Other sites stay logged in. */
  async restore(name: string, browser: Browser): Promise<Loaded> {
    checkName(name);
    return this.#browsers.restore(name, browser);
  }

  /** All logins that the key may see, without their values. */
  list(options: ListOptions = {}): Promise<Summary[]> {
    return catalog.list(this.#transport, options);
  }

  /** The health of each site of a login, and its lock. Throws `SessionNotFoundError` if there is none. */
  async status(name: string): Promise<Status> {
    checkName(name);
    return catalog.status(this.#transport, name);
  }

  /** Deletes a login. Throws `SessionNotFoundError` if there is none. */
  async delete(name: string): Promise<void> {
    checkName(name);
    const answer = await this.#transport.send({ method: 'DELETE', name });
    if (members(answer.text).status !== 'deleted') throw unexpected(answer.node, answer.status);
    this.#sharing.noteDeletion(name);
  }

  /** Brings a deleted login back, and returns the warnings. It fails if a save has taken the name since. */
  async undelete(name: string): Promise<string[]> {
    checkName(name);
    const answer = await this.#transport.send({ method: 'POST', name, route: '/undelete' });
    if (members(answer.text).status !== 'undeleted') throw unexpected(answer.node, answer.status);
    const warning = answer.headers.get('psp-warning');
    return this.#warn(name, warning ? [warning] : []);
  }

  /** The stored versions of a login with their writers, the newest first. */
  async history(name: string): Promise<StoredVersion[]> {
    checkName(name);
    return versionsIn(await this.#transport.send({ method: 'GET', name, route: '/revisions' }));
  }

  /** Names what a version or `etag` has changed since the nearest older stored one, or `since`. It has no values. */
  async changes(name: string, version: string, options: { since?: string } = {}): Promise<Changes> {
    checkName(name);
    return bodyWith<Changes>(await this.#transport.send(changesRequest(name, version, options)), 'sites');
  }

  /** The last API keys that have used a login, the most recent first. */
  async activity(name: string): Promise<Activity[]> {
    checkName(name);
    const answer = await this.#transport.send({ method: 'GET', name, route: '/activity' });
    return bodyWith<{ keys: Activity[] }>(answer, 'keys').keys;
  }

  /** Restores an earlier login as a new version. `to` is `last-good`, a version, an `etag` or a time, as `2h ago`. */
  async rollback(name: string, to: string | Date, options: RollbackOptions = {}): Promise<RolledBack> {
    checkName(name);
    const request = rollbackRequest(name, to, options);
    const answer = await this.#transport.send({ ...request, headers: { ...request.headers, ...conditionOf(options) } });
    const { id, version, restored, withoutGood, truncated, warnings } = bodyWith<RolledBack>(answer, 'restored');
    const etag = etagOf(answer);
    await this.#sharing.noteSave(name);
    return { id, version, etag, restored, withoutGood, truncated, warnings: this.#warn(name, strings(warnings)) };
  }

  #warn(name: string, warnings: string[]): string[] {
    for (const warning of warnings) this.#onWarning(`Session "${name}": ${warning}`);
    return warnings;
  }
}
