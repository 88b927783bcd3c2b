// Finds out that a site spends a cookie which agents have kept separate. It has no I/O.
//
// No agent may probe with an old value, which can end the login. So there are two kinds of evidence:
//
// - A trial: the site refuses an agent's value, and then accepts the newer one that another agent has saved.
// - A trace: an agent notes that the site has replaced a stored value, and the site then keeps refusing that value to
//   another agent.

import type { Lists } from '../treatments.js';
import { hashOf } from './answers.js';

/** After a longer time, a refusal is as likely to come from an expiry. */
const WINDOW_MS = 120_000;
const MAX_ENDPOINTS = 256;
const MAX_REFUSALS = 64;
const DIGEST_LENGTH = 10;

/** A cookie's family at a site. */
export interface Named {
  site: string;
  name: string;
}

/** What a request asks for. A site may allow one record or one method at a path, and refuse another. */
export interface Target {
  method: string;
  url: string;
}

/** A request with one value of a cookie. Value and endpoint are digests. */
export interface Attempt {
  value: string;
  endpoint: string;
  atMs: number;
}

/** An attempt that the site has turned down. */
export interface Refusal extends Named, Attempt {
  /** The key of the cookie's family. */
  key: string;
  /** When the endpoint last accepted this agent, if it ever has. */
  acceptedAtMs?: number;
  /**
   * What a success at the endpoint would show. After an `open` refusal, it shows that the cookie was not the cause. In
   * a `trial`, the agent has taken the stored value. After a `final` one, it has another login, which shows nothing.
   */
  stage: 'open' | 'trial' | 'final';
}

/** A short hash. It identifies a cookie's value, and does not reveal it. */
export function digestOf(text: string): string {
  return hashOf(text).slice(0, DIGEST_LENGTH);
}

/** A request with a family whose `textOf` is `text`. */
export function attemptOf(text: string, { method, url }: Target, atMs: number): Attempt {
  return { value: digestOf(text), endpoint: digestOf(`${method} ${url}`), atMs };
}

/** The entry of `steady` that stores a trace: an accepted attempt whose value the site has replaced. */
export function traceEntry(name: string, { value, endpoint, atMs }: Attempt): string {
  return `${name}=used;${value};${endpoint};${atMs}`;
}

/** The stored traces of one value. */
export function tracesOf({ steady = [] }: Lists, name: string, value: string): Attempt[] {
  const entries = steady.filter((entry) => entry.startsWith(`${name}=used;${value};`));
  return entries.map((entry) => {
    const [, , endpoint = '', time] = entry.split(';');
    return { value, endpoint, atMs: Number(time) };
  });
}

/**
 * Whether a refusal is about the login: a moment ago, its endpoint accepted this agent, or this value from another one.
 * Any other refusal may be an expiry, or a page that the user may not see.
 */
export function isTelling(refusal: Refusal, traces: Attempt[]): boolean {
  const times = traces.filter(({ endpoint }) => endpoint === refusal.endpoint).map(({ atMs }) => atMs);
  return [refusal.acceptedAtMs ?? -Infinity, ...times].some((atMs) => Math.abs(refusal.atMs - atMs) <= WINDOW_MS);
}

/**
 * What a refused agent does if the store `hasNewer` value. It may `take` that at an endpoint which has ever accepted
 * the agent. After a telling refusal, it can also `try` whether the cookie is spent.
 */
export function reactionTo(refusal: Refusal, traces: Attempt[], hasNewer: boolean): 'keep' | 'take' | 'try' {
  if (!hasNewer) return 'keep';
  if (isTelling(refusal, traces)) return 'try';
  return refusal.acceptedAtMs === undefined ? 'keep' : 'take';
}

/** Whether a refused value has worked exactly once, a moment ago. A second trace shows that old values work. */
export function wasSpent(refusal: Attempt, traces: Attempt[]): boolean {
  return traces.length === 1 && traces.every(({ atMs }) => Math.abs(refusal.atMs - atMs) <= WINDOW_MS);
}

/** What one agent has seen of its separate cookies. */
export class Suspicions {
  /** The refusals that no success has explained, the oldest first. */
  refusals: Refusal[] = [];
  /** The agent's own traces, by their values. */
  readonly #traces = new Map<string, Named & Attempt>();
  readonly #untold: (Named & Attempt)[] = [];
  /** When each endpoint last accepted the agent, the oldest first. */
  readonly #accepted = new Map<string, number>();

  /** Notes a success, and returns the keys of the families whose trial it has decided. */
  accepted(target: Target, atMs: number): string[] {
    const { endpoint } = attemptOf('', target, atMs);
    this.#accepted.delete(endpoint);
    this.#accepted.set(endpoint, atMs);
    const [oldest = ''] = this.#accepted.keys();
    if (this.#accepted.size > MAX_ENDPOINTS) this.#accepted.delete(oldest);

    const settled = this.refusals.filter((refusal) => refusal.endpoint === endpoint && refusal.stage !== 'final');
    this.refusals = this.refusals.filter((refusal) => !settled.includes(refusal));
    return settled.filter(({ stage }) => stage === 'trial').map(({ key }) => key);
  }

  /** Notes that the site has turned down a value. That fails a trial. A repeated refusal keeps its first time. */
  refused({ key, site, name }: Named & { key: string }, attempt: Attempt): Refusal {
    const earlier = this.refusals.filter((refusal) => refusal.key === key && refusal.stage !== 'final');
    for (const refusal of earlier) refusal.stage = 'open';
    const same = earlier.find(({ value, endpoint }) => value === attempt.value && endpoint === attempt.endpoint);
    if (same) return same;
    const acceptedAtMs = this.#accepted.get(attempt.endpoint);
    const refusal: Refusal = { key, site, name, ...attempt, acceptedAtMs, stage: 'open' };
    this.refusals = [...this.refusals, refusal].slice(-MAX_REFUSALS);
    return refusal;
  }

  /** Notes that the site has accepted a stored value, and has replaced it. */
  replaced({ site, name }: Named, attempt: Attempt): void {
    if (this.#traces.has(attempt.value)) return;
    const trace = { site, name, ...attempt };
    this.#traces.set(attempt.value, trace);
    this.#untold.push(trace);
  }

  /** Notes that the agent has another login at a site from now on. */
  leftLogin(site: string): void {
    for (const refusal of this.refusals) if (refusal.site === site) refusal.stage = 'final';
  }

  /** A sign-out or sign-in explains later refusals, so it voids this agent's traces at a site with second ones. */
  changedUser(site: string): void {
    this.leftLogin(site);
    const traces = [...this.#traces.values()].filter((trace) => trace.site === site);
    this.#untold.push(...traces.map((trace) => ({ ...trace, atMs: trace.atMs + 1 })));
  }

  /** Whether the site has replaced a value for this agent. */
  hasReplaced(value: string): boolean {
    return this.#traces.has(value);
  }

  /** Returns each trace once. */
  takeTraces(): (Named & Attempt)[] {
    return this.#untold.splice(0);
  }
}
