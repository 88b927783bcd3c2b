// A browser's lease: its permission to use one login, and its meter.

import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { say } from '../cli/terminal.js';
import { members } from '../errors.js';
import { ROTATION } from '../sharing/api.js';
import { ignore } from '../tabs.js';
import type { Cluster, NodeRequest } from './cluster.js';

const MINUTE_MS = 60_000;
/** A token lasts five minutes. The last one is for the save. */
const GIVE_UP_MS = 4 * MINUTE_MS;
const REPORT_TIMEOUT_MS = 10_000;
const RETRY_MS = 2_000;
/** How long the last report is retried. */
const RELEASE_MS = 15_000;
/** How long the key may be refused. During a rotation, the nodes and the worker read their files at different times. */
const KEY_GRACE_MS = 5_000;
const REFUSALS = [401, 402, 403, 404, 410, 451];

/** What a gateway gives the worker. */
export interface Grant {
  token: string;
  session: string;
}

/** Renews itself until it is released. It calls `onLoss` when the browser must end. */
export class Lease {
  readonly session: string;
  #token: string;
  #renewedAt = performance.now();
  #keyRefusedAt?: number;
  #readyAt?: number;
  #stoppedAt?: number;
  #pause = new AbortController();
  #watch?: AbortController;
  readonly #renewing: Promise<void>;

  constructor(
    private readonly cluster: Cluster,
    { token, session }: Grant,
    private readonly onLoss: (reason: 'lease' | 'deleted', text: string) => void,
  ) {
    [this.#token, this.session] = [token, session];
    this.#renewing = this.#renewEachMinute();
    void this.#watchLogin();
  }

  /** Whether a refusal of the key is still taken for a rotation. */
  get awaitsKey(): boolean {
    return performance.now() - (this.#keyRefusedAt ?? Infinity) < KEY_GRACE_MS;
  }

  /** Begins the first minute. */
  startMeter(): void {
    this.#readyAt ??= performance.now();
    this.renewNow();
  }

  /** Begins no further minute, and ends the renewals. The token still serves for the last save. */
  stopMeter(): void {
    this.#stoppedAt ??= performance.now();
    this.#pause.abort();
    this.#watch?.abort();
  }

  /** Finds out whether the lease still holds. */
  renewNow(): void {
    this.#pause.abort();
  }

  /** Sends a request for the leased login. `rest` is what follows its id in the URL. */
  send(rest: string, request: NodeRequest): Promise<Response> {
    const headers = { ...request.headers, 'PSP-Lease': this.#token };
    return this.cluster.send(`/sessions/${this.session}${rest}`, { ...request, headers });
  }

  /** Reports the final minutes, and frees the login for another browser. Its agents learn of a `failure`. */
  async release(failure?: 'memory' | 'crash'): Promise<void> {
    this.stopMeter();
    const deadline = performance.now() + RELEASE_MS;
    await this.#renewing;
    while (!(await this.#report({ ended: true, failure }))) {
      if (performance.now() > deadline) return say('warning: No node took the end of a lease, so it will expire.');
      await sleep(RETRY_MS / 4);
    }
  }

  get #minutes(): number {
    if (this.#readyAt === undefined) return 0;
    return Math.floor(((this.#stoppedAt ?? performance.now()) - this.#readyAt) / MINUTE_MS) + 1;
  }

  async #renewEachMinute(): Promise<void> {
    for (let waitMs = MINUTE_MS; ;) {
      await sleep(Math.max(1, waitMs), undefined, { signal: this.#pause.signal }).catch(ignore);
      if (this.#stoppedAt !== undefined) return;
      this.#pause = new AbortController();
      const next = (this.#readyAt ?? performance.now()) + Math.max(1, this.#minutes) * MINUTE_MS;
      waitMs = (await this.#report()) ? next - performance.now() : RETRY_MS;
      if (performance.now() - this.#renewedAt > GIVE_UP_MS) this.onLoss('lease', 'The lease could not be renewed.');
    }
  }

  /** Returns false if it must be retried. */
  async #report(end?: { ended: true; failure?: string }): Promise<boolean> {
    const [abort, sentAt, { node }] = [new AbortController(), performance.now(), this.cluster];
    const limit = setTimeout(() => abort.abort(), REPORT_TIMEOUT_MS);
    const body = JSON.stringify({ token: this.#token, minutes: this.#minutes, ...end });
    const headers = { 'Content-Type': 'application/json' };
    try {
      const response = await this.cluster.send('/workers/lease', { method: 'POST', headers, body, abort });
      const { token, error } = members(await response.text());
      if (typeof token === 'string') [this.#token, this.#renewedAt] = [token, sentAt];
      this.#keyRefusedAt = response.status === 401 ? (this.#keyRefusedAt ?? sentAt) : undefined;
      if (response.status === 401 && this.awaitsKey) return false;
      if (!REFUSALS.includes(response.status)) return response.ok;
      this.onLoss('lease', typeof error === 'string' ? error : 'The cluster has ended the lease.');
      return true;
    } catch {
      this.cluster.avoid(node);
      return false;
    } finally {
      clearTimeout(limit);
      abort.abort();
    }
  }

  /** The engine watches the login, too, but a deletion must not depend on the sandbox. */
  async #watchLogin(): Promise<void> {
    while (this.#stoppedAt === undefined) {
      const [abort, pause] = [(this.#watch = new AbortController()), sleep(RETRY_MS)];
      const isGone = await this.#awaitDeletion(abort).catch(() => false);
      abort.abort();
      if (isGone) return this.onLoss('deleted', 'The login was deleted or has expired.');
      await pause;
    }
  }

  /** Returns false if the watch ends for another reason. */
  async #awaitDeletion(abort: AbortController): Promise<boolean> {
    const response = await this.send('/events?document=false', { headers: ROTATION, abort });
    if (!response.ok || !response.body) {
      if ([401, 403, 451].includes(response.status)) this.renewNow();
      return /^session_(not_found|expired|erased)$/.test(String(members(await response.text()).code));
    }
    for await (const line of createInterface(Readable.fromWeb(response.body).on('error', ignore)).on('error', ignore)) {
      if (/^event: ?session\.(deleted|expired)$/.test(line)) return true;
    }
    return false;
  }
}
