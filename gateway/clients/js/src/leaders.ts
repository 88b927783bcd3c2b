// Remembers which nodes lead the sessions that were written last. A request that begins there saves a hop.

const MAX_SESSIONS = 4_096;
/** A node may go on leading while it fails this client. Each new try would cost a timeout or a wait. */
const AVOID_MS = 600_000;

/** The leaders of sessions by name. */
export class Leaders {
  readonly #byName = new Map<string, string>();
  readonly #avoidedUntil = new Map<string, number>();

  get(name: string): string | undefined {
    return this.#byName.get(name);
  }

  /** Takes the leader that the answer to a write has named, or that there is none to follow. */
  learn(name: string, node: string | undefined): void {
    this.#byName.delete(name);
    if (node === undefined || performance.now() < (this.#avoidedUntil.get(node) ?? 0)) return;
    this.#byName.set(name, node);
    const [oldest] = this.#byName.keys();
    if (this.#byName.size > MAX_SESSIONS && oldest !== undefined) this.#byName.delete(oldest);
  }

  /** Forgets all sessions of a node that has failed, and does not learn it again for a while. */
  avoid(node: string): void {
    for (const [name, leader] of this.#byName) if (leader === node) this.#byName.delete(name);
    this.#avoidedUntil.set(node, performance.now() + AVOID_MS);
  }
}
