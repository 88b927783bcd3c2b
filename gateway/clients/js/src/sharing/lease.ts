// One granted lock, from its grant to its release: it renews the lock, and knows how long it can be trusted.

import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError, SessionNotFoundError, hasCode } from '../errors.js';
import type { Granted, Poll, SessionApi } from './api.js';
import type { HeldLock } from './types.js';

const RENEWALS_PER_TTL = 3;
/** The pause after a failed renewal. After an outage, little of the lock's time may be left. */
const RENEWAL_RETRY_MS = 1000;
/** The part of a lock's time that its holder can count on. */
const TRUSTED_SHARE = 0.8;

/** A lock while it is held. */
export interface Held extends HeldLock, Granted {
  /** Whether it is an outer lock's, which a save must not release. */
  isBorrowed: boolean;
  /** Set by the holder, if its save has released the lock. */
  isReleased?: boolean;
  /** Set by the holder, to tell the next ones why its login has failed. */
  ownFailure?: string;
  /** Whether no other agent can have the lock. It asks the cluster only if the last renewal is too long ago. */
  confirm(): Promise<boolean>;
}

/** A lock that was granted or borrowed. */
export interface Grant {
  held: Held;
  /** Resolves when a turn can no longer be kept. */
  recalled?: Promise<void>;
  release(): Promise<void>;
}

/** Starts to measure time. The monotonic clock stands still while the machine sleeps, so both clocks count. */
export function stopwatch(): () => number {
  const monotonic = performance.now();
  const wall = Date.now();
  return () => Math.max(performance.now() - monotonic, Date.now() - wall);
}

/** A lock that this process has got from the cluster. */
export class Lease implements Grant {
  readonly held: Held;
  readonly recalled: Promise<void>;
  readonly #api: SessionApi;
  readonly #ttlMs: number;
  readonly #lost = new AbortController();
  readonly #released = new AbortController();
  #recall?: () => void;
  /** The lock's time on the server began between the last successful request and its response. */
  #sinceRequest: () => number;
  #sinceResponse = stopwatch();

  /** `sinceRequest` has run since the request for the lock. */
  constructor(api: SessionApi, granted: Granted, ttlSeconds: number, sinceRequest: () => number) {
    this.#api = api;
    this.#ttlMs = ttlSeconds * 1000;
    this.#sinceRequest = sinceRequest;
    this.held = { ...granted, signal: this.#lost.signal, isBorrowed: false, confirm: () => this.#confirm() };
    this.recalled = new Promise((resolve) => (this.#recall = resolve));
    void this.#renewUntilEnd();
  }

  async release(): Promise<void> {
    const { token, isReleased, ownFailure } = this.held;
    this.#released.abort();
    if (isReleased) return;
    const hasRunOut = this.#sinceResponse() > TRUSTED_SHARE * this.#ttlMs;
    await this.#api.release(token, ownFailure).catch((error: unknown) => {
      if (hasCode(error, 'lock_lost')) this.#lost.abort(error);
      else if (hasRunOut) {
        const message = `Session "${this.#api.name}": the lock could not be renewed, and may have ended in the work.`;
        this.#lost.abort(new PSPError(`${message} Check the connection, and begin again.`, { code: 'lock_lost' }));
      } else if (!(error instanceof SessionNotFoundError)) {
        this.#api.warn(`The lock could not be released. It ends within ${this.#ttlMs / 1000} s.`);
      }
    });
  }

  async #confirm(): Promise<boolean> {
    if (this.#lost.signal.aborted) return false;
    if (this.#sinceRequest() < TRUSTED_SHARE * this.#ttlMs) return true;
    return this.#renew().then(
      () => true,
      () => false,
    );
  }

  async #renewUntilEnd(): Promise<void> {
    const intervalMs = this.#ttlMs / RENEWALS_PER_TTL;
    const pollMs = Math.min(intervalMs, this.#api.connection.transport.timeoutMs / 2);
    const { signal } = this.#released;
    let pauseMs = this.held.isKept ? 0 : intervalMs;
    while (!signal.aborted && !this.#lost.signal.aborted) {
      try {
        await sleep(pauseMs, undefined, { signal, ref: false });
        await (this.held.isKept ? this.#poll(pollMs) : this.#renew());
        pauseMs = this.held.isKept ? 0 : Math.max(0, intervalMs - this.#sinceRequest());
      } catch (error) {
        // After any error but `lock_lost`, the next renewal may still be in time.
        const isOutage = error instanceof PSPError && (error.status === undefined || error.status >= 500);
        pauseMs = isOutage ? Math.min(intervalMs, RENEWAL_RETRY_MS) : intervalMs;
      }
    }
  }

  /** Renews a kept turn, and waits for its recall. After a failed attempt, a rotation might not be saved in time. */
  async #poll(waitMs: number): Promise<void> {
    // A signal of its own, so that no listener outlasts the request.
    const running = new AbortController();
    const abort = () => running.abort();
    this.#released.signal.addEventListener('abort', abort);
    await this.#renew({ waitMs, signal: running.signal, onRetry: () => this.#stopKeeping() }).finally(() =>
      this.#released.signal.removeEventListener('abort', abort),
    );
  }

  async #renew(poll?: Poll): Promise<void> {
    const sinceRequest = stopwatch();
    try {
      const isKept = await this.#api.renew(this.held.token, this.#ttlMs / 1000, poll);
      this.#sinceRequest = sinceRequest;
      this.#sinceResponse = stopwatch();
      if (!isKept) this.#stopKeeping();
    } catch (error) {
      if (hasCode(error, 'lock_lost') && !this.#released.signal.aborted) this.#lost.abort(error);
      this.#stopKeeping();
      throw error;
    }
  }

  #stopKeeping(): void {
    if (this.held.isKept && !this.#released.signal.aborted) this.#recall?.();
    this.held.isKept = false;
  }
}
