// A session's lock: waited for in order, renewed while it is held, and re-entrant.
//
// The server's token is the guarantee. A holder may learn late that its lock has ended, but cannot write after that.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError, SessionNotFoundError, hasCode } from '../errors.js';
import { type Granted, type SessionApi, processName } from './api.js';
import { checkOptions, checkSeconds } from './options.js';
import { Queue } from './queue.js';
import type { HeldLock, LockOptions } from './types.js';

/** The wait of one call. It is below the time after which the transport takes a node for hanging. */
const CALL_WAIT_SECONDS = 10;
/** The same for a turn, which may no longer be needed, or find a lock to borrow. */
const TURN_WAIT_SECONDS = 2;
/** An agent that dies in its turn stops all others for so long. */
const TURN_TTL_SECONDS = 10;
/** A user who will not wait for a lock still expects requests to outlast other agents' turns. */
const MIN_TURN_PATIENCE_SECONDS = 30;
const RENEWALS_PER_TTL = 3;
/** The pause after a failed renewal. After an outage, little of the lock's time may be left. */
const RENEWAL_RETRY_MS = 1000;
/** The part of a lock's time that its holder can count on: the server's time began before the answer came. */
const TRUSTED_SHARE = 0.8;

/** A lock while it is held. */
export interface Held extends HeldLock, Granted {
  /** Whether it is an outer lock's, which a save must not release. */
  isBorrowed: boolean;
  /** Set by the holder, if its save has released the lock. */
  isReleased?: boolean;
  /** Set by the holder, to tell the next ones why its login has failed. */
  ownFailure?: string;
}

interface Grant {
  held: Held;
  release: () => Promise<void>;
}

/** What makes a lock a turn. */
interface Turn {
  since: string;
  /** Ends the wait with `locked` once it is false. */
  isWanted: () => boolean;
}

/** Checks the options of a lock, and adds their defaults. */
export function checkedLock(options: LockOptions = {}): Required<LockOptions> {
  checkOptions(options, { ttlSeconds: 'number', waitSeconds: 'number', holder: 'string' });
  const { ttlSeconds = 30, waitSeconds = 600, holder = processName() } = options;
  checkSeconds('ttlSeconds', ttlSeconds, 1, 600);
  checkSeconds('waitSeconds', waitSeconds);
  return { ttlSeconds, waitSeconds, holder };
}

/** One agent's lock. Inside the callback of an `outer` lock, it borrows that one: the borrowers take turns. */
export class Lock {
  readonly #api: SessionApi;
  readonly #options: LockOptions;
  readonly #settings: Required<LockOptions>;
  /** The locks that it may borrow while they are held, the innermost first. */
  #lenders: Lock[];
  /** Those of them that can be held again. */
  #lasting: Lock[] = [];
  readonly #outer?: Lock;
  readonly #borrowers = new Queue();
  #users = 0;
  /** Whether the holder has deleted the session, which ends the lock. */
  #hasDeleted = false;
  /** When the server last granted or renewed the lock. */
  #confirmedAt = 0;
  #grant?: Promise<Grant>;
  #held?: Held;

  constructor(api: SessionApi, options: LockOptions = {}, outer?: Lock) {
    this.#api = api;
    this.#options = options;
    this.#settings = checkedLock(options);
    this.#outer = outer;
    this.#lenders = outer ? [outer] : [];
  }

  /** A lock that another process holds, for others to borrow. */
  static lent(api: SessionApi, token: string): Lock {
    const lock = new Lock(api);
    lock.#held = { token, signal: new AbortController().signal, isBorrowed: true };
    return lock;
  }

  /** The lock for the turns of this one's agent. It borrows this one, and what this one may borrow. */
  forTurns(): Lock {
    const waitSeconds = Math.max(this.#settings.waitSeconds, MIN_TURN_PATIENCE_SECONDS);
    const ttlSeconds = this.#options.ttlSeconds ?? TURN_TTL_SECONDS;
    const lock = new Lock(this.#api, { ...this.#options, ttlSeconds, waitSeconds });
    lock.#lenders = [this, ...this.#lenders];
    lock.#lasting = [this];
    return lock;
  }

  /** The token, while the lock is held. */
  get token(): string | undefined {
    return this.#held?.token;
  }

  /** The name that other agents see. */
  get holder(): string {
    return this.#settings.holder;
  }

  get #lender(): Lock | undefined {
    return this.#lenders.find((lender) => lender.#held);
  }

  /** Borrows another lock for as long as that one is held. */
  borrowFrom(lender: Lock): void {
    this.#lenders = [lender, ...this.#lenders.filter((earlier) => earlier.#held || this.#lasting.includes(earlier))];
  }

  noteDeletion(): void {
    this.#hasDeleted = true;
    this.#outer?.noteDeletion();
  }

  /** Runs a task under the lock. The last task that ends releases it. */
  async hold<T>(task: (held: Held) => T | Promise<T>, turn?: Turn): Promise<T> {
    this.#users++;
    let grant: Grant | undefined;
    try {
      grant = await (this.#grant ??= this.#take(turn));
      this.#held = grant.held;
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
    const { result, signal } = await this.hold(async ({ token, signal }) =>
      ({ result: await task({ token, signal }), signal }));
    if (!this.#hasDeleted) signal.throwIfAborted();
    return result;
  }

  async #take(turn?: Turn): Promise<Grant> {
    for (;;) {
      const lender = this.#lender;
      if (lender) {
        const leave = await lender.#borrowers.enter();
        const { token, signal } = lender.#held ?? {};
        if (token && signal) {
          return { held: { token, signal, isBorrowed: true }, release: () => Promise.resolve(leave()) };
        }
        leave();
      } else {
        const granted = await this.#acquire(turn);
        if (granted) return this.#keep(granted);
      }
    }
  }

  #keep(granted: Granted): Grant {
    const { token } = granted;
    this.#confirmedAt = performance.now();
    const [lost, released] = [new AbortController(), new AbortController()];
    void this.#renew(token, lost, released.signal);
    const held: Held = { ...granted, signal: lost.signal, isBorrowed: false };
    const release = async () => {
      released.abort();
      if (held.isReleased) return;
      const hasRunOut = performance.now() - this.#confirmedAt > TRUSTED_SHARE * this.#settings.ttlSeconds * 1000;
      await this.#api.release(token, held.ownFailure).catch((error: unknown) => {
        if (hasCode(error, 'lock_lost')) lost.abort(error);
        else if (hasRunOut) {
          const message = `Session "${this.#api.name}": the lock could not be renewed, and may have ended in the work.`;
          lost.abort(new PSPError(`${message} Check the connection, and begin again.`, { code: 'lock_lost' }));
        } else if (!(error instanceof SessionNotFoundError)) {
          this.#api.warn(`The lock could not be released. It ends within ${this.#settings.ttlSeconds} s.`);
        }
      });
    };
    return { held, release };
  }

  /** Returns nothing once there is a lock to borrow. */
  async #acquire(turn?: Turn): Promise<Granted | undefined> {
    const end = performance.now() + this.#settings.waitSeconds * 1000;
    const longest = Math.min(turn ? TURN_WAIT_SECONDS : CALL_WAIT_SECONDS,
      this.#api.connection.transport.timeoutMs / 2000);
    let ticket = randomUUID();
    for (;;) {
      const start = performance.now();
      const waitSeconds = Math.min(longest, Math.max(0, Math.ceil(end - start)) / 1000);
      try {
        return await this.#api.acquire(ticket, { ...this.#settings, waitSeconds, since: turn?.since });
      } catch (error) {
        if (hasCode(error, 'locked') && this.#lender) return undefined;
        const isOver = performance.now() >= end || (turn ? !turn.isWanted() : this.#api.signal?.aborted);
        if (isOver || !hasCode(error, 'locked', 'lock_lost', 'too_many_requests')) throw error;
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
