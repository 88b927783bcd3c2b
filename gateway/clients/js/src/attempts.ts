// Decides which node gets the next attempt of a request, when, and when to give up. It sends nothing itself.
//
// If an attempt is silent, the next one begins beside it. An idempotency key makes that safe for a write.

import { randomUUID } from 'node:crypto';
import { type Endpoints, baseOf } from './endpoints.js';
import { PSPError, amend, hasCode } from './errors.js';
import type { Leaders } from './leaders.js';
import type { Answer, Request } from './transport.js';

/** A node gives up on a small request after 10 s. One that is silent for longer hangs. */
const FIRST_TIMEOUT_MS = 15_000;
const SMALL_BODY = 64 * 1024;
/** The silence after which another node is tried. */
const RACE_DELAY_MS = 1_000;
/** A body gets the time that it takes at 1 Mbit/s on top, so that two uploads do not compete. */
const UPLOAD_BYTES_PER_MS = 125;
/** How long a request is retried once a node has reported an outage: twice the time of a region's failover. */
const OUTAGE_PATIENCE_MS = 30_000;
const FIRST_BACKOFF_MS = 250;
const MAX_BACKOFF_MS = 4_000;
/** A longer `Retry-After`, in seconds, is left to the caller. */
const MAX_RETRY_AFTER = 30;
const RETRIED = new Set([408, 429, 500, 502, 503, 504, 507]);
const MAYBE_APPLIED = new Set([500, 502, 504]);
/** How long a gateway waits for a hosted browser. */
const BROWSER_WAIT_MS = 120_000;
/** A request to a site takes up to two minutes, after up to 30 s for a browser. */
const SITE_WAIT_MS = 150_000;
/** The cluster has already waited or tried, and each further start would be billed. */
const BROWSER_REFUSALS = new Set(['no_worker', 'browser_failed', 'browser_limit', 'site_failed']);
const MAY_HAVE_BEEN_APPLIED = 'The write may have been applied: read the session to find out.';
const MAY_HAVE_REACHED_SITE = 'The site may have acted on the request, so it was not retried.';

/** Whether another attempt can help. A wrong password is not repeated: a proxy may lock the account. */
export function isRetried({ code, status = 0, retryAfter = 0 }: PSPError): boolean {
  if (code === 'daily_limit' || status === 407 || retryAfter > MAX_RETRY_AFTER) return false;
  if (BROWSER_REFUSALS.has(code)) return false;
  return code === 'unreachable' || code === 'body_incomplete' || RETRIED.has(status);
}

function isOutage(error: PSPError): boolean {
  return [503, 504].includes(error.status ?? 0) && !hasCode(error, 'unexpected_answer', 'upgrading', 'overloaded');
}

/** Whether an error shows that no site has received the request. A proxy's 503 does not. */
function isBeforeSite({ code, status, outcomeUnknown }: PSPError): boolean {
  if (code === 'unreachable') return !outcomeUnknown;
  return status === 429 || (status === 503 && code !== 'unexpected_answer');
}

/** What all requests of a client share. */
export interface Cluster {
  endpoints: Endpoints;
  leaders: Leaders;
  timeoutMs: number;
  attempts: number;
  /** Whether an outage allows more than `attempts`. */
  isPatient: boolean;
}

/** One try at one node. */
export interface Attempt {
  node: string;
  request: Request;
  timeoutMs: number;
  /** Another attempt may have been applied, or may still arrive. */
  isRepeat: boolean;
  /** It goes to the session's leader, which does not become the preferred node. */
  isFollowing: boolean;
  /** The sender sets it when the response has begun. */
  isResponding?: boolean;
}

/** The attempts of one request. Send what `next` returns, wait `waitMs` for a result, and pass that to `judge`. */
export class Attempts {
  readonly #cluster: Cluster;
  readonly #request: Request;
  readonly #name: string;
  readonly #isWrite: boolean;
  readonly #isLockWait: boolean;
  readonly #leader?: string;
  readonly #start = performance.now();
  readonly #running = new Set<Attempt>();
  /** The number of each node's last attempt. */
  readonly #tried = new Map<string, number>();
  #count = 0;
  #dueAt = 0;
  #key?: string;
  /** An attempt that is sent again with other headers, without being counted. */
  #again?: Attempt;
  #maybeApplied = false;
  #wasSent = false;
  #sawOutage = false;
  #error?: PSPError;
  /** It is reported only if no attempt has another error. */
  #excused?: PSPError;
  #isFinal = false;

  constructor(cluster: Cluster, request: Request) {
    this.#cluster = cluster;
    this.#request = request;
    this.#name = request.name ?? request.id ?? '';
    this.#isWrite = request.method !== 'GET';
    this.#isLockWait = request.method === 'POST' && request.path === '/lock';
    this.#key = this.#isWrite && !request.isRepeatable && !request.reachesSite ? randomUUID() : undefined;
    // A known leader comes first, if another attempt can follow.
    this.#leader = cluster.attempts > 1 ? cluster.leaders.get(this.#name) : undefined;
  }

  /** The time until `next` has something to do. Infinity: not before a result. */
  get waitMs(): number {
    return Math.max(0, this.#dueAt - performance.now());
  }

  /** The attempt that begins now, if any. It throws when the request has failed. */
  next(): Attempt | undefined {
    if (this.#again) return this.#begin(this.#again.node, this.#again.isFollowing);
    const isOver = this.#running.size === 0 ? !this.#mayGoOn() : this.#isFinal && this.waitMs === 0;
    const error = this.#error ?? this.#excused;
    if (error && isOver) throw this.#summedUp(error);
    if (this.waitMs > 0) return;
    this.#dueAt = Infinity;
    const running = [...this.#running];
    const { order } = this.#cluster.endpoints;
    const turnOf = (node: string) => this.#tried.get(node) ?? (node === this.#leader ? -1 : 0);
    const idle = order.filter((node) => !running.some((attempt) => attempt.node === node));
    const [node] = idle.sort((one, other) => turnOf(one) - turnOf(other));
    if (!node || (running.length > 0 && !this.#mayGoOn()) || running.some((attempt) => attempt.isResponding)) return;
    this.#tried.set(node, ++this.#count);
    return this.#begin(node, this.#count === 1 && node !== order[0]);
  }

  /** Returns the result if the request has succeeded with it. */
  judge(attempt: Attempt, result: Answer | PSPError): Answer | undefined {
    const earlier = [...this.#running].slice(0, [...this.#running].indexOf(attempt));
    this.#running.delete(attempt);
    if (result instanceof PSPError) {
      this.#fail(attempt, result, earlier);
      return;
    }
    this.#noteServed(attempt, earlier);
    const isSkipped = result.headers.get('Preference-Applied')?.includes('skip-unchanged');
    if (isSkipped && !attempt.isRepeat && this.#isUncertain) {
      // A skipped write leaves its key unused, so another attempt could still undo a later write.
      [this.#again, this.#isFinal] = [attempt, false];
      return;
    }
    if (this.#request.method === 'PUT') {
      // Only a known address counts: the key goes nowhere else.
      const named = baseOf(result.headers.get('PSP-Leader') ?? '');
      const leader = this.#cluster.endpoints.order.find((node) => node === named);
      this.#cluster.leaders.learn(this.#name, leader ?? (attempt.node === this.#leader ? this.#leader : undefined));
    }
    return result;
  }

  get #isUncertain(): boolean {
    return this.#maybeApplied || this.#running.size > 0;
  }

  #mayGoOn(): boolean {
    const { attempts, isPatient } = this.#cluster;
    const waits = isPatient && this.#sawOutage && !this.#request.failsFast &&
      performance.now() - this.#start < OUTAGE_PATIENCE_MS;
    return !this.#isFinal && (this.#count < attempts || waits);
  }

  #begin(node: string, isFollowing: boolean): Attempt {
    const { endpoints, attempts, timeoutMs } = this.#cluster;
    const bytes = this.#request.body?.length ?? 0;
    const isRepeat = this.#isUncertain;
    const headers = { ...this.#request.headers };
    if (this.#key) headers['Idempotency-Key'] = this.#key;
    if (this.#key && isRepeat) headers.Prefer = [headers.Prefer, 'handling=strict'].filter(Boolean).join(', ');
    const hurries = endpoints.order.length > 1 && attempts > 1 && bytes <= SMALL_BODY &&
      (this.#count === 1 || this.#isLockWait);
    const attempt = {
      node, isRepeat, isFollowing,
      request: { ...this.#request, headers },
      timeoutMs: hurries ? Math.min(FIRST_TIMEOUT_MS, timeoutMs) : timeoutMs,
    };
    this.#running.add(attempt);
    this.#again = undefined;
    // A wait for a lock is silent by design, and these two routes ignore an idempotency key.
    const mayRace = !this.#isWrite || this.#request.isRepeatable ||
      (this.#key && !this.#isLockWait && !['/keys', '/undelete'].includes(this.#request.route ?? ''));
    // If many nodes are silent, the cluster is probably slow, and more attempts would add to its load.
    const delayMs = (RACE_DELAY_MS + bytes / UPLOAD_BYTES_PER_MS) * Math.max(1, this.#running.size - 2);
    this.#dueAt = mayRace ? performance.now() + delayMs + (this.#request.waitMs ?? 0) : Infinity;
    if (this.#request.reachesSite) attempt.timeoutMs = timeoutMs + SITE_WAIT_MS;
    if (this.#request.waitsForBrowser) {
      attempt.timeoutMs = timeoutMs + BROWSER_WAIT_MS;
      // Only the attempts of `connect` share their result.
      this.#dueAt = this.#request.route === '/connect' ? performance.now() + FIRST_TIMEOUT_MS : Infinity;
    }
    return attempt;
  }

  #noteServed({ node }: Attempt, overtaken: Attempt[]): void {
    for (const silent of overtaken) this.#avoid(silent.node);
    // The first attempt went to the preferred node. A probe may have found a better one since.
    if (this.#tried.get(node) !== 1) this.#cluster.endpoints.prefer(node);
  }

  #avoid(node: string): void {
    this.#cluster.leaders.avoid(node);
    this.#cluster.endpoints.demote(node);
  }

  #fail(attempt: Attempt, error: PSPError, earlier: Attempt[]): void {
    const { endpoints, attempts } = this.#cluster;
    const { code, status = 0, retryAfter } = error;
    const isStranger = code === 'unexpected_answer';
    // The tenant may be at its limit of keys. A write can then go without one, unless it is a repetition.
    const mayLackKeys = this.#key !== undefined && code === 'too_many_requests';
    if ((isRetried(error) || isStranger) && !mayLackKeys) this.#avoid(attempt.node);
    else this.#noteServed(attempt, earlier);
    if (mayLackKeys && !this.#isUncertain && !this.#isFinal) {
      [this.#key, this.#again] = [undefined, attempt];
      return;
    }
    // Unlike a node, a proxy also answers 503 after it has passed the request on.
    this.#maybeApplied ||= error.outcomeUnknown || (isStranger && status >= 500) ||
      (MAYBE_APPLIED.has(status) && !BROWSER_REFUSALS.has(code));
    const endsHere = this.#request.reachesSite === true && !isBeforeSite(error);
    this.#maybeApplied ||= endsHere && (status >= 500 || code === 'credential_shown');
    this.#wasSent ||= error.outcomeUnknown || code !== 'unreachable';
    this.#sawOutage ||= isOutage(error);
    if (this.#isFinal) return;
    // An attempt that the client has added by itself must not fail the request for reasons of its own.
    const isExtra = earlier.length > 0 || attempt.isFollowing || !endpoints.given.includes(attempt.node);
    const isExcused = !endsHere && (isStranger ? isExtra && status !== 407 : status === 429 && earlier.length > 0);
    if (isExcused) this.#excused = error;
    // What a node said tells more than the silence of another one.
    else if (error.status !== undefined || this.#error?.status === undefined) this.#error = error;
    const isRepeatable = !this.#isWrite || this.#key || this.#request.isRepeatable;
    this.#isFinal = endsHere || !(isRetried(error) || isExcused) || (this.#maybeApplied && !isRepeatable);
    if (this.#isFinal) {
      // Another attempt of a write may be about to report that it was applied.
      this.#dueAt = performance.now() + (this.#isWrite ? RACE_DELAY_MS : 0);
      return;
    }
    // A node that has not been asked yet is asked at once, unless the answer names a time.
    const repeats = this.#count - endpoints.order.length;
    const backoff = repeats < 0 ? 0 : Math.min(FIRST_BACKOFF_MS * 2 ** repeats, MAX_BACKOFF_MS);
    const pauseMs = retryAfter === undefined
      ? backoff * (0.5 + Math.random() / 2)
      : Math.min(retryAfter, MAX_RETRY_AFTER) * 1000;
    this.#dueAt = performance.now() + Math.max(pauseMs, this.#count < attempts ? 0 : FIRST_BACKOFF_MS);
  }

  #summedUp(error: PSPError): PSPError {
    const nodes = `${this.#tried.size} of ${this.#cluster.endpoints.order.length} nodes`;
    error.outcomeUnknown = this.#isUncertain && this.#isWrite;
    if (this.#count > 1) amend(error, `Tried ${this.#count} times on ${nodes}.`);
    const { reachesSite } = this.#request;
    if (error.outcomeUnknown) amend(error, reachesSite ? MAY_HAVE_REACHED_SITE : MAY_HAVE_BEEN_APPLIED);
    else if (!this.#wasSent) amend(error, 'Nothing was sent.');
    else if (this.#isWrite && !reachesSite && error.code === 'unexpected_answer') {
      amend(error, 'This request changed nothing.');
    }
    return error;
  }
}
