// Ends a redirect to the refresh URL whose tab is closed. A beacon or a `keepalive` request outlives its tab, and the
// tab's CDP sessions and routes. A session of the whole browser still sees it, after all others.

import type { BrowserContext, CDPSession } from 'playwright-core';
import { wildcardOf } from '../patterns.js';
import { LATE_PADDING, entriesOf, unpadded } from './guard.js';
import { bounded, ignore } from './routes.js';

/** The types of requests that can outlive their tab. */
const TYPES = ['Ping', 'XHR', 'Fetch'] as const;

export class ClosedTabs {
  readonly #context: BrowserContext;
  readonly #isRefresh: (url: string) => boolean;
  /** The session of each frame's tab, by frame id. Other frames belong to other contexts. */
  readonly #tabs = new Map<string, CDPSession>();
  readonly #closed: Promise<unknown>;
  #session?: Promise<CDPSession | undefined>;

  constructor(context: BrowserContext, isRefresh: (url: string) => boolean) {
    this.#context = context;
    this.#isRefresh = isRefresh;
    this.#closed = new Promise((resolve) => context.once('close', resolve));
  }

  /** It holds for documents that load afterwards, and for tabs whose own session begins to intercept afterwards. */
  async watch(globs: string[]): Promise<void> {
    const session = await (this.#session ??= this.#attach());
    const patterns = globs.map(wildcardOf).flatMap((urlPattern) =>
      TYPES.map((resourceType) => ({ urlPattern, resourceType })));
    await session?.send('Fetch.enable', { patterns });
  }

  /** Notes the frames of a tab. A tab that navigates answers only afterwards, so nothing waits for that. */
  follow(tab: CDPSession, mainFrameId: string): void {
    type Tree = { frame: { id: string }; childFrames?: Tree[] };
    const add = ({ frame, childFrames = [] }: Tree) => {
      this.#tabs.set(frame.id, tab);
      childFrames.forEach(add);
    };
    this.#tabs.set(mainFrameId, tab);
    tab.on('Page.frameAttached', ({ frameId }) => this.#tabs.set(frameId, tab));
    tab.send('Page.enable').then(() => tab.send('Page.getFrameTree')).then(({ frameTree }) => add(frameTree), ignore);
  }

  async #attach(): Promise<CDPSession | undefined> {
    const session = await this.#context.browser()?.newBrowserCDPSession();
    this.#closed.then(() => session?.detach()).catch(ignore);
    session?.on('Fetch.requestPaused', ({ requestId, request, frameId }) => {
      const tab = this.#isRefresh(request.url) ? this.#tabs.get(frameId) : undefined;
      // After a preflight, a redirect begins as a new request. If no hop has held it, it still has its padding.
      const headers = tab && LATE_PADDING.name in request.headers ? entriesOf(unpadded(request.headers)) : undefined;
      // The tab's `close` event may come later than this one.
      void bounded(tab?.send('Target.getTargetInfo') ?? Promise.resolve({})).then(
        () => session.send('Fetch.continueRequest', { requestId, headers }),
        () => session.send('Fetch.failRequest', { requestId, errorReason: 'Aborted' }),
      ).catch(ignore);
    });
    return session;
  }
}
