// A session's lock: waited for in order, renewed while it is held, and re-entrant.
//
// The server's token is the guarantee. A holder may learn late that its lock has ended, but cannot write after that.

import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError, SessionNotFoundError, hasCode } from '../errors.js';
import type { StorageState } from '../types.js';
import type { SessionApi } from './api.js';
import type { Capture } from './driver.js';
import { checkSeconds } from './options.js';
import { Queue } from './queue.js';
import type { HeldLock, LockOptions } from './types.js';

/** The wait of one call. It is below the time after which the transport takes a node for hanging. */
const CALL_WAIT_SECONDS = 10;
const RENEWALS_PER_TTL = 3;
/** The pause after a failed renewal. After an outage, little of the lock's time may be left. */
const RENEWAL_RETRY_MS = 1000;
/** The part of a lock's time that its holder can count on: the server's time began before the answer came. */
const TRUSTED_SHARE = 0.8;

interface Grant extends HeldLock {
  release: () => Promise<void>;
}

/** Runs the user's `refresh` of a site inside exclusive work. */
type HandOver = (site: string | undefined, refresh: () => Promise<StorageState>) => Promise<StorageState>;

/** One agent's lock. Inside the callback of an `outer` lock, it borrows that one: the borrowers take turns. */
export class Lock {
  /** Called after the user's own save or rollback under this lock. */
  onSave?: (captured?: Capture) => Promise<void>;
  onRefresh?: HandOver;
  readonly #api: SessionApi;
  readonly #settings: Required<LockOptions>;
  /** The locks that it may borrow while they are held, the innermost first. */
  #lenders: Lock[];
  readonly #outer?: Lock;
  readonly #borrowers = new Queue();
  /** The lock or page that has last noted each site as refreshing. A lender and its borrowers have one map. */
  #notes = new Map<string, Lock | 'page'>();
  #users = 0;
  /** Whether the holder has deleted the session, which ends the lock. */
  #hasDeleted = false;
  /** When the server last granted or renewed the lock. */
  #confirmedAt = 0;
  #grant?: Promise<Grant>;
  #held?: HeldLock;

  constructor(api: SessionApi, options: LockOptions = {}, outer?: Lock) {
    const { ttlSeconds = 30, waitSeconds = 600, holder = `${hostname().slice(0, 100)}:${process.pid}` } = options;
    checkSeconds('ttlSeconds', ttlSeconds, 1, 600);
    checkSeconds('waitSeconds', waitSeconds);
    this.#api = api;
    this.#settings = { ttlSeconds, waitSeconds, holder };
    this.#outer = outer;
    this.#lenders = outer ? [outer] : [];
    api.onNote = (site) => this.#notes.set(site, this);
  }

  /** The token, while the lock is held. */
  get token(): string | undefined {
    return this.#held?.token;
  }

  /** The sites whose last refresh a page, or a borrower of the same token, has begun. */
  get notedByOthers(): string[] {
    return [...this.#notes].filter(([, by]) => by === 'page' || !this.#isWithin(by)).map(([site]) => site);
  }

  /** The `onRefresh` of the exclusive work that this lock is in. */
  get handOver(): HandOver | undefined {
    return this.onRefresh ?? this.#outer?.handOver;
  }

  /** From now on, the site's note stands for a page's request. */
  noteRequest(site: string): void {
    this.#notes.set(site, 'page');
  }

  async noteSave(captured?: Capture): Promise<void> {
    await this.onSave?.(captured);
    await this.#outer?.noteSave(captured);
  }

  #isWithin(lock: Lock): boolean {
    return lock === this || (this.#outer !== undefined && this.#outer.#isWithin(lock));
  }

  get #lender(): Lock | undefined {
    return this.#lenders.find((lender) => lender.#held);
  }

  /** Borrows another lock for as long as that one is held. */
  borrowFrom(lender: Lock): void {
    this.#lenders = [lender, ...this.#lenders.filter((earlier) => earlier.#held)];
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
        // A borrower may be in the middle of a refresh.
        await this.#borrowers.run(() => grant?.release());
      }
    }
  }

  /** Like `hold`, but throws `lock_lost` if the task may not have been alone for all of its time. */
  async holdThroughout<T>(task: (held: HeldLock) => T | Promise<T>): Promise<T> {
    const { result, signal } = await this.hold(async (held) => ({ result: await task(held), signal: held.signal }));
    if (!this.#hasDeleted) signal.throwIfAborted();
    return result;
  }

  async #take(): Promise<Grant> {
    for (;;) {
      const lender = this.#lender;
      if (lender) {
        const leave = await lender.#borrowers.enter();
        this.#notes = lender.#notes;
        if (lender.#held) return { ...lender.#held, release: () => Promise.resolve(leave()) };
        leave();
      } else {
        const token = await this.#acquire();
        if (token !== undefined) return this.#keep(token);
      }
    }
  }

  #keep(token: string): Grant {
    this.#notes = new Map();
    this.#confirmedAt = performance.now();
    const [lost, released] = [new AbortController(), new AbortController()];
    void this.#renew(token, lost, released.signal);
    const release = async () => {
      released.abort();
      const hasRunOut = performance.now() - this.#confirmedAt > TRUSTED_SHARE * this.#settings.ttlSeconds * 1000;
      await this.#api.release(token).catch((error: unknown) => {
        if (hasCode(error, 'lock_lost')) lost.abort(error);
        else if (hasRunOut) {
          const message = `Session "${this.#api.name}": the lock could not be renewed, and may have ended in the work.`;
          lost.abort(new PSPError(`${message} Check the connection, and begin again.`, { code: 'lock_lost' }));
        } else if (!(error instanceof SessionNotFoundError)) {
          this.#api.warn(`The lock could not be released. It ends within ${this.#settings.ttlSeconds} s.`);
        }
      });
    };
    return { token, signal: lost.signal, release };
  }

  /** Returns the token, or nothing once there is a lock to borrow. */
  async #acquire(): Promise<string | undefined> {
    const end = performance.now() + this.#settings.waitSeconds * 1000;
    const longest = Math.min(CALL_WAIT_SECONDS, this.#api.connection.transport.timeoutMs / 2000);
    let ticket = randomUUID();
    for (;;) {
      const start = performance.now();
      const waitSeconds = Math.min(longest, Math.max(0, Math.ceil(end - start)) / 1000);
      try {
        return await this.#api.acquire(ticket, { ...this.#settings, waitSeconds });
      } catch (error) {
        if (hasCode(error, 'locked') && this.#lender) return undefined;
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
    const intervalMs = (ttlSeconds * 1000) / RENEWALS_PER_TTL;
    let pauseMs = intervalMs;
    while (!released.aborted && !lost.signal.aborted) {
      try {
        await sleep(pauseMs, undefined, { signal: released, ref: false });
        await this.#api.renew(token, ttlSeconds);
        this.#confirmedAt = performance.now();
        pauseMs = intervalMs;
      } catch (error) {
        const isOutage = error instanceof PSPError && (error.status === undefined || error.status >= 500);
        pauseMs = isOutage ? Math.min(intervalMs, RENEWAL_RETRY_MS) : intervalMs;
        // After any other error, the next renewal may still be in time.
        if (hasCode(error, 'lock_lost') && !released.aborted) lost.abort(error);
      }
    }
  }
}
