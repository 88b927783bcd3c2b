// Tells the cluster which hosts a browser has asked for, so that a person can choose the login's allowed hosts.
//
// A report changes no list, so a lost one costs only a proposal. No failure reaches the browser.

import type { Lease } from './lease.js';

const INTERVAL_MS = 2_000;
/** The release of the lease waits for the last report. */
const TIMEOUT_MS = 3_000;
/** Of each kind, in a browser's life. A page can invent names, and each report is a write. */
const MAX_HOSTS = 256;
const KINDS = ['contacted', 'refused'] as const;

/** `refused` means by the login's allowed hosts. A `contacted` host may still have been unreachable. */
type Kind = (typeof KINDS)[number];
type Report = Record<Kind, string[]>;

/** Reports each host of one browser once, in batches. */
export class HostReports {
  readonly #seen = { contacted: new Set<string>(), refused: new Set<string>() };
  readonly #pending = { contacted: new Set<string>(), refused: new Set<string>() };
  #timer?: NodeJS.Timeout;

  constructor(private readonly lease: Pick<Lease, 'send'>) {}

  /** Adds a host to the next report, if it is new. */
  note(host: string, kind: Kind): void {
    const seen = this.#seen[kind];
    if (seen.has(host) || seen.size >= MAX_HOSTS) return;
    seen.add(host);
    this.#pending[kind].add(host);
    this.#timer ??= setTimeout(() => void this.flush(), INTERVAL_MS).unref();
  }

  /** Reports the pending hosts now. After a failure, they are part of the next report. It never throws. */
  async flush(): Promise<void> {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const report = { contacted: [...this.#pending.contacted], refused: [...this.#pending.refused] };
    if (KINDS.every((kind) => report[kind].length === 0)) return;
    if (!(await this.#send(report))) return;
    for (const kind of KINDS) {
      for (const host of report[kind]) this.#pending[kind].delete(host);
    }
  }

  /** Returns false if a retry can help. It cannot with an older cluster, which lacks the route. */
  async #send(report: Report): Promise<boolean> {
    const abort = new AbortController();
    const limit = setTimeout(() => abort.abort(), TIMEOUT_MS);
    const headers = { 'Content-Type': 'application/json' };
    const body = JSON.stringify(report);
    try {
      const { status } = await this.lease.send('/hosts', { method: 'POST', headers, body, abort });
      return status < 500 && status !== 429;
    } catch {
      return false;
    } finally {
      clearTimeout(limit);
      abort.abort();
    }
  }
}
