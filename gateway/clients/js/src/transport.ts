// Sends a request to the nodes in turn until one gives a final answer. Attempts, waits and answers are bounded.
//
// An idempotency key makes each write safe to repeat.

import { createHash, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { LoginCache } from './cache.js';
import { PSPError, amend, invalid, refusal, unexpected } from './errors.js';
import { Leaders } from './leaders.js';
import { reach, unreachable } from './network.js';
import { proxyFor } from './proxies.js';
import type { Options } from './types.js';

/** The server may take 65 s for a write. */
const TIMEOUT_MS = 70_000;
/** A node gives up on a small request after 10 s. One that is silent for longer hangs, so another one is asked. */
const FIRST_TIMEOUT_MS = 15_000;
const SMALL_BODY = 64 * 1024;
const FIRST_BACKOFF_MS = 250;
const MAX_BACKOFF_MS = 4_000;
/** A longer `Retry-After`, in seconds, is left to the caller. */
const MAX_RETRY_AFTER = 30;
/** A session has at most 50 MiB, and some forms are longer than the stored one. */
export const MAX_ANSWER_BYTES = 256 * 1024 * 1024;
/** The longest time that Node's timers take. */
const MAX_TIMER_MS = 2 ** 31 - 1;
const RETRIED = new Set([408, 429, 500, 502, 503, 504, 507]);
const MAYBE_APPLIED = new Set([500, 502, 504]);
const WITHOUT_LOCK = ['/undelete', '/keys'];

/** A request for the session with a name, or for another route. */
export interface Request {
  method: 'GET' | 'PUT' | 'DELETE' | 'POST' | 'PATCH';
  name?: string;
  /** A route below `/api/v2` that is not of one session, such as `/sessions`. */
  api?: string;
  /** Addresses the session in place of its name. */
  id?: string;
  /** A route of sharing below the session, such as `/lock`. */
  path?: string;
  /** Any other route below the session. A write to it is sent like a save. */
  route?: string;
  /** Replaces the usual advice for these error codes. */
  advice?: Record<string, string>;
  /** A key that stays the same over several calls of `send`. */
  idempotencyKey?: string;
  /** Only for a load in Playwright's form, in which the cache can read when the cookies expire. */
  usesCache?: boolean;
  /** The entity tag of a kept answer. With it, 304 is a success. */
  ifNoneMatch?: string;
  query?: Record<string, string>;
  headers?: Record<string, string>;
  body?: string | Uint8Array;
}

/** A successful answer. */
export interface Answer {
  node: string;
  status: number;
  headers: Headers;
  text: string;
}

function baseOf(url: URL): string {
  return url.origin + url.pathname.replace(/\/$/, '');
}

function parseNodes(endpoint: string | string[]): string[] {
  const entries = [endpoint].flat().flatMap((list) => list.split(',')).map((entry) => entry.trim()).filter(Boolean);
  if (entries.length === 0) {
    throw invalid('No endpoint: set PSP_ENDPOINT to the address of a node, such as http://127.0.0.1:7300.');
  }
  const nodes = entries.map((entry, index) => {
    const url = URL.canParse(entry) ? new URL(entry) : undefined;
    if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search || url.hash) {
      // The entry is not shown, because it may hold a key.
      throw invalid(`Address ${index + 1} of PSP_ENDPOINT is invalid: write it as http://HOST:PORT or https://HOST.`);
    }
    return baseOf(url);
  });
  return [...new Set(nodes)];
}

async function readBounded(response: Response, node: string): Promise<string> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of (response.body ?? []) as AsyncIterable<Uint8Array>) {
    size += chunk.length;
    if (size > MAX_ANSWER_BYTES) throw unexpected(node, response.status);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

/** Whether another attempt can help. A wrong password is not repeated: a proxy may lock the account. */
export function isRetried({ code, status = 0, retryAfter = 0 }: PSPError): boolean {
  if (code === 'daily_limit' || status === 407 || retryAfter > MAX_RETRY_AFTER) return false;
  return code === 'unreachable' || code === 'body_incomplete' || RETRIED.has(status);
}

/** A write with its idempotency key. `isRepeat`: an earlier attempt may have been applied, or may still arrive. */
function withKey(request: Request, key: string | undefined, isRepeat: boolean): Request {
  if (key === undefined) return request;
  const headers: Record<string, string> = { ...request.headers, 'Idempotency-Key': key };
  if (isRepeat) headers.Prefer = [headers.Prefer, 'handling=strict'].filter(Boolean).join(', ');
  return { ...request, headers };
}

/** The nodes of a cluster, and the key for them. */
export class Transport {
  readonly timeoutMs: number;
  readonly attempts: number;
  readonly cache: LoginCache;
  /** The same for all clients with these nodes and this key. */
  readonly identity: string;
  /** The token of the lock in whose callback a write is made. */
  lockTokenFor?: (name: string) => string | undefined;
  readonly #nodes: string[];
  readonly #key: string;
  /** The node that answered last: the next request begins there. */
  #preferred = 0;
  readonly #leaders = new Leaders();

  constructor(options: Options) {
    this.#nodes = parseNodes(options.endpoint ?? process.env.PSP_ENDPOINT ?? '');
    this.#key = (options.apiKey ?? process.env.PSP_API_KEY ?? '').trim();
    if (!/^[!-~]+$/.test(this.#key)) {
      throw invalid('The API key is missing, or has characters that no key has: set PSP_API_KEY.');
    }
    this.identity = createHash('sha256').update([this.#key, ...[...this.#nodes].sort()].join(' ')).digest('hex');
    this.cache = new LoginCache(options.cacheBytes ?? undefined);
    this.timeoutMs = options.timeoutMs ?? TIMEOUT_MS;
    this.attempts = options.attempts ?? this.#nodes.length + 4;
    for (const [name, value] of Object.entries({ timeoutMs: this.timeoutMs, attempts: this.attempts })) {
      if (!Number.isInteger(value) || value < 1 || value > MAX_TIMER_MS) {
        throw invalid(`${name} is ${value}: use a whole number from 1 to ${MAX_TIMER_MS}.`);
      }
    }
  }

  /** Returns the first success, or throws the first final error, or the last one when the attempts are used up. */
  async send(request: Request): Promise<Answer> {
    return request.usesCache ? this.cache.load(request, (load) => this.#send(load)) : this.#send(request);
  }

  async #send(request: Request): Promise<Answer> {
    const count = this.#nodes.length;
    const { name = request.id ?? '' } = request;
    // A known leader comes first, if another attempt can follow. It does not change the preferred node.
    const known = this.attempts > 1 ? this.#leaders.get(name) : undefined;
    const leader = known === this.#preferred ? undefined : known;
    const usual = this.#nodes.map((_, place) => (this.#preferred + place) % count);
    const order = leader === undefined ? usual : [leader, ...usual.filter((index) => index !== leader)];
    const canHurry = count > 1 && this.attempts > 1 && (request.body?.length ?? 0) <= SMALL_BODY;
    const isWrite = request.method !== 'GET';
    let key = isWrite ? randomUUID() : undefined;
    let maybeApplied = false;
    let wasSent = false;
    let lastAnswered: PSPError | undefined;
    for (let attempt = 1; ; attempt++) {
      const index = order[(attempt - 1) % count] as number;
      const isFollowing = attempt === 1 && index === leader;
      const timeoutMs = canHurry && attempt === 1 ? Math.min(FIRST_TIMEOUT_MS, this.timeoutMs) : this.timeoutMs;
      const node = this.#nodes[index] as string;
      let result = await this.#attempt(node, withKey(request, key, maybeApplied), timeoutMs);
      if (key && result instanceof PSPError && result.code === 'too_many_requests') {
        // The tenant may be at its limit of keys. A write can then go without one, unless it is a repetition.
        if (!isFollowing) this.#preferred = index;
        if (!maybeApplied) {
          key = undefined;
          result = await this.#attempt(node, request, timeoutMs);
        }
      }
      if (!(result instanceof PSPError)) {
        if (!isFollowing) this.#preferred = index;
        if (request.method === 'PUT') {
          this.#leaders.learn(name, this.#leaderIn(result) ?? (index === known ? known : undefined));
        }
        return result;
      }
      const isStranger = result.code === 'unexpected_answer';
      if (isRetried(result) || isStranger) this.#leaders.avoid(index);
      // Unlike a node, a proxy also answers 503 after it has passed the request on.
      const { status = 0 } = result;
      maybeApplied ||= result.outcomeUnknown || MAYBE_APPLIED.has(status) || (isStranger && status >= 500);
      wasSent ||= result.outcomeUnknown || result.code !== 'unreachable';
      if (result.status !== undefined) lastAnswered = result;
      const isFinal = !isRetried(result) && !(isFollowing && isStranger);
      if (isFinal && !isStranger && !isFollowing) this.#preferred = index;
      if (isFinal || attempt === this.attempts || (isWrite && maybeApplied && !key)) {
        // What a node said tells more than the silence of another one.
        const error = lastAnswered ?? result;
        error.outcomeUnknown = maybeApplied && isWrite;
        if (attempt > 1) amend(error, `Tried ${attempt} times on ${Math.min(attempt, count)} of ${count} nodes.`);
        if (error.outcomeUnknown) amend(error, 'The write may have been applied: read the session to find out.');
        else if (!wasSent) amend(error, 'Nothing was sent.');
        else if (isWrite && isStranger) amend(error, 'This request changed nothing.');
        throw error;
      }
      // A node that has not been asked yet is asked at once, unless the answer names a time.
      const backoff = attempt < count ? 0 : Math.min(FIRST_BACKOFF_MS * 2 ** (attempt - count), MAX_BACKOFF_MS);
      await sleep(result.retryAfter === undefined ? backoff * (0.5 + Math.random() / 2) : result.retryAfter * 1000);
    }
  }

  /** The node that `PSP-Leader` names. Only a node of the endpoint list counts: the key goes nowhere else. */
  #leaderIn({ headers }: Answer): number | undefined {
    const url = headers.get('PSP-Leader') ?? '';
    const index = URL.canParse(url) ? this.#nodes.indexOf(baseOf(new URL(url))) : -1;
    return index < 0 ? undefined : index;
  }

  async #attempt(base: string, request: Request, timeoutMs: number): Promise<Answer | PSPError> {
    const node = new URL(base).origin;
    try {
      const response = await this.open(base, request, AbortSignal.timeout(timeoutMs));
      return { node, status: response.status, headers: response.headers, text: await readBounded(response, node) };
    } catch (failure) {
      return unreachable(node, failure, timeoutMs, request.body?.length);
    }
  }

  /** The warning, if any, about a proxy of the environment that cannot be used. */
  proxyWarnings(): string[] {
    const warnings = new Set<string>();
    for (const node of this.#nodes) proxyFor(new URL(node), process.env, (warning) => warnings.add(warning));
    return [...warnings];
  }

  /** The nodes in turn, from the one that answered last. */
  nodeAt(turn: number): string {
    return this.#nodes[(this.#preferred + turn) % this.#nodes.length] as string;
  }

  /** Sends a request once, to one node. It returns a success whose body is not read yet. */
  async open(base: string, request: Request, signal: AbortSignal): Promise<Response> {
    const below = request.path ?? request.route ?? '';
    const session = request.id ?? `@${request.name ?? ''}`;
    const url = new URL(`${base}/api/v2${request.api ?? `/sessions/${session}${below}`}`);
    url.search = new URLSearchParams(request.query).toString();
    const takesToken = request.method !== 'GET' && !request.path && !WITHOUT_LOCK.includes(below);
    const token = takesToken && request.name ? this.lockTokenFor?.(request.name) : undefined;
    const headers: Record<string, string> = { ...(token && { 'PSP-Lock': token }), ...request.headers };
    if (request.idempotencyKey) headers['Idempotency-Key'] = request.idempotencyKey;
    if (request.ifNoneMatch) headers['If-None-Match'] = request.ifNoneMatch;
    headers.Authorization = `Bearer ${this.#key}`;
    const response = await reach(url, { method: request.method, headers, body: request.body, signal });
    if (response.ok || (response.status === 304 && request.ifNoneMatch)) return response;
    this.cache.noteRefusal(request.name, response.status);
    throw refusal(request, response, await readBounded(response, url.origin));
  }
}
