// Unloads the tabs whose refresh requests wait for the user's `refresh` inside the work.
//
// Its callback may send the token, so no page may. If the callback waited for such a page, neither would ever end.

import { invalid } from '../errors.js';
import type { HeldRequest } from './driver.js';
import { Queue } from './queue.js';

const EXPLANATION = 'The callback of `refresh` failed after a page had begun its own refresh. That page was ' +
  'unloaded, because only one of them may send the token. Use no pages in the callback: ' +
  'they refresh without `refresh`.';

export class Parking {
  /** The requests that wait for their turn or for the lock. */
  readonly #waiting = new Set<HeldRequest>();
  readonly #unloads = new Queue();
  /** Each loads a tab again. */
  readonly #loaders: (() => void)[] = [];
  #isActive = false;
  #hasParked = false;

  /** Whether the user's `refresh` runs. */
  get isActive(): boolean {
    return this.#isActive;
  }

  async enter(request: HeldRequest): Promise<void> {
    this.#waiting.add(request);
    if (this.#isActive) await this.#park(request);
  }

  leave(request: HeldRequest): void {
    this.#waiting.delete(request);
  }

  async run<T>(task: () => Promise<T>): Promise<T> {
    this.#isActive = true;
    this.#hasParked = false;
    try {
      for (const request of [...this.#waiting]) await this.#park(request);
      return await task();
    } finally {
      this.#isActive = false;
      await this.#unloads.run(() => undefined);
    }
  }

  /** Within `run`, adds its likely cause to an error of the user's code. */
  async explain<T>(callback: () => T | Promise<T>): Promise<T> {
    try {
      return await callback();
    } catch (cause) {
      if (!this.#hasParked) throw cause;
      throw Object.assign(invalid(`${EXPLANATION} ${String(cause)}`), { cause });
    }
  }

  /** Loads the tabs again. */
  resume(): void {
    for (const load of this.#loaders.splice(0)) load();
  }

  #park(request: HeldRequest): Promise<void> {
    return this.#unloads.run(async () => {
      if (!request.isAlive()) return;
      this.#hasParked = true;
      this.#loaders.push(await request.unload());
    });
  }
}
