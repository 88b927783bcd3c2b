// A session's lock: waited for in order, renewed while it is held, and re-entrant.
//
// The server's token is the guarantee. A holder may learn late that its lock has ended, but cannot write after that.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { hasCode } from '../errors.js';
import { type SessionApi, processName } from './api.js';
import { type Grant, type Held, Lease, stopwatch } from './lease.js';
import { checkOptions, checkSeconds } from './options.js';
import { Queue } from './queue.js';
import type { HeldLock, LockOptions } from './types.js';

/** The wait of one call. It is below the time after which the transport takes a node for hanging. */
const CALL_WAIT_SECONDS = 10;
/** The same for a turn, which may no longer be needed, or find a lock to borrow. */
const TURN_WAIT_SECONDS = 2;
/** An agent that dies in its turn stops all others for so long, and they continue within 10 s. */
const TURN_TTL_SECONDS = 9;
/** A user who will not wait for a lock still expects requests to outlast other agents' turns. */
const MIN_TURN_PATIENCE_SECONDS = 30;

/** What makes a lock a turn. */
export interface Turn {
  since: string;
  /** Whether the agent offers to keep it until another client asks. */
  keeps?: boolean;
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

/** The lender answers for the time of a borrowed lock. */
function borrowed({ token, signal }: HeldLock): Held {
  return { token, signal, isBorrowed: true, confirm: () => Promise.resolve(true) };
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
    lock.#held = borrowed({ token, signal: new AbortController().signal });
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
      grant = await (this.#grant ??= this.take(turn));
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
    const { result, signal } = await this.hold(async ({ token, signal }) => ({
      result: await task({ token, signal }),
      signal,
    }));
    if (!this.#hasDeleted) signal.throwIfAborted();
    return result;
  }

  /** Gets the lock, or borrows one. The caller must release it. */
  async take(turn?: Turn): Promise<Grant> {
    for (;;) {
      const lender = this.#lender;
      if (lender) {
        const leave = await lender.#borrowers.enter();
        if (lender.#held) return { held: borrowed(lender.#held), release: () => Promise.resolve(leave()) };
        leave();
      } else {
        const lease = await this.#acquire(turn);
        if (lease) return lease;
      }
    }
  }

  /** Returns nothing once there is a lock to borrow. */
  async #acquire(turn?: Turn): Promise<Lease | undefined> {
    const end = performance.now() + this.#settings.waitSeconds * 1000;
    const longest = Math.min(
      turn ? TURN_WAIT_SECONDS : CALL_WAIT_SECONDS,
      this.#api.connection.transport.timeoutMs / 2000,
    );
    let ticket = randomUUID();
    for (;;) {
      const start = performance.now();
      const waitSeconds = Math.min(longest, Math.max(0, Math.ceil(end - start)) / 1000);
      try {
        const sinceRequest = stopwatch();
        const request = { ...this.#settings, waitSeconds, since: turn?.since, keeps: turn?.keeps };
        return new Lease(this.#api, await this.#api.acquire(ticket, request), request.ttlSeconds, sinceRequest);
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
}
