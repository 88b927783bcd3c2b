// Follows the refresh requests that an exclusive agent's browser sends by itself, as after a redirect.
//
// Until the context has the answer, it has a spent token, which the user's `refresh` must not get.

import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError } from '../errors.js';
import type { UnsharedRequest } from './driver.js';
import type { Parts } from './logins.js';
import { redacted } from './reasons.js';
import { hostOf } from './states.js';
import { Step, hasValues, sentTokens, spendsNothing } from './tokens.js';

/** How long the browser may take to report a request, and a page to store its answer. */
const TIMEOUT_MS = 5_000;
const POLL_MS = 100;

export class PassedRequests {
  readonly #parts: Parts;
  /** The last request to each host. */
  readonly #last = new Map<string, UnsharedRequest>();
  #expectedUntil = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  /** Notes that a request passes. `add` follows, unless its document is gone. */
  expect(): void {
    this.#expectedUntil = performance.now() + TIMEOUT_MS;
  }

  add(request: UnsharedRequest): void {
    this.#expectedUntil = 0;
    if (!spendsNothing(request.content)) this.#last.set(hostOf(request.content.url), request);
  }

  /** Waits until the context has the answers for a site's group, or for all sites. Throws if one is missing. */
  async settle(site: string | undefined): Promise<void> {
    const { api, copy } = this.#parts;
    while (performance.now() < this.#expectedUntil) await sleep(POLL_MS);
    for (const [host, request] of [...this.#last]) {
      if (site !== undefined && ![host, request.pageHost].some(copy.within(copy.groupOf(site)))) continue;
      if (!(await this.#awaitAnswer(request))) {
        const message = `Session "${api.name}" was not refreshed: a page's request to ` +
          `${redacted(request.content.url)} has no stored answer, so the token may be spent. Log in again.`;
        throw new PSPError(message, { code: 'refresh_interrupted' });
      }
      if (this.#last.get(host) === request) this.#last.delete(host);
    }
  }

  /** Returns false if the context may still have the token that the request has spent. */
  async #awaitAnswer(request: UnsharedRequest): Promise<boolean> {
    const sent = await request.outcome();
    if (sent === 'not_sent' || (sent !== 'unknown' && sent.status >= 400)) return true;
    const [tokens, end] = [sentTokens(request.content), performance.now() + TIMEOUT_MS];
    for (;;) {
      const state = await this.#parts.driver.read();
      const step = sent === 'unknown' ? undefined : new Step(request.content, sent, state);
      const isSpent = step ? step.replacesStored : hasValues(state, tokens);
      // A page that encrypts its token gets the whole time.
      if (performance.now() > end || !(isSpent || step?.isHiddenIn(state))) return !isSpent;
      await sleep(POLL_MS);
    }
  }
}
