// Keeps held requests from escaping. Chromium sends one as it is when its tab closes or its route is removed.

import type { BrowserContext, Page, Request, Route } from 'playwright-core';
import { invalid } from '../../errors.js';
import { frameOf } from './traffic.js';

const UNLOAD_TIMEOUT_MS = 10_000;

/** For calls that fail only because their page is gone. */
export const ignore = () => undefined;

/** Ends a tab's document. Its requests end with it, except those with `keepalive`. */
export async function unload(page: Page): Promise<void> {
  // Chromium can hang if a tab closes before its `load`.
  const leave = () => page.goto('about:blank', { timeout: UNLOAD_TIMEOUT_MS });
  // Another navigation can overtake the first attempt.
  await leave().catch(leave).catch(ignore);
}

type Handler = Parameters<Page['route']>[1];

/** A refresh request as the user's handlers get it: they can answer or abort it, but not send it past the protocol. */
function guarded(route: Route): Route {
  const fallback: Route['fallback'] = async (options) => {
    // The browser would keep its cookies, whatever headers the handler gives.
    const { cookie } = await route.request().allHeaders();
    const headers = options?.headers && { ...options.headers, ...(cookie && { cookie }) };
    return route.fallback({ ...options, headers });
  };
  const refusal = 'route.fetch() would spend the refresh token of all agents: call route.continue() for this request.';
  return {
    request: () => route.request(),
    abort: (code) => route.abort(code),
    fulfill: (options) => route.fulfill(options),
    fetch: () => Promise.reject(invalid(refusal)),
    continue: fallback,
    fallback,
  };
}

/** Wraps `page.close` and the methods for routes. The routes that the context has at this time stay for good. */
export class HeldRoutes {
  readonly #byPage = new WeakMap<Page, Map<Request, Route>>();
  readonly #isRefresh: (url: string) => boolean;

  constructor(context: BrowserContext, isRefresh: (url: string) => boolean) {
    this.#isRefresh = isRefresh;
    this.#guardHandlers(context);
    context.on('page', (page) => this.#guardPage(page));
    for (const page of context.pages()) this.#guardPage(page);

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

  #guardHandlers(owner: Pick<Page, 'route' | 'unroute'>): void {
    const [add, remove] = [owner.route.bind(owner), owner.unroute.bind(owner)];
    const wrappers = new WeakMap<Handler, Handler>();
    owner.route = (url, handler, options) => {
      const wrapper: Handler = wrappers.get(handler) ??
        ((route, request): unknown => handler(this.#isRefresh(request.url()) ? guarded(route) : route, request));
      wrappers.set(handler, wrapper);
      return add(url, wrapper, options);
    };
    owner.unroute = (url, handler) => remove(url, handler && (wrappers.get(handler) ?? handler));
  }

  #guardPage(page: Page): void {
    this.#guardHandlers(page);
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
