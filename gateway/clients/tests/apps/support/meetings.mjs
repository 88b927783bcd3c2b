// Shows whether requests reach a site concurrently, without measuring how long they take.

import { setTimeout as sleep } from 'node:timers/promises';

/** Less than the time after which a turn stops waiting for a response. */
const WAIT_MS = 4_000;

export class Meetings {
  /** The waiting requests of each meeting, as the functions that release them. */
  #waiting = new Map();

  /** Waits until `size` requests have joined the meeting `name`. Returns false if that takes too long. */
  async join(name, size) {
    const waiting = this.#waiting.get(name) ?? new Set();
    this.#waiting.set(name, waiting);
    let release;
    const met = new Promise((resolve) => (release = resolve));
    waiting.add(release);
    if (waiting.size >= size) for (const each of waiting) each(true);
    const hasMet = await Promise.race([met, sleep(WAIT_MS, false, { ref: false })]);
    waiting.delete(release);
    return hasMet;
  }
}
