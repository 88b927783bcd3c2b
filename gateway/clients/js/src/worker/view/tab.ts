// A tab as its viewer knows it.

import type { CDPSession, Page } from 'playwright-core';
import { ignore, originOf } from '../../tabs.js';
import type { TabLabel } from './messages.js';

/** The longest title or path, in UTF-16 code units. */
const MAX_LABEL = 200;
/** They could reorder the text around a title. */
const CONTROLS = /[\p{Cc}\p{Bidi_Control}]/gu;

/** One tab of a view. It runs no script in the page. */
export class Tab {
  /** Whether it is a popup of the current tab that the viewer has yet to see. */
  isDue = false;
  #title?: { origin?: string; text: string };
  #isReading = false;

  private constructor(
    readonly id: string,
    readonly page: Page,
    private readonly session: CDPSession,
  ) {}

  /** Attaches to a page until `detach` is called, or the page closes. */
  static async attach(page: Page): Promise<Tab> {
    const session = await page.context().newCDPSession(page);
    const { targetInfo } = await session.send('Target.getTargetInfo');
    return new Tab(targetInfo.targetId, page, session);
  }

  get label(): TabLabel {
    const url = this.page.url();
    const [origin] = originOf(url);
    if (!origin) return { id: this.id };
    // One site's title must not stay beside another's origin.
    const title = this.#title?.origin === origin ? this.#title.text : '';
    return { id: this.id, origin, path: new URL(url).pathname.slice(0, MAX_LABEL), title: title || undefined };
  }

  /** Updates the label's title. It never fails. */
  async readTitle(): Promise<void> {
    if (this.#isReading) return;
    this.#isReading = true;
    // The target's title will not do: for a page without a title, it is the URL with its query.
    const history = await this.session.send('Page.getNavigationHistory').catch(ignore);
    this.#isReading = false;
    const entry = history?.entries[history.currentIndex];
    if (!entry) return;
    this.#title = { origin: originOf(entry.url)[0], text: entry.title.replace(CONTROLS, '').slice(0, MAX_LABEL) };
  }

  detach(): void {
    // This waits for an open dialog.
    this.session.detach().catch(ignore);
  }
}
