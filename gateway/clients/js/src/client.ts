// The client: saves, loads, restores and deletes logins by name.

import { randomUUID } from 'node:crypto';
import { withTarget } from './attach.js';
import { apply, capture, originOf } from './browser.js';
import { invalid, members, unexpected } from './errors.js';
import { lostOnCapture, lostOnRestore } from './losses.js';
import { installed } from './playwright.js';
import { type Answer, Transport } from './transport.js';
import type {
  Browser, Format, Formats, LoadOptions, Loaded, Options, SaveOptions, Saved, StorageState,
} from './types.js';

/** Asked for if no Playwright is found: later versions read its encoding of IndexedDB, too. */
const FALLBACK_VERSION = '1.65';
const MAX_REMEMBERED_NAMES = 1_000;

function checkName(name: unknown): void {
  if (typeof name !== 'string') throw invalid('The first argument must be the name of the session, as a string.');
  if (!/^[A-Za-z0-9._-]{1,128}$/.test(name)) {
    const shown = JSON.stringify(name.slice(0, 130));
    throw invalid(`The name ${shown} is invalid: use 1 to 128 of A-Z, a-z, 0-9, ".", "_" and "-".`);
  }
}

function conditionOf({ ifMatch, createOnly }: SaveOptions): Record<string, string> {
  if (ifMatch === undefined && !createOnly) return {};
  // Without a key, a repeated save would fail on the condition that its first attempt has changed.
  const key = { 'Idempotency-Key': randomUUID() };
  if (ifMatch === undefined) return { ...key, 'If-None-Match': '*' };
  if (createOnly) throw invalid('ifMatch and createOnly exclude each other: pass one of them.');
  if (!/^[ -~]+$/.test(ifMatch)) throw invalid('ifMatch must be the etag that get, restore or save returned.');
  return { ...key, 'If-Match': ifMatch };
}

/** The format of data that needs no `format`; undefined for a browser. */
function formatOf(source: unknown): SaveOptions['format'] {
  if (Array.isArray(source)) return 'puppeteer';
  const { cookies, origins } = Object(source) as Record<string, unknown>;
  return Array.isArray(cookies) && Array.isArray(origins) ? 'playwright' : undefined;
}

function encode(data: unknown): string | Uint8Array {
  if (typeof data === 'string' || data instanceof Uint8Array) return data;
  if (Array.isArray(data) || isPlain(data)) return JSON.stringify(data);
  throw invalid('With `format`, pass data: text, bytes, a list of cookies or a plain object. Did you forget `await`?');
}

function isPlain(data: unknown): boolean {
  if (typeof data !== 'object' || data === null) return false;
  // By shape, because test runners make objects in realms of their own.
  const prototype = Object.getPrototypeOf(data) as object | null;
  return prototype === null || Object.getPrototypeOf(prototype) === null;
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
  readonly #onWarning: (warning: string) => void;
  /** The origins that each name had last. A save reads them again, also if no tab has shown them since. */
  readonly #origins = new Map<string, string[]>();

  constructor(options: Options = {}) {
    this.#transport = new Transport(options);
    this.#onWarning = options.onWarning ?? ((warning) => { process.emitWarning(warning, 'PSPWarning'); });
  }

  /**
   * Saves a login under a name, and replaces the one that the name had. The source is a running browser, a storage
   * state, a list of cookies, or other data with its `format`.
   */
  async save(name: string, source: Browser, options: SaveOptions = {}): Promise<Saved> {
    checkName(name);
    const condition = conditionOf(options);
    const format = options.format ?? formatOf(source);
    const { body, lost } = format ? { body: encode(source), lost: [] } : await this.#capture(name, source, options);
    const type = format === 'netscape' ? 'text/plain' : 'application/json';
    const answer = await this.#transport.send({
      method: 'PUT',
      name,
      query: { format: format ?? 'playwright' },
      // The short answer to a PSP document would lack its warnings.
      headers: { ...condition, 'Content-Type': type, ...(format !== 'psp' && { Prefer: 'return=minimal' }) },
      body,
    });
    const { id, warnings } = members(answer.text);
    if (typeof id !== 'string') throw unexpected(answer.node, answer.status);
    const created = answer.status === 201;
    return { id, created, etag: etagOf(answer), warnings: this.#warn(name, [...lost, ...strings(warnings)]) };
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
    const format: Format = options.format ?? 'playwright';
    const query: Record<string, string> = { format };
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
      if (format !== 'netscape' && format !== 'cookie-header') state = JSON.parse(answer.text);
    } catch {
      throw unexpected(answer.node, answer.status);
    }
    // fetch joins all headers of this name.
    const warning = answer.headers.get('psp-warning');
    const warnings = [...(warning ? [warning] : []), ...lostOnRestore(answer.text, query.version)];
    return { state: state as Formats[F], etag, warnings: this.#warn(name, warnings) };
  }

  /** Puts a login into a running browser. Open pages see it after a reload. Other sites stay logged in. */
  async restore(name: string, browser: Browser): Promise<Loaded> {
    checkName(name);
    const { timeoutMs } = this.#transport;
    return withTarget(browser, timeoutMs, async (target) => {
      const loaded = await this.get(name, { playwrightVersion: target.version });
      await apply(target, loaded.state, timeoutMs);
      this.#remember(name, loaded.state);
      return loaded;
    });
  }

  /** Deletes a login. Throws `SessionNotFoundError` if there is none. */
  async delete(name: string): Promise<void> {
    checkName(name);
    const answer = await this.#transport.send({ method: 'DELETE', name, headers: { 'Idempotency-Key': randomUUID() } });
    if (members(answer.text).status !== 'deleted') throw unexpected(answer.node, answer.status);
  }

  async #capture(name: string, browser: Browser, options: SaveOptions): Promise<{ body: string; lost: string[] }> {
    const asked = options.origins ?? [];
    if (asked.some((origin) => originOf(origin).length === 0)) {
      throw invalid('Each of `origins` must begin with http:// or https://.');
    }
    const origins = [...asked, ...(this.#origins.get(name) ?? [])].flatMap(originOf);
    const { timeoutMs } = this.#transport;
    return withTarget(browser, timeoutMs, async (target) => {
      const state = await capture(target, origins, timeoutMs);
      this.#remember(name, state);
      const body = JSON.stringify(state);
      return { body, lost: lostOnCapture(body, target.version) };
    });
  }

  #remember(name: string, state: StorageState): void {
    this.#origins.delete(name);
    this.#origins.set(name, state.origins.map(({ origin }) => origin));
    const [oldest] = this.#origins.keys();
    if (this.#origins.size > MAX_REMEMBERED_NAMES) this.#origins.delete(oldest as string);
  }

  #warn(name: string, warnings: string[]): string[] {
    for (const warning of warnings) this.#onWarning(`Session "${name}": ${warning}`);
    return warnings;
  }
}
