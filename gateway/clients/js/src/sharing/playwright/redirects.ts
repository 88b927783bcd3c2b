// Holds a redirect to the refresh URL before it leaves. Playwright continues redirects without asking a route, but a
// CDP session of our own sees them first. It misses frames of other sites, and a popup's first moments.
//
// Chromium sends all waiting requests when its agent dies. So a second session pads each before it begins to wait.

import type { BrowserContext, CDPSession, Page } from 'playwright-core';
import { type SiteAnswer, headersFor } from '../answers.js';
import type { Sent, UnsharedRequest } from '../driver.js';
import { endpointOf, matches, wildcardOf } from '../patterns.js';
import { EMPTY_STATE } from '../states.js';
import { type SiteRequest, Step, replacedTokens } from '../tokens.js';
import { ClosedTabs } from './closed-tabs.js';
import { LATE_PADDING, PADDING_HEADER, entriesOf, unpadded } from './guard.js';
import { bounded, ignore } from './routes.js';

/** A redirect from another origin needs the headers of CORS, too. */
const RETRY_HEADER = /^(set-cookie|access-control-allow-.*)$/;
/** After a preflight, a redirect looks like a new request, but has a known id. So the holder sees all of these. */
const PREFLIGHTED = (['XHR', 'Fetch', 'Ping'] as const).map((resourceType) => ({ resourceType }));
/** How many of a tab's last request ids are known. */
const MAX_KNOWN_IDS = 10_000;

interface Paused {
  requestId: string;
  request: { url: string; method: string; headers: Record<string, string>; postData?: string };
}

/** The target of a redirect, while it waits. */
export class Hop implements UnsharedRequest {
  readonly content: SiteRequest;
  pageHost = '';
  redirectedFrom?: string;
  /** For a tab's navigation: where it can begin again, with newer cookies. */
  retryUrl?: string;
  hasEnded = false;
  /** Set while the hop waits for Playwright's request, which comes after it has left. */
  onSent?: (request: UnsharedRequest) => void;
  readonly #session: CDPSession;
  readonly #id: { requestId: string };
  readonly #unpadded: { headers: SiteAnswer['headers'] };
  #outcome?: Promise<Sent>;

  constructor(readonly page: Page, session: CDPSession, { requestId, request }: Paused) {
    const meant = unpadded(request.headers);
    const headers = Object.entries(meant).map(([name, value]) => [name.toLowerCase(), value] as const);
    const { url, method, postData: body = '' } = request;
    this.content = { url, method, body, headers: Object.fromEntries(headers) };
    this.#session = session;
    this.#id = { requestId };
    this.#unpadded = { headers: entriesOf(meant) };
  }

  outcome(): Promise<Sent> {
    return (this.#outcome ??= this.#send().catch((): Sent => 'unknown'));
  }

  async pass(): Promise<void> {
    await this.#end('Fetch.continueRequest', this.#unpadded);
  }

  async abort(): Promise<void> {
    await this.#end('Fetch.failRequest', { errorReason: 'Aborted' });
  }

  accepts(answer: SiteAnswer): boolean {
    if (this.retryUrl || this.#isRefreshOfPage(answer)) return true;
    return new Step(this.content, answer, EMPTY_STATE).isInCookies;
  }

  /** Only the page's own refresh gets the body. Any other request would take it for its result, so it gets cookies. */
  async answer(answer: SiteAnswer, isOwnSite: boolean): Promise<void> {
    const headers = Object.entries(headersFor(answer, isOwnSite ? this.content.headers.origin : undefined))
      .flatMap(([name, lines]) => lines.split('\n').map((value) => ({ name, value })));
    if (this.retryUrl || !this.#isRefreshOfPage(answer)) {
      return this.retry(headers.filter(({ name }) => RETRY_HEADER.test(name)));
    }
    const details = { responseCode: answer.status, responseHeaders: headers, body: answer.body };
    await this.#end('Fetch.fulfillRequest', details);
  }

  /** Without `retryUrl`, the hop comes again with the newer cookies, and the site answers it. */
  async retry(headers: SiteAnswer['headers'] = []): Promise<void> {
    const responseHeaders = [...headers, { name: 'location', value: this.retryUrl ?? this.content.url }];
    await this.#end('Fetch.fulfillRequest', { responseCode: 307, responseHeaders, body: '' });
  }

  /** Whether the body has the token. Any request may have it in a header, and the site may put it into the URL. */
  #isRefreshOfPage(answer: SiteAnswer): boolean {
    const { url, headers: { cookie = '' } } = this.content;
    const request = { ...this.content, url: endpointOf(url), headers: { cookie } };
    return replacedTokens(request, answer, EMPTY_STATE).length > 0;
  }

  async #send(): Promise<Sent> {
    const sending = new Promise<UnsharedRequest>((resolve) => (this.onSent = resolve));
    // Chromium forgets the request of a document that is gone.
    if (/Invalid InterceptionId/.test(await this.#end('Fetch.continueRequest', this.#unpadded))) return 'not_sent';
    const request = await bounded(sending);
    this.redirectedFrom = request.redirectedFrom;
    return request.outcome();
  }

  /** Returns the browser's error, or an empty string. */
  async #end(method: `Fetch.${'continue' | 'fail' | 'fulfill'}Request`, details = {}): Promise<string> {
    if (this.hasEnded) return '';
    this.hasEnded = true;
    return bounded(this.#session.send(method, { ...this.#id, ...details })).then(() => '', String);
  }
}

type Handler = (hop: Hop, isNavigation: boolean) => Promise<void>;

export class Redirects {
  readonly #context: BrowserContext;
  readonly #handle: Handler;
  readonly #sessions = new WeakMap<Page, Promise<CDPSession[]>>();
  readonly #closedTabs: ClosedTabs;
  #watching?: Promise<void>;
  readonly #hops = new Set<Hop>();
  #patterns: string[] = [];

  constructor(context: BrowserContext, handle: Handler) {
    this.#context = context;
    this.#handle = handle;
    this.#closedTabs = new ClosedTabs(context, (url) => this.#isRefresh(url));
    const enabling = new WeakMap<Page, Promise<void>>();
    context.on('page', (page) => void enabling.set(page, this.#enable(page)));
    const newPage = context.newPage.bind(context);
    context.newPage = async (...given) => {
      const page = await newPage(...given);
      await enabling.get(page);
      return page;
    };
  }

  hold(patterns: string[]): void {
    this.#patterns = patterns;
    this.#watching = bounded(this.#closedTabs.watch(patterns)).catch(ignore);
    // A tab may be waiting for the request that has led here.
    for (const page of this.#context.pages()) void this.#enable(page);
  }

  /** Ends the hops of a tab that is about to close. Chromium would send those with `keepalive`. */
  async abort(page: Page): Promise<void> {
    await Promise.all([...this.#hops].filter((hop) => hop.page === page).map((hop) => hop.abort()));
  }

  /** Gives a request to the hop that has let it leave. Returns whether there is one. */
  claim(request: UnsharedRequest, page: Page | undefined): boolean {
    const hop = [...this.#hops].find((it) => it.onSent && it.page === page && it.content.url === request.content.url);
    if (!hop?.onSent) return false;
    hop.onSent(request);
    hop.onSent = undefined;
    return true;
  }

  async #enable(page: Page): Promise<void> {
    if (this.#patterns.length === 0) return;
    const attaching = this.#sessions.get(page) ?? this.#attach(page);
    this.#sessions.set(page, attaching);
    const patterns = this.#patterns.map((pattern) => ({ urlPattern: wildcardOf(pattern) }));
    const enable = ([holder, padder]: CDPSession[]) => Promise.all([
      holder?.send('Fetch.enable', { patterns: [...patterns, ...PREFLIGHTED] }),
      padder?.send('Fetch.enable', { patterns }),
    ]);
    const enabling = Promise.all([attaching, this.#watching]).then(([sessions]) => enable(sessions));
    await bounded(enabling).catch(ignore);
  }

  #isRefresh(url: string): boolean {
    return this.#patterns.some((pattern) => matches(pattern, url));
  }

  /** A later session sees a request first. */
  async #attach(page: Page): Promise<CDPSession[]> {
    return [await this.#attachHolder(page), await this.#attachPadder(page)];
  }

  async #attachHolder(page: Page): Promise<CDPSession> {
    const session = await this.#context.newCDPSession(page);
    const { targetId } = (await session.send('Target.getTargetInfo')).targetInfo;
    this.#closedTabs.follow(session, targetId);
    const known = new Set<string | undefined>();
    session.on('Fetch.requestPaused', (paused) => {
      const isRedirect = paused.redirectedRequestId !== undefined || known.has(paused.networkId);
      if (paused.networkId) known.add(paused.networkId);
      if (known.size > MAX_KNOWN_IDS) known.delete(known.values().next().value);
      if (!isRedirect || !this.#isRefresh(paused.request.url)) {
        return void session.send('Fetch.continueRequest', { requestId: paused.requestId }).catch(ignore);
      }
      const hop = new Hop(page, session, paused);
      this.#hops.add(hop);
      const isNavigation = paused.resourceType === 'Document' && paused.frameId === targetId;
      void this.#handle(hop, isNavigation).catch(() => hop.abort()).finally(() => this.#hops.delete(hop));
    });
    return session;
  }

  /** A hop or the package's route removes the padding. */
  async #attachPadder(page: Page): Promise<CDPSession> {
    const session = await this.#context.newCDPSession(page);
    session.on('Fetch.requestPaused', ({ requestId, request }) => {
      const pads = request.method !== 'OPTIONS' && !(PADDING_HEADER in request.headers) && this.#isRefresh(request.url);
      const headers = pads ? [...entriesOf(request.headers), LATE_PADDING] : undefined;
      session.send('Fetch.continueRequest', { requestId, headers }).catch(ignore);
    });
    return session;
  }
}
