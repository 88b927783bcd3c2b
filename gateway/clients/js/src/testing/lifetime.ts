// `use` and `lease` last as long as a callback. A runner needs them to last as long as a test, or a group of tests.

/** Something that is open, and the way to end it early. */
export interface Kept<T> {
  value: T;
  end: () => Promise<void>;
}

/** It passes what it has opened to `keep`, and closes that when `keep` returns. The signal aborts at the same time. */
type Opener<T> = (keep: (value: T) => Promise<void>, signal: AbortSignal) => Promise<unknown>;

/** The time of a test or a group. */
export class Lifetime {
  readonly #ends: (() => unknown)[] = [];
  #hasEnded = false;

  /** Runs a task at the end. */
  defer(task: () => unknown): void {
    this.#ends.push(task);
  }

  /** Rejects if the opener fails before `keep`. A later failure is thrown by `end`. */
  keep<T>(opener: Opener<T>): Promise<Kept<T>> {
    const ending = new AbortController();
    const ended = new Promise<void>((resolve) => ending.signal.addEventListener('abort', () => resolve()));
    // A test that has timed out may still be opening a login.
    if (this.#hasEnded) ending.abort();
    return new Promise((resolve, reject) => {
      let isOpen = false;
      let failure: Error | undefined;
      const end = async () => {
        ending.abort();
        await running;
        const unreported = failure;
        failure = undefined;
        if (unreported) throw unreported;
      };
      this.defer(end);
      const keep = (value: T) => {
        isOpen = true;
        resolve({ value, end });
        return ended;
      };
      const running = opener(keep, ending.signal).catch((error: Error) => {
        if (isOpen) failure = error;
        else reject(error);
      });
    });
  }

  /** Ends everything, the newest first, and throws the first failure. */
  async end(): Promise<void> {
    this.#hasEnded = true;
    const failures: unknown[] = [];
    while (this.#ends.length > 0) {
      try {
        await this.#ends.pop()?.();
      } catch (error) {
        failures.push(error);
      }
    }
    if (failures.length > 0) throw failures[0];
  }
}
