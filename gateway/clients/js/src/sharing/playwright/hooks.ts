// Changes objects of Playwright for the time of one `use`. A context that the user has given outlives that.

interface Emitter {
  on(event: string, listener: (value: never) => void): unknown;
  off(event: string, listener: (value: never) => void): unknown;
}

/** Replaced methods and added listeners. */
export class Hooks {
  readonly #undoings?: (() => void)[];

  /** The hooks of a context that closes with its `use` need no undoing, and must not keep its closed tabs alive. */
  constructor({ isUndone = false } = {}) {
    if (isUndone) this.#undoings = [];
  }

  /** Replaces a method. */
  replace<Owner, Name extends keyof Owner>(owner: Owner, name: Name, method: Owner[Name]): void {
    const original = owner[name];
    owner[name] = method;
    this.#undoings?.push(() => (owner[name] = original));
  }

  /** Adds a listener. */
  on<Value>(source: object, event: string, listener: (value: Value) => void): void {
    const emitter = source as Emitter;
    emitter.on(event, listener);
    this.#undoings?.push(() => emitter.off(event, listener));
  }

  /** Leaves all objects as they were. */
  undo(): void {
    for (const undo of this.#undoings?.splice(0).reverse() ?? []) undo();
  }
}
