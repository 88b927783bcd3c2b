// Tells when the requests of a page or context have come to rest.

import { setTimeout as sleep } from 'node:timers/promises';
import type { BrowserContext, Page, Request } from 'playwright-core';

const POLL_MS = 20;
/** A page that polls or streams never rests. */
const MAX_WAIT_MS = 5_000;

/** The frame of a request; none for the first navigation of a popup. */
export function frameOf(request: Request) {
  try {
    return request.frame();
  } catch {
    return undefined;
  }
}

export class Traffic {
  readonly #running = new Set<Request>();
  #lastEvent = performance.now();

  /** Follows the requests that begin from now on. */
  constructor(source: Page | BrowserContext) {
    const events = source as Page;
    events.on('request', (request) => {
      // The requests of a document that is gone may never get their event.
      for (const earlier of this.#running) {
        const isReplaced = request.isNavigationRequest() && frameOf(earlier) === frameOf(request);
        if (isReplaced || frameOf(earlier)?.page().isClosed()) this.#running.delete(earlier);
      }
      if (['document', 'script', 'fetch', 'xhr'].includes(request.resourceType())) this.#running.add(request);
    });
    events.on('requestfinished', (request) => this.forget(request));
    events.on('requestfailed', (request) => this.forget(request));
    // A request whose body the page does not read never finishes.
    events.on('response', (response) => {
      if (response.request().resourceType() === 'fetch') this.forget(response.request());
    });
  }

  get running(): Request[] {
    return [...this.#running].filter((request) => !frameOf(request)?.page().isClosed());
  }

  forget(request: Request): void {
    if (this.#running.delete(request)) this.#lastEvent = performance.now();
  }

  /** Waits until no request has run for `quietMs`, counted from the call at the earliest. */
  async rest(quietMs: number): Promise<void> {
    const start = performance.now();
    const isAtRest = () => this.running.length === 0 && performance.now() - Math.max(start, this.#lastEvent) >= quietMs;
    while (!isAtRest() && performance.now() - start < MAX_WAIT_MS) await sleep(POLL_MS);
  }
}
