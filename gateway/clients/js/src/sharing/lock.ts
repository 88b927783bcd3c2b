// A session's lock: waited for in order, renewed while it is held, and re-entrant.
//
// The server's token is the guarantee. A holder may learn late that its lock has ended, but cannot write after that.

import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { SessionNotFoundError, hasCode } from '../errors.js';
import type { SessionApi } from './api.js';
import { checkSeconds } from './options.js';
import { Queue } from './queue.js';
import type { HeldLock, LockOptions } from './types.js';

/** The wait of one call. It is below the time after which the transport takes a node for hanging. */
const CALL_WAIT_SECONDS = 10;
const RENEWALS_PER_TTL = 3;

interface Grant extends HeldLock {
  release: () => Promise<void>;
}

/** One agent's lock. Inside the callback of an `outer` lock, it borrows that one: the borrowers take turns. */
export class Lock {
  readonly #api: SessionApi;
  readonly #settings: Required<LockOptions>;
  readonly #outer?: Lock;
  readonly #borrowers = new Queue();
  #users = 0;
  #hasDeleted = false;
  #grant?: Promise<Grant>;
  #held?: HeldLock;

  constructor(api: SessionApi, options: LockOptions = {}, outer?: Lock) {
    const { ttlSeconds = 30, waitSeconds = 600, holder = `${hostname().slice(0, 100)}:${process.pid}` } = options;
    checkSeconds('ttlSeconds', ttlSeconds, 1, 600);
    checkSeconds('waitSeconds', waitSeconds);
    this.#api = api;
    this.#settings = { ttlSeconds, waitSeconds, holder };
    this.#outer = outer;
  }

  /** The token, while the lock is held. */
  get token(): string | undefined {
    return this.#held?.token;
  }

  /** Whether the holder has deleted the session, which ends the lock. */
  get hasDeleted(): boolean {
    return this.#hasDeleted;
  }

  noteDeletion(): void {
    this.#hasDeleted = true;
    this.#outer?.noteDeletion();
  }

  /** Runs a task under the lock. The last task that ends releases it. */
  async hold<T>(task: (held: HeldLock) => T | Promise<T>): Promise<T> {
    this.#users++;
    let grant: Grant | undefined;
    try {
      grant = await (this.#grant ??= this.#take());
      this.#held = { token: grant.token, signal: grant.signal };
      return await task(this.#held);
    } finally {
      if (--this.#users === 0) {
        this.#grant = this.#held = undefined;
        await grant?.release();
      }
    }
  }

  async #take(): Promise<Grant> {
    if (this.#outer) {
      const leave = await this.#outer.#borrowers.enter();
      if (this.#outer.#held) return { ...this.#outer.#held, release: () => Promise.resolve(leave()) };
      leave();
    }
    const token = await this.#acquire();
    const [lost, released] = [new AbortController(), new AbortController()];
    void this.#renew(token, lost, released.signal);
    const release = async () => {
      released.abort();
      await this.#api.release(token).catch((error: unknown) => {
        if (hasCode(error, 'lock_lost')) lost.abort(error);
        else if (!(error instanceof SessionNotFoundError)) {
          this.#api.warn(`The lock could not be released. It ends within ${this.#settings.ttlSeconds} s.`);
        }
      });
    };
    return { token, signal: lost.signal, release };
  }

  async #acquire(): Promise<string> {
    const end = performance.now() + this.#settings.waitSeconds * 1000;
    const longest = Math.min(CALL_WAIT_SECONDS, this.#api.connection.transport.timeoutMs / 2000);
    let ticket = randomUUID();
    for (;;) {
      const start = performance.now();
      const waitSeconds = Math.min(longest, Math.max(0, Math.ceil(end - start)) / 1000);
      try {
        return await this.#api.acquire(ticket, { ...this.#settings, waitSeconds });
      } catch (error) {
        if (!hasCode(error, 'locked', 'lock_lost', 'too_many_requests') || performance.now() >= end) throw error;
        // An attempt whose answer was lost got a lock, and that one has ended.
        if (hasCode(error, 'lock_lost')) ticket = randomUUID();
        // A node with too many waiters answers at once.
        await sleep(Math.max(0, Math.min(start + 1000, end) - performance.now()));
      }
    }
  }

  async #renew(token: string, lost: AbortController, released: AbortSignal): Promise<void> {
    const { ttlSeconds } = this.#settings;
    while (!released.aborted && !lost.signal.aborted) {
      try {
        await sleep((ttlSeconds * 1000) / RENEWALS_PER_TTL, undefined, { signal: released, ref: false });
        await this.#api.renew(token, ttlSeconds);
      } catch (error) {
        // After any other error, the next renewal may still be in time.
        if (hasCode(error, 'lock_lost') && !released.aborted) lost.abort(error);
      }
    }
  }
}
