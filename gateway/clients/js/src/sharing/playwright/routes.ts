// Keeps held requests from escaping. Chromium sends one as it is when its tab closes or its route is removed.

import type { BrowserContext, Page, Request, Route } from 'playwright-core';
import { step } from '../../browser.js';
import { invalid } from '../../errors.js';
import type { ApiRequests } from './api-requests.js';
import type { Redirects } from './redirects.js';
import { frameOf } from './traffic.js';

const UNLOAD_TIMEOUT_MS = 10_000;
const CALL_TIMEOUT_MS = 30_000;

/** For calls that have no timeout of their own. */
export const bounded = <T>(call: Promise<T>, timeoutMs = CALL_TIMEOUT_MS) => step('use the browser', timeoutMs, call);

/** For calls that fail only because their page is gone. */
export const ignore = () => undefined;

const unloaded = new WeakSet<Page>();

/** Whether a tab has no document since `unload`. */
export const isUnloaded = (page: Page) => unloaded.has(page) && page.url() === 'about:blank';

/** Ends a tab's document. Its requests end with it, except those with `keepalive`. */
export async function unload(page: Page): Promise<void> {
  unloaded.add(page);
  // Chromium can hang if a tab closes before its `load`.
  const leave = () => page.goto('about:blank', { timeout: UNLOAD_TIMEOUT_MS });
  // Another navigation can overtake the first attempt.
  await leave().catch(leave).catch(ignore);
}

type Handler = Parameters<Page['route']>[1];

/** A route with some methods replaced. Playwright's own handlers, as that of `routeFromHAR`, call private ones. */
function withMethods(route: Route, methods: Partial<Route>): Route {
  return new Proxy(route, {
    get: (_route, name) => {
      const member: unknown = Reflect.get(Object.hasOwn(methods, name) ? methods : route, name);
      return typeof member === 'function' ? (member.bind(route) as unknown) : member;
    },
  });
}

/** A refresh request as the user's handlers get it: they can answer or abort it, but not send it past the protocol. */
function guarded(route: Route, mocked: WeakSet<Request>): Route {
  const fallback: Route['fallback'] = async (options) => {
    // The browser would keep its cookies, whatever headers the handler gives.
    const { cookie } = await route.request().allHeaders();
    const headers = options?.headers && { ...options.headers, ...(cookie && { cookie }) };
    return route.fallback({ ...options, headers });
  };
  const refusal = 'route.fetch() would spend the refresh token of all agents: call route.continue() for this request.';
  return withMethods(route, {
    fulfill: (options) => {
      mocked.add(route.request());
      return route.fulfill(options);
    },
    fetch: () => Promise.reject(invalid(refusal)),
    continue: fallback,
    fallback,
  });
}

/** Wraps `page.close` and the methods for routes. */
export class HeldRoutes {
  /** Whether the package has its route. Then the routes from before the work stay for good. */
  isActive = false;
  /** The refresh requests that the user's handlers have answered. */
  readonly mocked = new WeakSet<Request>();
  readonly #byPage = new WeakMap<Page, Map<Request, Route>>();
  readonly #isRefresh: (url: string) => boolean;
  readonly #api: ApiRequests;
  readonly #redirects: Redirects;
  readonly #addRoute: BrowserContext['route'];

  constructor(context: BrowserContext, isRefresh: (url: string) => boolean, api: ApiRequests, redirects: Redirects) {
    this.#api = api;
    this.#redirects = redirects;
    this.#addRoute = context.route.bind(context);
    this.#isRefresh = isRefresh;
    const calls = this.#guardHandlers(context);
    context.on('page', (page) => this.#guardPage(page));
    for (const page of context.pages()) this.#guardPage(page);

    const route = context.route.bind(context);
    const urls = new Set<Parameters<typeof route>[0]>();
    context.route = (url, ...rest) => {
      urls.add(url);
      return route(url, ...rest);
    };
    const unrouteAll = context.unrouteAll.bind(context);
    context.unrouteAll = async (options) => {
      if (!this.isActive) return unrouteAll(options);
      if (options?.behavior === 'ignoreErrors') calls.clear();
      const removals = [...urls].map((url) => context.unroute(url));
      urls.clear();
      await Promise.all(removals);
      if (options?.behavior === 'wait') await Promise.allSettled(calls);
    };
  }

  async activate(isHeld: (url: URL) => boolean, handler: Handler): Promise<void> {
    this.isActive = true;
    await bounded(this.#addRoute(isHeld, handler));
  }

  add(route: Route): void {
    const page = frameOf(route.request())?.page();
    if (page) this.#byPage.get(page)?.set(route.request(), route);
  }

  /** Returns the running calls of handlers. The error of a call that is removed from them is ignored. */
  #guardHandlers(owner: Pick<Page, 'route' | 'unroute'>): Set<Promise<unknown>> {
    const calls = new Set<Promise<unknown>>();
    const [add, remove] = [owner.route.bind(owner), owner.unroute.bind(owner)];
    const wrappers = new WeakMap<Handler, Handler>();
    owner.route = (url, handler, options) => {
      const wrapper: Handler = wrappers.get(handler) ?? ((route, request) => {
        const given = this.#isRefresh(request.url())
          ? guarded(route, this.mocked)
          : withMethods(route, { fetch: this.#api.fetchFor(request) });
        const call = Promise.resolve<unknown>(handler(given, request));
        calls.add(call);
        return call.then(() => calls.delete(call), (error: unknown) => {
          if (calls.delete(call)) throw error;
        });
      });
      wrappers.set(handler, wrapper);
      return add(url, wrapper, options);
    };
    owner.unroute = (url, handler) => remove(url, handler && (wrappers.get(handler) ?? handler));
    return calls;
  }

  #guardPage(page: Page): void {
    this.#guardHandlers(page);
    const held = new Map<Request, Route>();
    this.#byPage.set(page, held);
    page.on('response', (response) => held.delete(response.request()));
    const close = page.close.bind(page);
    page.close = async (options) => {
      // Also with no held request: the event of one may be on its way.
      if (this.isActive && !options?.runBeforeUnload) await unload(page);
      await Promise.all([...held.values()].map((route) => bounded(route.abort()).catch(ignore)));
      await this.#redirects.abort(page);
      await close(options);
    };
  }
}
