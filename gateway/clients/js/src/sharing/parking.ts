// Unloads the tabs whose refresh requests wait for the user's `refresh` inside exclusive work.
//
// Its callback may send the token, so no page may. If the callback waited for such a page, neither would ever end.

import { invalid } from '../errors.js';
import type { HeldRequest } from './driver.js';
import { Queue } from './queue.js';

const EXPLANATION = 'The callback of `refresh` failed after a page had begun its own refresh. That page was ' +
  'unloaded, because only one of them may send the token. Use no pages in the callback: ' +
  'they refresh without `refresh`.';

export class Parking {
  /** The requests that wait for their turn. */
  readonly #waiting = new Set<HeldRequest>();
  readonly #unloads = new Queue();
  /** Each loads a tab again. */
  readonly #loaders: (() => void)[] = [];
  #isActive = false;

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

  async run<T>(refresh: () => Promise<T>): Promise<T> {
    this.#isActive = true;
    try {
      for (const request of [...this.#waiting]) await this.#park(request);
      return await refresh();
    } catch (cause) {
      if (this.#waiting.size === 0) throw cause;
      throw Object.assign(invalid(`${EXPLANATION} ${String(cause)}`), { cause });
    } finally {
      this.#isActive = false;
      await this.#unloads.run(() => undefined);
    }
  }

  /** Loads the tabs again, once the context has the new state. */
  resume(): void {
    for (const load of this.#loaders.splice(0)) load();
  }

  #park(request: HeldRequest): Promise<void> {
    return this.#unloads.run(async () => {
      if (request.isAlive()) this.#loaders.push(await request.unload());
    });
  }
}
