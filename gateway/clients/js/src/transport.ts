// Sends a request to the nodes in turn until one gives a final answer. Attempts, waits and answers are bounded.
//
// An idempotency key makes each write safe to repeat.

import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { accessFor } from './access.js';
import { type Attempt, Attempts, type Cluster } from './attempts.js';
import { LoginCache } from './cache.js';
import { debug } from './debug.js';
import { Endpoints } from './endpoints.js';
import { type PSPError, invalid, refusal, unexpected } from './errors.js';
import { noteKeyExpiry } from './key-expiry.js';
import { Leaders } from './leaders.js';
import { reach, unreachable } from './network.js';
import { proxyFor } from './proxies.js';
import { ignore } from './tabs.js';
import type { Options } from './types.js';
import { USER_AGENT } from './version.js';

/** The server may take 65 s for a write. */
const TIMEOUT_MS = 70_000;
/** A session has at most 50 MiB, and some forms are longer than the stored one. */
export const MAX_ANSWER_BYTES = 256 * 1024 * 1024;
/** The longest time that Node's timers take. */
const MAX_TIMER_MS = 2 ** 31 - 1;
const WITHOUT_LOCK = ['/undelete', '/keys', '/connect', '/check', '/fetch'];
/** With any other handling of redirects, `fetch` keeps a copy of the whole stream. */
const STREAMING = { duplex: 'half', redirect: 'error', window: null } as const;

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
  /** A write that is safe to repeat without a key. */
  isRepeatable?: boolean;
  /** Does not wait for the end of an outage. */
  failsFast?: boolean;
  /** The node is silent while a hosted browser starts or works. */
  waitsForBrowser?: boolean;
  /** A hosted browser sends it on to a site. It is retried only if it cannot have got that far. */
  reachesSite?: boolean;
  /** How long the node may be silent by design, because the request waits for an event. */
  waitMs?: number;
  /** Called when an attempt has failed or is overdue, and another one begins. */
  onRetry?: () => void;
  /** Ends all attempts. `send` then throws the signal's reason. */
  signal?: AbortSignal;
  /** Only for a load in Playwright's form, in which the cache can read when the cookies expire. */
  usesCache?: boolean;
  /** The entity tag of a kept answer. With it, 304 is a success. */
  ifNoneMatch?: string;
  query?: Record<string, string>;
  headers?: Record<string, string>;
  body?: string | Uint8Array;
  /** Only for `open`: a body that is read while it is sent. */
  stream?: AsyncIterable<Uint8Array>;
}

/** A successful answer. */
export interface Answer {
  node: string;
  status: number;
  headers: Headers;
  text: string;
}

/** The text of a response, unless it is longer than any that a node sends. */
export async function readBounded(response: Response, node: string): Promise<string> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of (response.body ?? []) as AsyncIterable<Uint8Array>) {
    size += chunk.length;
    if (size > MAX_ANSWER_BYTES) throw unexpected(node, response.status);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

/** The first of these results, or nothing after this time. */
async function firstWithin<T>(ms: number, results: Iterable<Promise<T>>): Promise<T | undefined> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<undefined>((resolve) => {
    // A response that arrived while the event loop was busy is read first.
    if (ms < Infinity) timer = setTimeout(() => setImmediate(resolve, undefined), ms);
  });
  try {
    return await Promise.race([...results, late]);
  } finally {
    clearTimeout(timer);
  }
}

/** The nodes of a cluster, and the key for them. */
export class Transport implements Cluster {
  readonly timeoutMs: number;
  readonly leaders = new Leaders();
  readonly cache: LoginCache;
  /** The same for all clients with these nodes and this key. */
  readonly identity: string;
  /** The token of the lock in whose callback a write is made. */
  lockTokenFor?: (name: string) => string | undefined;
  /** Takes the warning that the key expires soon. */
  onKeyExpiry?: (warning: string) => void;
  readonly #endpoints: Endpoints;
  readonly #key: string;
  readonly #attempts?: number;

  constructor(options: Options) {
    const discovers = options.discovery ?? /^(|0|n|no|f|false|off)$/i.test(process.env.PSP_NO_DISCOVERY ?? '');
    const { endpoint, apiKey } = accessFor(options);
    this.#endpoints = new Endpoints(endpoint, discovers);
    this.#key = apiKey;
    const given = [...this.#endpoints.given].sort();
    this.identity = createHash('sha256').update([this.#key, ...given].join(' ')).digest('hex');
    this.cache = new LoginCache(options.cacheBytes ?? undefined);
    this.timeoutMs = options.timeoutMs ?? TIMEOUT_MS;
    this.#attempts = options.attempts ?? undefined;
    for (const [name, value] of Object.entries({ timeoutMs: this.timeoutMs, attempts: this.attempts })) {
      if (!Number.isInteger(value) || value < 1 || value > MAX_TIMER_MS) {
        throw invalid(`${name} is ${value}: use a whole number from 1 to ${MAX_TIMER_MS}.`);
      }
    }
  }

  get endpoints(): Endpoints {
    return this.#endpoints;
  }

  get attempts(): number {
    return this.#attempts ?? this.#endpoints.order.length + 4;
  }

  get isPatient(): boolean {
    return this.#attempts === undefined;
  }

  /** Returns the first success, or throws the first final error, or the last one when the attempts are used up. */
  async send(request: Request): Promise<Answer> {
    return request.usesCache ? this.cache.load(request, (load) => this.#send(load)) : this.#send(request);
  }

  async #send(request: Request): Promise<Answer> {
    const attempts = new Attempts(this, request);
    const running = new Map<Attempt, { abort: AbortController; end: Promise<[Attempt, Answer | PSPError]> }>();
    // A signal may serve many requests, so each removes its listener.
    const listening = request.signal && new AbortController();
    const aborted = request.signal
      ? [once(request.signal, 'abort', { signal: listening?.signal }).then(ignore, ignore)]
      : [];
    try {
      for (let begun = 0; ;) {
        request.signal?.throwIfAborted();
        const attempt = attempts.next();
        if (attempt) {
          if (++begun > 1) request.onRetry?.();
          const abort = new AbortController();
          running.set(attempt, { abort, end: this.#attempt(attempt, abort).then((result) => [attempt, result]) });
        }
        const ended = await firstWithin(attempts.waitMs, [...aborted, ...[...running.values()].map(({ end }) => end)]);
        if (!ended) continue;
        running.delete(ended[0]);
        const answer = attempts.judge(...ended);
        if (!answer) continue;
        noteKeyExpiry(answer.headers, this.identity, this.onKeyExpiry);
        return answer;
      }
    } finally {
      listening?.abort();
      for (const { abort } of running.values()) abort.abort();
      void this.#endpoints.probe();
    }
  }

  async #attempt(attempt: Attempt, abort: AbortController): Promise<Answer | PSPError> {
    const { request, timeoutMs } = attempt;
    const node = new URL(attempt.node).origin;
    const timer = setTimeout(() => { abort.abort(); }, Math.min(timeoutMs, MAX_TIMER_MS)).unref();
    try {
      const response = await this.open(attempt.node, request, abort.signal);
      attempt.isResponding = true;
      return { node, status: response.status, headers: response.headers, text: await readBounded(response, node) };
    } catch (failure) {
      return unreachable(node, failure, timeoutMs, request.body?.length);
    } finally {
      clearTimeout(timer);
    }
  }

  /** The warning, if any, about a proxy of the environment that cannot be used. */
  proxyWarnings(): string[] {
    const warnings = new Set<string>();
    for (const node of this.#endpoints.given) proxyFor(new URL(node), process.env, (warning) => warnings.add(warning));
    return [...warnings];
  }

  /** The nodes in turn, from the best one. */
  nodeAt(turn: number): string {
    const { order } = this.#endpoints;
    return order[turn % order.length] as string;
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
    if (this.#endpoints.wantsList) headers['PSP-Discover'] = '1';
    headers.Authorization = `Bearer ${this.#key}`;
    headers['User-Agent'] = USER_AGENT;
    const [{ method, body }, start] = [request, performance.now()];
    const log = (result: string) =>
      debug?.(`${method} ${url.origin}${url.pathname} -> ${result} in ${Math.round(performance.now() - start)} ms`);
    const streamed = request.stream && { ...STREAMING, body: request.stream };
    const response = await reach(url, { method, headers, body, signal, ...streamed }).catch((failure: unknown) => {
      log('no response');
      throw failure;
    });
    log(`${response.status} (request ${response.headers.get('x-request-id') ?? 'without id'})`);
    this.#endpoints.learn(response.headers.get('PSP-Endpoints'));
    if (response.ok || (response.status === 304 && request.ifNoneMatch)) return response;
    this.cache.noteRefusal(request.name, response.status);
    throw refusal(request, response, await readBounded(response, url.origin));
  }
}
