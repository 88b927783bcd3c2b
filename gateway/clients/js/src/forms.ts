// Writes and reads a login in the form of a tool.

import { conditionOf } from './arguments.js';
import { members, unexpected } from './errors.js';
import { lostOnRestore } from './losses.js';
import { installed } from './playwright.js';
import type { Answer, Request, Transport } from './transport.js';
import type { Format, Formats, LoadOptions, Loaded, SaveOptions, Saved, StorageState } from './types.js';

/** Asked for if no Playwright is found: later versions read its encoding of IndexedDB, too. */
const FALLBACK_VERSION = '1.65';
const TEXT_FORMATS: Format[] = ['netscape', 'cookie-header'];

export function playwrightVersion(): string {
  return installed()[0]?.version ?? FALLBACK_VERSION;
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

export function etagOf(answer: Answer): string {
  const etag = answer.headers.get('etag');
  if (etag === null) throw unexpected(answer.node, answer.status);
  return etag;
}

export function strings(list: unknown): string[] {
  return Array.isArray(list) ? list.map(String) : [];
}

/** Saves data. Without a format, the server detects the form. */
export async function put(transport: Transport, target: Omit<Request, 'method'>, options: SaveOptions): Promise<Saved> {
  const { format, url } = options;
  const condition = conditionOf(options);
  const mayBeDocument = !format || format === 'psp';
  const query = { ...target.query };
  if (format) query.format = format;
  // The server would merge a PSP document with the earlier login.
  if (mayBeDocument) query.replace = 'login';
  if (url !== undefined) query.url = url;
  const prefer = [
    // The short answer to a PSP document would lack its warnings.
    ...(mayBeDocument ? [] : ['return=minimal']),
    ...(Object.keys(condition).length > 0 ? [] : ['skip-unchanged']),
  ].join(', ');
  const headers = { ...condition, 'Content-Type': contentTypeOf(format), ...(prefer && { Prefer: prefer }) };
  const answer = await transport.send({ ...target, method: 'PUT', query, headers });
  const { id, warnings, kept } = members(answer.text);
  if (typeof id !== 'string') throw unexpected(answer.node, answer.status);
  return { id, created: answer.status === 201, etag: etagOf(answer), kept: strings(kept), warnings: strings(warnings) };
}

/** Loads a login, with `more` query parameters. */
export async function get<F extends Format>(
  transport: Transport,
  name: string,
  options: LoadOptions<F>,
  more = {},
): Promise<Loaded<Formats[F]>> {
  const format: Format = options.format ?? 'playwright';
  const query: Record<string, string> = { format, ...more };
  if (format === 'playwright') {
    query.version = options.playwrightVersion ?? playwrightVersion();
  }
  if (options.url !== undefined) query.url = options.url;
  const answer = await transport.send({ method: 'GET', name, query, usesCache: format === 'playwright' });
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
