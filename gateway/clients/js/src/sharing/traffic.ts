// Knows the running requests of contexts, and tells when they have come to rest.

import { setTimeout as sleep } from 'node:timers/promises';
import type { Begun, Handle, Listener } from './adapter.js';

const POLL_MS = 20;
/** A page that polls or streams never rests. */
const MAX_WAIT_MS = 5_000;

export class Traffic implements Listener {
  readonly #running = new Set<Begun>();
  /** What is recorded, by its context or tab. */
  readonly #records = new Map<Handle | undefined, { requests: Begun[]; endedAt: number }>();

  begun(request: Begun): void {
    // The requests of a document that is gone may never get their event.
    if (request.type === 'document') this.ended(request.frame);
    this.#running.add(request);
    for (const place of [request.context, request.tab]) this.#records.get(place)?.requests.push(request);
  }

  ended(what: Handle | undefined): void {
    for (const request of this.#runningAt(what)) {
      this.#running.delete(request);
      for (const place of [request.context, request.tab]) {
        const record = this.#records.get(place);
        if (record) record.endedAt = performance.now();
      }
    }
  }

  /** Collects the requests of a context or tab, until it is forgotten. */
  record(place: Handle): Begun[] {
    const requests: Begun[] = [];
    this.#records.set(place, { requests, endedAt: 0 });
    return requests;
  }

  forget(place: Handle): void {
    this.#records.delete(place);
  }

  /** Where a tab is navigating to. */
  nextUrl(tab: Handle): string | undefined {
    return this.#runningAt(tab).findLast(({ isVisit }) => isVisit)?.url;
  }

  /** The URLs of the documents that a context is loading. */
  loading(context: Handle): string[] {
    return this.#runningAt(context).filter(({ type }) => type === 'document').map(({ url }) => url);
  }

  /** Waits until a context or tab runs no request, and a recorded one has not for `quietMs` since the call. */
  async rest(place: Handle, quietMs = 0): Promise<void> {
    const start = performance.now();
    const isQuiet = () => performance.now() - Math.max(start, this.#records.get(place)?.endedAt ?? 0) >= quietMs;
    // The wait comes first, because synchronous Python passes its events on only while it waits.
    do await sleep(POLL_MS);
    while ((this.#runningAt(place).length > 0 || !isQuiet()) && performance.now() - start < MAX_WAIT_MS);
  }

  #runningAt(place: Handle | undefined): Begun[] {
    return [...this.#running].filter((it) => [it.request, it.frame, it.tab, it.context].includes(place));
  }
}
