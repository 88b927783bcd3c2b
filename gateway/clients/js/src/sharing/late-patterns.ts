// Learns the pattern that another agent stores for a site during this one's work. An idle agent asks nothing.

import { step } from '../browser.js';
import type { Sites } from './api.js';
import type { Parts } from './logins.js';
import { Queue } from './queue.js';
import { hasRefreshToken } from './tokens.js';

/** How old the server's answer may be for a GET, which is seldom a refresh. Other methods get a new one. */
const MAX_AGE_MS = 1_000;
/** Pages go on without the server: after this time, and then for `RETRY_MS`. */
const ASK_TIMEOUT_MS = 5_000;
const RETRY_MS = 30_000;

export class LatePatterns {
  readonly #parts: Parts;
  readonly #queue = new Queue();
  /** Apart from the working copy, which only the agent's queue may change. */
  #sites?: Sites;
  /** Requests from before this time need no new answer. */
  #knownUntil = -Infinity;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  get patterns(): string[] {
    return this.#sites?.names.flatMap((site) => this.#sites?.status(site).refresh ?? []) ?? [];
  }

  /** Whether a site has a refresh token, but no pattern yet. */
  get isExpected(): boolean {
    const { copy } = this.#parts;
    return copy.sites.names.some((site) => this.#lacksPattern(site) && hasRefreshToken(copy.part(copy.baseline, site)));
  }

  /** Requests that wait together share one call. */
  async learn(method: string, hosts: string[]): Promise<void> {
    const { api, copy } = this.#parts;
    if (!hosts.some((host) => this.#lacksPattern(copy.siteOf(host)))) return;
    const needed = performance.now() - (method === 'GET' ? MAX_AGE_MS : 0);
    await this.#queue.run(async () => {
      if (this.#knownUntil >= needed) return;
      this.#knownUntil = performance.now();
      try {
        this.#sites = await step('read the patterns', ASK_TIMEOUT_MS, api.inspect());
      } catch {
        this.#knownUntil = performance.now() + RETRY_MS;
      }
    });
  }

  /** Waits for the calls that have begun. No other one begins. */
  close(): Promise<void> {
    return this.#queue.run(() => void (this.#knownUntil = Infinity));
  }

  #lacksPattern(site: string): boolean {
    const { copy, settings } = this.#parts;
    const hasPattern = [copy.sites, this.#sites].some((it) =>
      it?.anyInGroup(site, ({ refresh }) => refresh.length > 0));
    return !settings.isExclusive && !hasPattern && copy.has(site);
  }
}
