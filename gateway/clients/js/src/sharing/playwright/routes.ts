// Keeps held requests from escaping. Chromium sends one as it is when its tab closes or its route is removed.

import type { BrowserContext, Page, Request, Route } from 'playwright-core';
import { frameOf } from './traffic.js';

const UNLOAD_TIMEOUT_MS = 10_000;

/** For calls that fail only because their page is gone. */
export const ignore = () => undefined;

/** Ends a tab's document. Its requests end with it, except those with `keepalive`. */
export async function unload(page: Page): Promise<void> {
  const leave = () => page.goto('about:blank', { waitUntil: 'commit', timeout: UNLOAD_TIMEOUT_MS });
  // Another navigation can overtake the first attempt.
  await leave().catch(leave).catch(ignore);
}

/** Wraps `page.close` and `context.unrouteAll`. The routes that the context has at this time stay for good. */
export class HeldRoutes {
  readonly #byPage = new WeakMap<Page, Map<Request, Route>>();

  constructor(context: BrowserContext) {
    context.on('page', (page) => this.#guardClose(page));
    for (const page of context.pages()) this.#guardClose(page);

    const route = context.route.bind(context);
    const urls = new Set<Parameters<typeof route>[0]>();
    context.route = (url, ...rest) => {
      urls.add(url);
      return route(url, ...rest);
    };
    context.unrouteAll = async () => {
      for (const url of urls) await context.unroute(url);
      urls.clear();
    };
  }

  add(route: Route): void {
    const page = frameOf(route.request())?.page();
    if (page) this.#byPage.get(page)?.set(route.request(), route);
  }

  #guardClose(page: Page): void {
    const held = new Map<Request, Route>();
    this.#byPage.set(page, held);
    page.on('response', (response) => held.delete(response.request()));
    const close = page.close.bind(page);
    page.close = async (options) => {
      // Also with no held request: the event of one may be on its way.
      if (!options?.runBeforeUnload) await unload(page);
      await Promise.all([...held.values()].map((route) => route.abort().catch(ignore)));
      await close(options);
    };
  }
}
