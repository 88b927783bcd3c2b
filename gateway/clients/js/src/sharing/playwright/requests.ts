// Holds a context's refresh requests for the protocol, and knows which document has made each.

import type { BrowserContext, Frame, Page, Request, Route } from 'playwright-core';
import { invalid } from '../../errors.js';
import { headersFor } from '../answers.js';
import type { Generations, HeldRequest, Interceptor } from '../driver.js';
import { endpointOf, matches } from '../patterns.js';
import { redacted } from '../reasons.js';
import { hostOf } from '../states.js';
import { send, unshared } from './exchanges.js';
import { guardScript, unpadded } from './guard.js';
import { HeldRoutes, bounded, ignore, unload } from './routes.js';
import { frameOf, pageHostOf } from './traffic.js';

export class Requests {
  /** How often tabs were loaded again. */
  reloads = 0;
  readonly #context: BrowserContext;
  readonly #interceptor: Interceptor;
  /** The generations of each frame's document. A new document has a new map. */
  readonly #documents = new WeakMap<Frame, Generations>();
  /** The request for each frame's next document. `framenavigated` alone may be a change of the history. */
  readonly #navigations = new WeakMap<Frame, Request>();
  readonly #asked = new WeakSet<Request>();
  readonly #seen = new WeakSet<Request>();
  /** Set while the storage is replaced. */
  #pause?: Promise<void>;
  #held?: HeldRoutes;
  #isExpecting = false;
  /** The patterns that documents have a guard for. */
  readonly #guarded = new Set<string>();

  constructor(context: BrowserContext, interceptor: Interceptor) {
    this.#context = context;
    this.#interceptor = interceptor;
    context.on('page', (page) => this.#follow(page));
    for (const page of context.pages()) this.#follow(page);
    context.on('request', (request) => {
      const frame = frameOf(request);
      if (frame && request.isNavigationRequest()) this.#navigations.set(frame, request);
      // No route sees the target of a redirect.
      if (!this.#held || request.redirectedFrom()) void this.#watch(request).catch(ignore);
    });
    // A route of the user may have sent it.
    context.on('response', (response) => void this.#watch(response.request()).catch(ignore));
    this.#guardApiRequests();
  }

  /** Begins to intercept, once a pattern is known or expected. A route turns the browser's cache off. */
  async intercept(): Promise<void> {
    const added = this.#interceptor.patterns().filter((pattern) => !this.#guarded.has(pattern));
    for (const pattern of added) this.#guarded.add(pattern);
    if (added.length > 0 || !this.#held) this.#isExpecting = this.#interceptor.expectsPattern();
    if (!this.#held && (added.length > 0 || this.#isExpecting)) {
      const isHeld = (url: URL) => this.#isExpecting || this.#pause !== undefined || this.#isRefresh(url.href);
      const handler = (route: Route) => this.#route(route).catch(() => route.abort().catch(ignore));
      const routing = this.#context.route(isHeld, handler);
      this.#held = new HeldRoutes(this.#context, (url) => this.#isRefresh(url));
      await bounded(routing);
    }
    if (added.length === 0) return;
    const script = guardScript(added, { pads: this.#isChromium });
    await bounded(this.#context.addInitScript(script));
    // A frame may be waiting for the request that has led here.
    for (const frame of this.#context.pages().flatMap((page) => page.frames())) frame.evaluate(script).catch(ignore);
  }

  /**
   * Unloads tabs, runs a task, and loads them again. A page can write its old tokens while it unloads, so that comes
   * first. Requests wait meanwhile: they would find half a login.
   */
  async reload(pages: Page[], task: () => Promise<void>): Promise<void> {
    const tabs = pages.map((page) => ({ page, url: this.#nextUrl(page) ?? page.url() }));
    let resume: () => void = ignore;
    this.#pause = new Promise((resolve) => (resume = resolve));
    this.reloads++;
    try {
      await Promise.all(pages.map(unload));
      await task();
    } finally {
      this.#pause = undefined;
      resume();
    }
    for (const { page, url } of tabs) {
      // The work may have sent the tab elsewhere. The load is not awaited, because it may need a refresh.
      if (this.#nextUrl(page) === undefined) void page.goto(url, { waitUntil: 'commit' }).catch(ignore);
    }
  }

  get #isChromium(): boolean {
    return this.#context.browser()?.browserType().name() === 'chromium';
  }

  async #learn(request: Request): Promise<void> {
    if (this.#asked.has(request)) return;
    this.#asked.add(request);
    await this.#interceptor.learn(request.method(), [hostOf(request.url()), pageHostOf(request)]);
  }

  /** Follows a request that the package's route may have missed. */
  async #watch(request: Request): Promise<void> {
    if (!this.#isRefresh(request.url())) await this.#learn(request);
    this.#notice(request);
    if (this.#interceptor.patterns().length > 0) await this.intercept();
  }

  #notice(request: Request): void {
    if (!this.#isRefresh(request.url()) || this.#seen.has(request) || this.#held?.mocked.has(request)) return;
    this.#seen.add(request);
    void this.#interceptor.contain(unshared(request));
  }

  #nextUrl(page: Page): string | undefined {
    const request = this.#navigations.get(page.mainFrame());
    return request && !request.failure() ? request.url() : undefined;
  }

  #isRefresh(url: string): boolean {
    return [...this.#guarded, ...this.#interceptor.patterns()].some((pattern) => matches(pattern, url));
  }

  #follow(page: Page): void {
    for (const frame of page.frames()) this.#documentOf(frame);
    page.on('frameattached', (frame) => this.#documentOf(frame));
    page.on('framenavigated', (frame) => {
      const [request, isBlank] = [this.#navigations.get(frame), frame.url() === 'about:blank'];
      const isRequested = request?.failure() === null && endpointOf(request.url()) === endpointOf(frame.url());
      if (isRequested) this.#navigations.delete(frame);
      if (isRequested || isBlank) this.#documents.set(frame, this.#interceptor.generations());
    });
  }

  #documentOf(frame: Frame): Generations {
    const document = this.#documents.get(frame) ?? this.#interceptor.generations();
    this.#documents.set(frame, document);
    return document;
  }

  /** Routes do not see `context.request`, and Playwright cannot give it a stored answer. */
  #guardApiRequests(): void {
    const { request } = this.#context;
    const fetch = request.fetch.bind(request);
    request.fetch = async (target, options) => {
      const given = typeof target === 'string' ? target : target.url();
      const { baseURL } = (this.#context as { _options?: { baseURL?: string } })._options ?? {};
      const url = new URL(given, baseURL ?? 'http://base.invalid').href;
      if (!this.#isRefresh(url)) return fetch(target, options);
      throw invalid(`context.request would spend the refresh token of all agents at ${redacted(url)}. ` +
        'Send this request from a page, as with page.evaluate(() => fetch(...)), or use psp.refresh.');
    };
  }

  async #route(route: Route): Promise<void> {
    const request = route.request();
    // The document may change during any wait.
    const held = this.#hold(route);
    if (!this.#isRefresh(request.url())) {
      await this.#learn(request);
      await this.intercept();
    }
    if (!this.#isRefresh(request.url())) {
      await this.#pause;
      return route.fallback();
    }
    this.#seen.add(request);
    this.#held?.add(route);
    Object.assign(held.headers, unpadded(await bounded(this.#headersOf(request))));
    await this.#interceptor.handle(held);
  }

  #hold(route: Route): HeldRequest {
    const request = route.request();
    const frame = frameOf(request);
    const document = frame ? this.#documentOf(frame) : this.#interceptor.generations();
    const generations = new Map(document);
    const pageHost = pageHostOf(request);
    const headers: Record<string, string> = {};
    const isLoaded = () =>
      !frame || (!frame.isDetached() && !frame.page().isClosed() && this.#documents.get(frame) === document);
    return {
      url: request.url(),
      method: request.method(),
      headers,
      body: request.postData() ?? '',
      pageHost,
      generations,
      isAlive: () => isLoaded() && !request.failure(),
      advance: (site, generation) => document.set(site, generation),
      send: () => send(route, headers),
      answer: (answer, isOwnSite) => bounded(route.fulfill({
        status: answer.status,
        headers: headersFor(answer, isOwnSite ? headers.origin : undefined),
        body: Buffer.from(answer.body, 'base64'),
      })).catch(ignore),
      pass: () => route.fallback({ headers: unpadded(request.headers()) }).catch(ignore),
      abort: () => bounded(route.abort()).catch(ignore),
      reload: () => this.reload(frame ? [frame.page()] : [], () => Promise.resolve()),
    };
  }

  /**
   * The headers with the cookies of this moment. Without a Cookie header, `route.fetch` would add those of the moment
   * in which it sends, whatever SameSite says. Only Chromium shows which cookies it would have sent.
   */
  async #headersOf(request: Request): Promise<Record<string, string>> {
    if (this.#isChromium) return { cookie: '', ...(await request.allHeaders()) };
    const cookies = await this.#context.cookies(request.url());
    return { cookie: cookies.map(({ name, value }) => `${name}=${value}`).join('; '), ...request.headers() };
  }
}
