// Ends Chromium's own requests for `/favicon.ico`, which a site may answer with a new cookie or a refresh.
//
// Playwright reads and writes storage in a hidden tab. That tab's request leaves with the cookies if the tab closes
// first, and then only a CDP session of the whole browser sees it. That session cannot tell its context.

import type { Browser, CDPSession } from 'playwright-core';
import { bounded, ignore } from './routes.js';

/** A page's own request for that path has another type. */
const PATTERNS = [{ urlPattern: '*/favicon.ico', resourceType: 'Other' } as const];

export class Icons {
  readonly #browser: Browser;
  readonly #timeoutMs: number;
  #session?: Promise<CDPSession>;

  constructor(browser: Browser, timeoutMs: number) {
    this.#browser = browser;
    this.#timeoutMs = timeoutMs;
  }

  /** It holds for documents that load afterwards. Only Chromium has CDP. */
  async block(): Promise<void> {
    await bounded((this.#session ??= this.#attach()), this.#timeoutMs).catch(ignore);
  }

  async close(): Promise<void> {
    if (this.#session) await bounded(this.#session.then((session) => session.detach()), this.#timeoutMs).catch(ignore);
  }

  async #attach(): Promise<CDPSession> {
    const session = await this.#browser.newBrowserCDPSession();
    session.on('Fetch.requestPaused', ({ requestId }) => {
      session.send('Fetch.failRequest', { requestId, errorReason: 'Aborted' }).catch(ignore);
    });
    await session.send('Fetch.enable', { patterns: PATTERNS }).catch(ignore);
    return session;
  }
}
