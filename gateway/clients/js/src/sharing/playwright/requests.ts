// Holds a context's refresh requests for the protocol, and knows which document has made each.

import type { BrowserContext, Frame, Page, Request, Route, Worker } from 'playwright-core';
import type { Generations, HeldRequest, Interceptor } from '../driver.js';
import { endpointOf, matches } from '../patterns.js';
import { hostOf } from '../states.js';
import { ApiRequests } from './api-requests.js';
import type { Opener } from './bare-requests.js';
import { unshared } from './exchanges.js';
import { PADDING_HEADER, guardScript, unpadded } from './guard.js';
import { type Hop, Redirects } from './redirects.js';
import { HeldRoutes, bounded, ignore, isUnloaded, unload } from './routes.js';
import { Sender } from './sender.js';
import { frameOf, pageHostOf } from './traffic.js';

/** Playwright cannot replace the storage while a navigation waits. After this time, its tab is loaded again, too. */
const STALL_MS = 10_000;

export class Requests {
  /** How often tabs were loaded again. */
  reloads = 0;
  readonly redirects: Redirects;
  readonly #context: BrowserContext;
  readonly #interceptor: Interceptor;
  readonly #opener: Opener;
  /** The generations of each frame's document. A new document has a new map. */
  readonly #documents = new WeakMap<Frame, Generations>();
  /** The request for each frame's next document. `framenavigated` alone may be a change of the history. */
  readonly #navigations = new WeakMap<Frame, Request>();
  readonly #asked = new WeakSet<Request>();
  readonly #seen = new WeakSet<Request>();
  /** Set while the storage is replaced. */
  #pause?: Promise<void>;
  readonly #held: HeldRoutes;
  #isExpecting = false;
  /** The patterns that documents have a guard for. */
  readonly #guarded = new Set<string>();

  constructor(context: BrowserContext, interceptor: Interceptor, opener: Opener) {
    this.#context = context;
    this.#interceptor = interceptor;
    this.#opener = opener;
    context.on('page', (page) => this.#follow(page));
    for (const page of context.pages()) this.#follow(page);
    context.on('request', (request) => {
      const frame = frameOf(request);
      if (frame && request.isNavigationRequest()) this.#navigations.set(frame, request);
      // No route sees the target of a redirect.
      if (!this.#held.isActive || request.redirectedFrom()) void this.#watch(request).catch(ignore);
    });
    // A route of the user may have sent it.
    context.on('response', (response) => void this.#watch(response.request()).catch(ignore));
    this.redirects = new Redirects(context, (hop, isNavigation) => this.#redirect(hop, isNavigation));
    const api = new ApiRequests(context, interceptor, opener);
    this.#held = new HeldRoutes(context, (url) => this.isRefresh(url), api, this.redirects);
  }

  /** Begins to intercept, once a pattern is known or expected. A route turns the browser's cache off. */
  async intercept(): Promise<void> {
    const added = this.#interceptor.patterns().filter((pattern) => !this.#guarded.has(pattern));
    for (const pattern of added) this.#guarded.add(pattern);
    if (added.length > 0 || !this.#held.isActive) this.#isExpecting = this.#interceptor.expectsPattern();
    if (!this.#held.isActive && (added.length > 0 || this.#isExpecting)) {
      const isHeld = (url: URL) => this.#isExpecting || this.#pause !== undefined || this.isRefresh(url.href);
      const handler = (route: Route) => this.#route(route).catch(() => route.abort().catch(ignore));
      await this.#held.activate(isHeld, handler);
    }
    if (added.length === 0) return;
    if (this.#isChromium) this.redirects.hold([...this.#guarded]);
    const script = guardScript(added, { pads: this.#isChromium });
    await bounded(this.#context.addInitScript(script));
    // A frame may be waiting for the request that has led here.
    for (const frame of this.#context.pages().flatMap((page) => page.frames())) frame.evaluate(script).catch(ignore);
    for (const worker of this.#context.pages().flatMap((page) => page.workers())) this.#guardWorker(worker, added);
  }

  /**
   * Unloads tabs, runs a task, and loads them again. A page can write its old tokens while it unloads, so that comes
   * first. Requests wait meanwhile: they would find half a login.
   */
  async reload(pages: Page[], task: () => Promise<void>): Promise<void> {
    const tabs = new Map<Page, string>();
    const leave = (page: Page) => {
      tabs.set(page, this.nextUrl(page) ?? page.url());
      return unload(page);
    };
    let late: Promise<void>[] = [];
    const leaveLate = () => (late = this.#context.pages().filter((page) => this.nextUrl(page)).map(leave));
    const stall = setTimeout(leaveLate, STALL_MS);
    let resume: () => void = ignore;
    this.#pause = new Promise((resolve) => (resume = resolve));
    this.reloads++;
    try {
      await Promise.all(pages.map(leave));
      await task();
    } finally {
      clearTimeout(stall);
      await Promise.all(late);
      this.#pause = undefined;
      resume();
    }
    for (const [page, url] of tabs) this.#load(page, url);
  }

  /** The work may have sent the tab elsewhere. The load is not awaited, because it may need a refresh. */
  #load(page: Page, url: string): void {
    if (this.nextUrl(page) === undefined) void page.goto(url, { waitUntil: 'commit' }).catch(ignore);
  }

  async #park(page: Page | undefined): Promise<() => void> {
    if (!page) return ignore;
    const url = this.nextUrl(page) ?? page.url();
    await unload(page);
    return () => isUnloaded(page) && this.#load(page, url);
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
    if (!this.isRefresh(request.url())) await this.#learn(request);
    this.#notice(request);
    if (this.#interceptor.patterns().length > 0) await this.intercept();
  }

  #notice(request: Request): void {
    if (!this.isRefresh(request.url()) || this.#seen.has(request) || this.#held.mocked.has(request)) return;
    this.#seen.add(request);
    const sent = unshared(request);
    if (!this.redirects.claim(sent, frameOf(request)?.page())) void this.#interceptor.contain(sent);
  }

  /** Where a tab is navigating. */
  nextUrl(page: Page): string | undefined {
    const request = this.#navigations.get(page.mainFrame());
    return request && !request.failure() ? request.url() : undefined;
  }

  isRefresh(url: string): boolean {
    return [...this.#guarded, ...this.#interceptor.patterns()].some((pattern) => matches(pattern, url));
  }

  #follow(page: Page): void {
    for (const frame of page.frames()) this.#documentOf(frame);
    page.on('worker', (worker) => this.#guardWorker(worker, [...this.#guarded]));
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

  /** A worker has no script that runs before its own, so its first request may lack the guard. */
  #guardWorker(worker: Worker, patterns: string[]): void {
    if (patterns.length > 0 && this.#isChromium) worker.evaluate(guardScript(patterns, { pads: true })).catch(ignore);
  }

  async #redirect(hop: Hop, isNavigation: boolean): Promise<void> {
    const { page, content } = hop;
    // A beacon has outlived its document, and the last save may be over.
    if (!isNavigation && isUnloaded(page)) return hop.abort();
    const frame = page.mainFrame();
    const [loaded, previous] = [this.#documentOf(frame), this.#navigations.get(frame)];
    // A navigation has the context's cookies, and nothing of its tab's document.
    const document = isNavigation ? this.#interceptor.generations() : loaded;
    if (isNavigation) hop.retryUrl = previous?.method() === content.method ? previous.url() : content.url;
    else if (page.url().startsWith('http')) hop.pageHost = hostOf(page.url());
    const isAlive = () => !page.isClosed() && this.#documents.get(frame) === loaded;
    await this.#interceptor.handle({
      ...content,
      redirect: hop,
      pageHost: hop.pageHost,
      generations: new Map(document),
      isAlive,
      accepts: (answer) => hop.accepts(answer),
      advance: (site, generation) => document.set(site, generation),
      answer: (answer, isOwnSite) => hop.answer(answer, isOwnSite),
      pass: () => hop.pass(),
      abort: () => hop.abort(),
      reload: () => (isNavigation ? hop.retry() : this.reload([page], () => Promise.resolve())),
      unload: () => this.#park(page),
    });
    if (isNavigation) return hop.retry();
    // An error could make the page log out.
    if (!hop.hasEnded && isAlive()) await unload(page);
    await hop.abort();
  }

  async #route(route: Route): Promise<void> {
    const request = route.request();
    // The document may change during any wait.
    const held = this.#hold(route);
    if (!this.isRefresh(request.url())) {
      await this.#learn(request);
      await this.intercept();
    }
    if (!this.isRefresh(request.url())) {
      await this.#pause;
      return route.fallback();
    }
    this.#seen.add(request);
    this.#held.add(route);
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
    const sender = new Sender(route, this.#context, this.#opener);
    const isLoaded = () =>
      !frame || (!frame.isDetached() && !frame.page().isClosed() && this.#documents.get(frame) === document);
    return {
      url: request.url(),
      method: request.method(),
      headers,
      body: request.postData() ?? '',
      pageHost,
      generations,
      isUnguarded: this.isRefresh(request.url()) && !(PADDING_HEADER in request.headers()),
      isAlive: () => isLoaded() && !request.failure(),
      accepts: () => true,
      advance: (site, generation) => document.set(site, generation),
      send: () => sender.send(headers),
      whyNotSent: () => sender.cause,
      answer: (answer, isOwnSite) => sender.answer(answer, isOwnSite ? headers.origin : undefined),
      pass: async () => {
        const pause = this.#pause;
        await pause;
        // The response to the cookies from before a restore could end the restored login.
        await (pause && !isLoaded() ? bounded(route.abort()).catch(ignore) : sender.pass(headers));
      },
      abort: () => bounded(route.abort()).catch(ignore),
      reload: () => this.reload(frame ? [frame.page()] : [], () => Promise.resolve()),
      unload: () => this.#park(frame?.page()),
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
