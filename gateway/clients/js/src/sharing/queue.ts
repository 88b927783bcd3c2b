// Lets the tasks of one process take turns, in the order in which they come.

/** A mutex. It is not re-entrant. */
export class Queue {
  #last: Promise<void> = Promise.resolve();

  /** Waits for the turn, and returns the function that ends it. */
  async enter(): Promise<() => void> {
    const before = this.#last;
    let leave!: () => void;
    this.#last = new Promise((resolve) => (leave = resolve));
    await before;
    return leave;
  }

  async run<T>(task: () => T | Promise<T>): Promise<T> {
    const leave = await this.enter();
    try {
      return await task();
    } finally {
      leave();
    }
  }
}
