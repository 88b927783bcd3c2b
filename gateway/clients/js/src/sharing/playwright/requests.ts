// Holds a context's refresh requests for the protocol, and knows which document has made each.

import type { BrowserContext, Frame, Page, Request, Route } from 'playwright-core';
import { invalid } from '../../errors.js';
import { type SiteAnswer, headersFor } from '../answers.js';
import type { Generations, HeldRequest, Interceptor } from '../driver.js';
import { endpointOf, matches } from '../patterns.js';
import { hostOf } from '../states.js';
import { HeldRoutes, ignore, unload } from './routes.js';
import { frameOf } from './traffic.js';

const SEND_TIMEOUT_MS = 30_000;
/** Failures before a connection existed: the site has seen nothing of the request. */
const NOT_SENT = /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|connect E[A-Z]+|certificate|before secure TLS connection/;

async function send(route: Route, headers: Record<string, string>): Promise<SiteAnswer | 'not_sent' | 'unknown'> {
  try {
    // A kept connection can break just as it is used again, and then the token's fate is unknown.
    const own = { ...headers, connection: 'close', 'accept-encoding': 'gzip, deflate, br' };
    const response = await route.fetch({ headers: own, maxRedirects: 0, maxRetries: 0, timeout: SEND_TIMEOUT_MS });
    const body = (await response.body()).toString('base64');
    await response.dispose().catch(ignore);
    return { url: route.request().url(), status: response.status(), headers: response.headersArray(), body };
  } catch (failure) {
    // The error goes no further: its call log has the request's cookies.
    return NOT_SENT.test(String(failure).split('\n')[0] ?? '') ? 'not_sent' : 'unknown';
  }
}

export class Requests {
  /** How often tabs were loaded again. */
  reloads = 0;
  readonly #context: BrowserContext;
  readonly #interceptor: Interceptor;
  /** The generations of each frame's document. A new document has a new map. */
  readonly #documents = new WeakMap<Frame, Generations>();
  /** The request for each frame's next document. `framenavigated` alone may be a change of the history. */
  readonly #navigations = new WeakMap<Frame, Request>();
  readonly #seen = new WeakSet<Request>();
  /** Set while the storage is replaced. */
  #pause?: Promise<void>;
  #held?: HeldRoutes;

  constructor(context: BrowserContext, interceptor: Interceptor) {
    this.#context = context;
    this.#interceptor = interceptor;
    context.on('page', (page) => this.#follow(page));
    for (const page of context.pages()) this.#follow(page);
    context.on('request', (request) => {
      const frame = frameOf(request);
      if (frame && request.isNavigationRequest()) this.#navigations.set(frame, request);
    });
    context.on('response', (response) => {
      if (!this.#isRefresh(response.url()) || this.#seen.has(response.request())) return;
      interceptor.warn(`A request to ${endpointOf(response.url())} was not shared, and may have spent the token. ` +
        'Unless a route of yours has answered it, a redirect has led there: use `exclusive`.');
    });
    this.#guardApiRequests();
  }

  /** Begins to intercept, once there is a pattern. A route turns the browser's cache off. */
  async intercept(): Promise<void> {
    if (this.#held || this.#interceptor.patterns().length === 0) return;
    const isHeld = (url: URL) => this.#pause !== undefined || this.#isRefresh(url.href);
    await this.#context.route(isHeld, (route) => this.#route(route).catch(() => route.abort().catch(ignore)));
    this.#held = new HeldRoutes(this.#context, (url) => this.#isRefresh(url));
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

  #nextUrl(page: Page): string | undefined {
    const request = this.#navigations.get(page.mainFrame());
    return request && !request.failure() ? request.url() : undefined;
  }

  #isRefresh(url: string): boolean {
    return this.#interceptor.patterns().some((pattern) => matches(pattern, url));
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
      throw invalid(`context.request would spend the refresh token of all agents at ${endpointOf(url)}. ` +
        'Send this request from a page, as with page.evaluate(() => fetch(...)), or use psp.refresh.');
    };
  }

  async #route(route: Route): Promise<void> {
    const request = route.request();
    if (!this.#isRefresh(request.url())) {
      await this.#pause;
      return route.fallback();
    }
    this.#seen.add(request);
    this.#held?.add(route);
    await this.#interceptor.handle(await this.#hold(route));
  }

  async #hold(route: Route): Promise<HeldRequest> {
    const request = route.request();
    const frame = frameOf(request);
    const document = frame ? this.#documentOf(frame) : this.#interceptor.generations();
    const generations = new Map(document);
    const pageHost = frame?.url().startsWith('http') ? hostOf(frame.url()) : '';
    const headers = await this.#headersOf(request);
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
      answer: (answer, isOwnSite) => route.fulfill({
        status: answer.status,
        headers: headersFor(answer, isOwnSite ? headers.origin : undefined),
        body: Buffer.from(answer.body, 'base64'),
      }).catch(ignore),
      pass: () => route.fallback().catch(ignore),
      abort: () => route.abort().catch(ignore),
      reload: () => this.reload(frame ? [frame.page()] : [], () => Promise.resolve()),
    };
  }

  /**
   * The headers with the cookies of this moment. Without a Cookie header, `route.fetch` would add those of the moment
   * in which it sends, whatever SameSite says. Only Chromium shows which cookies it would have sent.
   */
  async #headersOf(request: Request): Promise<Record<string, string>> {
    if (this.#context.browser()?.browserType().name() === 'chromium') {
      return { cookie: '', ...(await request.allHeaders()) };
    }
    const cookies = await this.#context.cookies(request.url());
    return { cookie: cookies.map(({ name, value }) => `${name}=${value}`).join('; '), ...request.headers() };
  }
}
