// The engine's warnings. They name the tenant's sites, so they go to its agents and never to the operator's log.

import { LOGIN_NAME, MAX_WARNINGS } from '../messages.js';

/** The latest different warnings, each with the time at which it last occurred. */
export class Warnings {
  #entries: { text: string; at: number }[] = [];

  add(warning: string): void {
    const text = warning.replace(`Session "${LOGIN_NAME}": `, '');
    const others = this.#entries.filter((entry) => entry.text !== text);
    this.#entries = [...others, { text, at: performance.now() }].slice(-MAX_WARNINGS);
  }

  /** Those that have occurred since a time of `performance.now`. */
  since(time: number): string[] {
    return this.#entries.filter(({ at }) => at >= time).map(({ text }) => text);
  }
}
