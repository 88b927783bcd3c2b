// Sends one tab's frames, no faster than the viewer draws them.

import type { CDPSession, Page } from 'playwright-core';
import { ignore } from '../../tabs.js';

const FRAME_INTERVAL_MS = 100;
/** Chromium discards new frames while this many are unacknowledged. */
const CHROMIUM_WINDOW = 3;
const FORMAT = { format: 'jpeg', quality: 75, maxWidth: 2_560, maxHeight: 2_560 } as const;

/** The screencast of a tab. It keeps only the newest frame, and Chromium encodes none while the viewer is behind. */
export class Screencast {
  /** A frame's width in CSS pixels. */
  width = 0;
  readonly #attached: Promise<unknown>;
  readonly #unacknowledged: number[] = [];
  #session?: CDPSession;
  #newest?: Buffer;
  #mayHaveDiscarded = false;
  #pause?: NodeJS.Timeout;
  #isStopped = false;

  /** `offer` returns false if the viewer cannot take a frame now. Call `resume` once it can. */
  constructor(page: Page, private readonly offer: (frame: Buffer) => boolean) {
    this.#attached = page.context().newCDPSession(page).then((session) => {
      this.#session = session.on('Page.screencastFrame', ({ data, metadata, sessionId }) => {
        this.width = metadata.deviceWidth / metadata.pageScaleFactor;
        this.#newest = Buffer.from(data, 'base64');
        if (this.#unacknowledged.push(sessionId) >= CHROMIUM_WINDOW) this.#mayHaveDiscarded = true;
        this.resume();
      });
      // Chromium discards the first frame of a new size.
      session.on('Page.frameResized', () => this.#restartSoon()).send('Page.enable').catch(ignore);
      this.#restart();
    }, ignore);
  }

  /** Sends the newest frame if it is due, and lets Chromium encode one more. */
  resume(): void {
    if (this.#pause || this.#isStopped || (this.#newest && !this.offer(this.#newest))) return;
    this.#newest = undefined;
    const sessionId = this.#unacknowledged.shift();
    if (sessionId === undefined) {
      // A still page sends no further frame, so the discarded one may have been its last.
      if (this.#mayHaveDiscarded) this.#restart();
      return;
    }
    this.#session?.send('Page.screencastFrameAck', { sessionId }).catch(ignore);
    this.#wait();
  }

  stop(): void {
    this.#isStopped = true;
    this.#attached.then(() => this.#session?.detach()).catch(ignore);
  }

  #wait(): void {
    this.#pause ??= setTimeout(() => {
      this.#pause = undefined;
      this.resume();
    }, FRAME_INTERVAL_MS);
  }

  #restart(): void {
    this.#mayHaveDiscarded = false;
    this.#session?.send('Page.stopScreencast').catch(ignore);
    // Chromium refuses it while a navigation commits.
    this.#session?.send('Page.startScreencast', FORMAT).catch(() => this.#restartSoon());
  }

  /** Lets `resume` restart the screencast once the viewer has caught up. A restart brings a fresh frame. */
  #restartSoon(): void {
    this.#mayHaveDiscarded = true;
    this.#wait();
  }
}
