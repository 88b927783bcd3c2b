// Lets the requests of one context take turns with those of other agents. A turn is the login's lock, held from just
// before a request leaves until what its response has rotated is stored.
//
// Within a turn, the first request goes alone, because the site's server may spend a token for it. Those that have
// piled up behind it then go together, as they would in one browser.

import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError, hasCode } from '../errors.js';
import type { Held } from './lease.js';
import type { Queue } from './queue.js';
import { type TurnLock, unconfirmed } from './turn-lock.js';

/** Requests of one context that wait. A further one ends the work. */
const MAX_WAITING = 1_024;
/** How long other requests wait for the first one's response. */
const ALONE_MS = 1_000;
/** How often a turn may lose its lock before it has stored what it must. */
const MAX_ROUNDS = 5;

/** A request that needs a turn. */
export interface Job {
  /** It shares its turn with no other request. */
  isAlone: boolean;
  /** It shares its turn only with requests of the same source. */
  source?: string;
  /** How long it waits. Without that, it waits as long as the lock's options say. */
  patienceMs?: number;
  /** Sends it, and returns when the turn no longer needs to wait for it. */
  run(): Promise<void>;
}

/** What happens around the requests of a turn. */
export interface Steps {
  /** The version that the agent has. */
  version(): string;
  begin(held: Held): Promise<unknown>;
  /** Whether `end` has something to store, even without a request. */
  hasUnsaved(): boolean;
  /** `isAwaited` tells whether a request waits for the next turn. */
  end(held: Held, isAwaited: () => boolean): Promise<void>;
  /** No turn could be had, or `end` has failed. */
  fail(error: unknown): void;
}

interface Waiting {
  job: Job;
  resolve: (hasRun: boolean | Promise<boolean>) => void;
  reject: (error: unknown) => void;
}

/** The requests of one context that wait for a turn. */
export class Turns {
  readonly #lock: TurnLock;
  readonly #queue: Queue;
  readonly #steps: Steps;
  #waiting: Waiting[] = [];
  #running?: Promise<void>;

  /** `queue` keeps turns apart from the agent's restores and saves. */
  constructor(lock: TurnLock, queue: Queue, steps: Steps) {
    this.#lock = lock;
    this.#queue = queue;
    this.#steps = steps;
  }

  /** Returns whether the job has run before its patience ended. Throws if no turn can be had. */
  take(job: Job): Promise<boolean> {
    return new Promise((resolve, reject) => {
      if (this.#waiting.length >= MAX_WAITING) {
        throw new PSPError(`More than ${MAX_WAITING} requests wait for a turn. Open fewer tabs.`, { code: 'locked' });
      }
      const waiting = { job, resolve, reject };
      this.#waiting.push(waiting);
      const giveUp = () => {
        if (this.#waiting.includes(waiting)) resolve(false);
        this.#waiting = this.#waiting.filter((it) => it !== waiting);
      };
      if (job.patienceMs !== undefined) setTimeout(giveUp, job.patienceMs).unref();
      this.start();
    });
  }

  /** Takes turns until nothing waits and nothing is unsaved. */
  start(): void {
    if (this.#isWanted()) this.#running ??= this.#run();
  }

  /** Waits for that. */
  async idle(): Promise<void> {
    while (this.#running) await this.#running;
  }

  #isWanted(): boolean {
    return this.#waiting.length > 0 || this.#steps.hasUnsaved();
  }

  async #run(): Promise<void> {
    const isWanted = () => this.#isWanted();
    for (let losses = 0; isWanted();) {
      try {
        await this.#queue.run(() =>
          this.#lock.hold((held) => this.#turn(held), { since: this.#steps.version(), isWanted }),
        );
        losses = 0;
      } catch (error) {
        if (hasCode(error, 'lock_lost') && ++losses < MAX_ROUNDS) continue;
        if (isWanted()) this.#steps.fail(error);
        for (const { reject } of this.#waiting.splice(0)) reject(error);
        break;
      }
    }
    this.#running = undefined;
  }

  async #turn(held: Held): Promise<void> {
    await this.#steps.begin(held);
    // What is unsaved comes first: the next response could replace it.
    if (!this.#steps.hasUnsaved()) await this.#send(held);
    await this.#steps.end(held, () => this.#waiting.length > 0);
  }

  /** After a pause of this process, another agent may have had the lock, and spent what these requests carry. */
  async #send(held: Held): Promise<void> {
    if (!(await held.confirm())) throw unconfirmed();
    const first = this.#steps.hasUnsaved() ? undefined : this.#waiting.shift();
    if (!first) return;
    const running = [begin(first)];
    if (!first.job.isAlone) {
      await Promise.race([running[0], sleep(ALONE_MS, undefined, { ref: false })]);
      if (await held.confirm()) running.push(...this.#companyOf(first.job).map(begin));
    }
    await Promise.all(running);
  }

  /** Removes the waiting requests that may share the turn of this one. */
  #companyOf({ source }: Job): Waiting[] {
    const count = this.#waiting.findIndex(({ job }) => job.isAlone || job.source !== source);
    return this.#waiting.splice(0, count < 0 ? Infinity : count);
  }
}

/** Runs a job. The caller of `take` gets its error. */
function begin({ job, resolve }: Waiting): Promise<boolean> {
  const running = job.run().then(() => true);
  resolve(running);
  return running.catch(() => false);
}
