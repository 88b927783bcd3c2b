// Keeps loaded logins in memory, so that a node need not send an unchanged one again. Each load still asks a node.
//
// A 304 confirms the version, but lacks the warnings of a full answer. So the cache keeps no answer with a warning, and
// gives out no login whose cookies may all have expired.

import { invalid, members } from './errors.js';
import type { Answer, Request } from './transport.js';

const DEFAULT_BYTES = 32 * 1024 * 1024;
/** Counted for the key and the headers of each entry. */
const ENTRY_BYTES = 4096;
/** An upgraded node may convert a version in another way, under the same entity tag. */
const MAX_AGE_MS = 300_000;
/** `Date` has whole seconds, and may be from the clock of a proxy. */
const CLOCK_MARGIN_MS = 60_000;

interface Entry {
  request: Request;
  /** Each load parses its text again, so callers share no objects. */
  answer: Answer;
  etag: string;
  bytes: number;
  keptAt: number;
  cookiesEndAt?: number;
}

/** When the last cookie of a storage state expires. */
function endOfCookies(text: string): number {
  const { cookies } = members(text) as { cookies?: { expires?: number }[] };
  if (!cookies?.length) return Infinity;
  return cookies.reduce((end, { expires = -1 }) => Math.max(end, expires === -1 ? Infinity : expires * 1000), 0);
}

/** Whether a full answer in place of this 304 would be the kept one. */
function confirms({ headers }: Answer, entry: Entry): boolean {
  entry.cookiesEndAt ??= endOfCookies(entry.answer.text);
  return !headers.has('psp-warning') && Date.parse(headers.get('date') ?? '') + CLOCK_MARGIN_MS < entry.cookiesEndAt;
}

/** Answers with a login in Playwright's form. The least recently used one makes room. */
export class LoginCache {
  readonly #maxBytes: number;
  readonly #entries = new Map<string, Entry>();
  #bytes = 0;
  /** Counts the calls of `forget`. A load that overlaps one is not kept. */
  #generation = 0;

  constructor(maxBytes = DEFAULT_BYTES) {
    if (!Number.isSafeInteger(maxBytes) || maxBytes < 0) {
      throw invalid(`cacheBytes is ${maxBytes}: use a whole number of bytes, or 0 for no cache.`);
    }
    this.#maxBytes = maxBytes;
  }

  /** Returns a full answer, after at most two calls of `send`. */
  async load(request: Request, send: (request: Request) => Promise<Answer>): Promise<Answer> {
    const key = JSON.stringify([request.name, request.query]);
    const generation = this.#generation;
    const entry = this.#entries.get(key);
    let answer: Answer | undefined;
    // The tag of an answer by id does not name its session, so it could match a later session of the name.
    if (entry && entry.request.id === request.id && performance.now() - entry.keptAt < MAX_AGE_MS) {
      answer = await send({ ...request, ifNoneMatch: entry.etag });
      if (answer.status === 304 && confirms(answer, entry)) {
        if (this.#entries.get(key) === entry) this.#insert(key, entry);
        return entry.answer;
      }
    }
    if (!answer || answer.status === 304) answer = await send(request);
    this.#remove(key);
    const etag = answer.headers.get('etag');
    if (etag && !answer.headers.has('psp-warning') && generation === this.#generation) {
      // A string takes up to two bytes for each unit.
      const bytes = 2 * answer.text.length + ENTRY_BYTES;
      this.#insert(key, { request, answer, etag, bytes, keptAt: performance.now() });
    }
    return answer;
  }

  /** Drops the login with a name, or all logins. */
  forget(name?: string): void {
    this.#generation++;
    for (const [key, { request }] of this.#entries) {
      if (name === undefined || request.name === name) this.#remove(key);
    }
  }

  /** Drops what is gone or closed to the API key, as the status of a refusal shows. */
  noteRefusal(name: string | undefined, status: number): void {
    if (status === 401) this.forget();
    else if (name && [403, 404, 410].includes(status)) this.forget(name);
  }

  #insert(key: string, entry: Entry): void {
    this.#remove(key);
    if (entry.bytes > this.#maxBytes) return;
    this.#entries.set(key, entry);
    this.#bytes += entry.bytes;
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#maxBytes) break;
      this.#remove(oldest);
    }
  }

  #remove(key: string): void {
    this.#bytes -= this.#entries.get(key)?.bytes ?? 0;
    this.#entries.delete(key);
  }
}
