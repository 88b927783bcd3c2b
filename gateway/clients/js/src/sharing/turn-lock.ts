// The lock for the turns of one agent. While no other client waits, the agent keeps it, and later turns need no call.

import { PSPError } from '../errors.js';
import { ignore } from '../tabs.js';
import type { Grant, Held } from './lease.js';
import type { Lock, Turn } from './lock.js';

/** How long a turn is kept without a request. An AI agent may think for most of this between two pages. */
const IDLE_MS = 60_000;
/** Two recalls within this time show that other agents are busy, too. A single one may be the agent's own `login`. */
const CONTENTION_MS = 10_000;
/** The turns that an agent then takes without keeping them, because a recall costs the others a round trip. */
const SINGLE_TURNS = 16;

/** The error for a turn whose lock cannot be confirmed. */
export function unconfirmed(): PSPError {
  return new PSPError('The lock for a request has ended before its use. Check the connection.', { code: 'lock_lost' });
}

/** Runs one task at a time, which the agent's queue ensures. */
export class TurnLock {
  readonly #lock: Lock;
  /** The turn that is kept while no task runs. */
  #kept?: Grant;
  #idleTimer?: NodeJS.Timeout;
  #releases: Promise<unknown> = Promise.resolve();
  #isClosed = false;
  #recalledAt = -Infinity;
  /** How many more turns it takes without keeping them. */
  #singles = 0;

  /** It borrows `own` while that is held, and what `own` may borrow. */
  constructor(own: Lock) {
    this.#lock = own.forTurns();
  }

  /** Whether the next turn needs no call. */
  get isKept(): boolean {
    return this.#kept !== undefined;
  }

  /** Borrows another lock for as long as that one is held. */
  borrowFrom(lender: Lock): void {
    this.#lock.borrowFrom(lender);
  }

  /** Runs a task in a turn. The task sets `isKept` to false if the agent may no longer know the stored login. */
  async hold(task: (held: Held) => Promise<void>, turn: Turn): Promise<void> {
    const grant = (await this.#resume()) ?? (await this.#take(turn));
    try {
      await task(grant.held);
    } catch (error) {
      this.#release(grant);
      throw error;
    }
    if (grant.held.isKept && !this.#isClosed) this.#keep(grant);
    else this.#release(grant);
  }

  /** Releases a kept turn, and waits for all releases. The turn of a late response is not kept. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#giveUp();
    await this.#releases;
  }

  async #take(turn: Turn): Promise<Grant> {
    const grant = await this.#lock.take({ ...turn, keeps: this.#singles === 0 });
    this.#singles = Math.max(0, this.#singles - 1);
    void grant.recalled?.then(() => {
      if (performance.now() - this.#recalledAt < CONTENTION_MS) this.#singles = SINGLE_TURNS;
      this.#recalledAt = performance.now();
      if (this.#kept === grant) this.#giveUp();
    });
    return grant;
  }

  async #resume(): Promise<Grant | undefined> {
    const grant = this.#leave();
    if (!grant || (await grant.held.confirm())) return grant;
    this.#release(grant);
    return undefined;
  }

  #keep(grant: Grant): void {
    grant.held.isContinued = true;
    this.#kept = grant;
    this.#idleTimer = setTimeout(() => this.#giveUp(), IDLE_MS).unref();
  }

  #giveUp(): void {
    const grant = this.#leave();
    if (grant) this.#release(grant);
  }

  /** Returns the kept turn, which the caller must then keep again or release. */
  #leave(): Grant | undefined {
    const grant = this.#kept;
    this.#kept = undefined;
    clearTimeout(this.#idleTimer);
    return grant;
  }

  /** No request waits for a release: the call for the next turn leaves beside it, and joins the queue. */
  #release(grant: Grant): void {
    this.#releases = Promise.all([this.#releases, grant.release()]).then(ignore);
    // A warning that the user has turned into an error is thrown by `close`.
    this.#releases.catch(ignore);
  }
}
