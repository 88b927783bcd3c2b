// The engine's `Driver` for a Playwright browser: one context for the work, and a clean one for each login.

import type { Browser, BrowserContext, BrowserContextOptions, Page, Request } from 'playwright-core';
import { readStorage, step } from '../../browser.js';
import { invalid } from '../../errors.js';
import { differences, identityOf, readIdentity } from '../../identity.js';
import { lostOnCapture } from '../../losses.js';
import { rewrite } from '../../restore.js';
import { folded, mirror } from '../../session-storage.js';
import { bounded, ignore, isOwnTab, unload } from '../../tabs.js';
import type { Identity, StorageState } from '../../types.js';
import type { Agent } from '../agent.js';
import type { Cdp, Driver, Engine, SiteChoice } from '../driver.js';
import { hostOf, isEmpty, within } from '../states.js';
import type { UseOptions } from '../types.js';
import { QUIET_MS, frontPageOf, logIn, passes, visit, visitsOf } from './callbacks.js';
import { passCalls } from './calls.js';
import { Traffic, frameOf } from './traffic.js';

/** How often `check` begins again because a restore has replaced its page. */
const MAX_CHECKS = 10;

/** A browser whose context for the work is made and closed by a test runner, or by the program. */
export class Lent {
  /** Set by `use`, for an owner that keeps the context for a long time. */
  agent?: Pick<Agent, 'checkpoint' | 'takeNewLogins'>;

  constructor(readonly browser: Browser, readonly context: BrowserContext) {}

  newContext(options?: BrowserContextOptions): Promise<BrowserContext> {
    return this.browser.newContext(options);
  }
}

interface Opened {
  context: BrowserContext;
  engine: Engine;
  traffic: Traffic;
  close: BrowserContext['close'];
}

export class PlaywrightDriver implements Driver {
  readonly #browser: Browser | Lent;
  readonly #options: UseOptions<Page, BrowserContextOptions>;
  readonly #timeoutMs: number;
  /** How often tabs were loaded again. */
  #restores = 0;
  #isWriting = false;
  readonly closed?: Promise<unknown>;
  #opened?: Opened;
  /** The identity of the stored login. */
  #identity?: Identity;
  /** Whether the work has begun without a login. If it logs in, the context's identity is saved. */
  #isFirst = false;
  /** That of the last navigation. A context does not tell its options. */
  #userAgent?: string;
  /** The front page of the site at which `login` has ended. */
  #loginPage?: string;

  constructor(browser: Browser | Lent, options: UseOptions<Page, BrowserContextOptions>, timeoutMs: number) {
    const url = options.url ?? options.sites?.slice(0, 1).find((site) => /^https?:\/\//.test(site));
    this.#browser = browser;
    this.#options = { ...options, url: url ?? options.context?.baseURL };
    this.#timeoutMs = timeoutMs;
    if (browser instanceof Lent) this.closed = new Promise((resolve) => browser.context.once('close', resolve));
  }

  get context(): BrowserContext {
    return this.#open.context;
  }

  get browser(): Browser {
    return this.#browser instanceof Lent ? this.#browser.browser : this.#browser;
  }

  get browserType(): string {
    return this.browser.browserType().name();
  }

  get #open(): Opened {
    if (!this.#opened) throw new Error('The context is used before it is open.');
    return this.#opened;
  }

  connect(): Promise<Cdp> {
    return bounded(this.browser.newBrowserCDPSession());
  }

  async connectToTab(): Promise<Cdp | undefined> {
    const { _connection: connection } = this.browser as { _connection?: { isRemote?: () => boolean } };
    if (!connection?.isRemote?.()) return undefined;
    const context = await bounded(this.browser.newContext());
    const session: Cdp = await bounded(context.newPage().then((tab) => context.newCDPSession(tab)));
    return Object.assign(session, { detach: () => context.close() });
  }

  async open(state: StorageState, engine: Engine): Promise<void> {
    const lent = this.#browser instanceof Lent ? this.#browser.context : undefined;
    [this.#identity, this.#isFirst] = [identityOf(state), isEmpty(state)];
    if (lent && this.#opened) return this.restore(state);
    await this.close();
    // `rewrite` reads databases back, since Playwright can lose their records.
    const isPlain = !lent && !state.origins.some(({ indexedDB }) => indexedDB?.length);
    const context = lent ?? (await this.#newContext(isPlain ? folded(state) : undefined));
    const close = context.close.bind(context);
    this.#opened = { context, engine, traffic: new Traffic(context), close };
    // Work that closes its context would cut off a running refresh, and leave nothing to save.
    context.close = () => Promise.resolve();
    if (!isPlain) await rewrite(context, state, () => true, this.#timeoutMs);
    await bounded(mirror(context, { everywhere: true }));
    context.on('request', (request) => this.#noteUserAgent(request));
    context.on('requestfailed', (it) => engine.cancelled(it.url(), it.postDataBuffer()?.toString('latin1') ?? ''));
    this.#passCookieChanges(context, engine);
    context.on('page', (page) => this.#delayClose(page));
    for (const page of context.pages()) this.#delayClose(page);
    passCalls(context, engine, this.#options.context?.baseURL);
  }

  mark(name: string): Promise<void> {
    const cookie = { name, value: '1', domain: 'psp-edge.invalid', path: '/' };
    return this.#write(() => bounded(this.context.addCookies([cookie])));
  }

  async read(): Promise<StorageState> {
    const { state, warnings } = await readStorage({ context: this.context }, [], this.#timeoutMs);
    const sent = this.#options.context?.userAgent ? undefined : this.#userAgent;
    warnings.push(...lostOnCapture(JSON.stringify(state)), ...this.#mismatch(sent));
    for (const warning of warnings) this.#open.engine.warn(warning);
    if (!this.#isFirst || isEmpty(state)) return state;
    return { ...state, browserContext: (this.#identity ??= await readIdentity(this.context, this.#timeoutMs)) };
  }

  /** A page can write its old tokens while it unloads, so that comes first. */
  async restore(state: StorageState, only?: SiteChoice): Promise<void> {
    const { context, traffic } = this.#open;
    const has = only ? within(only.sites, only.known) : () => true;
    const nextUrl = (page: Page) =>
      traffic.running.findLast((it) => it.isNavigationRequest() && frameOf(it) === page.mainFrame())?.url();
    const tabs = context.pages()
      .map((page) => ({ page, url: nextUrl(page) ?? page.url() }))
      .filter(({ page, url }) => [url, ...page.frames().map((frame) => frame.url())].some((it) => has(hostOf(it))));
    this.#identity = identityOf(state);
    this.#restores++;
    await Promise.all(tabs.map(({ page }) => unload(page)));
    await this.#write(() => rewrite(context, state, has, this.#timeoutMs));
    // The work may have sent a tab elsewhere. The load is not awaited, because its request waits for this restore.
    for (const { page, url } of tabs) if (!nextUrl(page)) page.goto(url, { waitUntil: 'commit' }).catch(ignore);
  }

  async check(guess: string | undefined): Promise<{ isLoggedIn: boolean; host?: string; url: string }> {
    const { context, engine } = this.#open;
    for (let attempt = 1; ; attempt++) {
      const restores = this.#restores;
      const page = await step('open a page', this.#timeoutMs, context.newPage());
      const visited = visitsOf(page);
      const [outcome] = await Promise.allSettled([this.#checkPage(page, guess ?? this.#loginPage)]);
      const url = page.url();
      await engine.settled();
      await step('close a page', this.#timeoutMs, page.close()).catch(ignore);
      const isLoggedIn = outcome.status === 'fulfilled' && outcome.value;
      if (!isLoggedIn && this.#restores !== restores && attempt < MAX_CHECKS) continue;
      if (outcome.status === 'rejected') throw outcome.reason;
      if (!isLoggedIn) for (const warning of this.#mismatch(this.#userAgent)) engine.warn(warning);
      return { isLoggedIn, host: visited[0], url };
    }
  }

  async logIn(guess: string | undefined, stored: StorageState): ReturnType<Driver['logIn']> {
    this.#identity = identityOf(stored);
    const context = await this.#newContext(undefined);
    try {
      await bounded(mirror(context, { everywhere: true }));
      const login = await logIn(context, this.#options, { guess, timeoutMs: this.#timeoutMs });
      this.#loginPage = 'lastUrl' in login ? frontPageOf(login.lastUrl) : undefined;
      return login;
    } finally {
      await step('close a context', this.#timeoutMs, context.close()).catch(ignore);
    }
  }

  async unload(): Promise<void> {
    await this.#open.traffic.rest(0);
    await Promise.all(this.context.pages().map(unload));
  }

  async close(): Promise<void> {
    const closing = this.#opened?.close({ reason: 'The shared login has ended: see the result of psp.use.' });
    if (closing) await step('close a context', this.#timeoutMs, closing).catch(ignore);
  }

  /** Closes the context, or gives it back to the test runner. */
  async dispose(): Promise<void> {
    if (this.#opened) this.context.close = this.#opened.close;
    if (!(this.#browser instanceof Lent)) await this.close();
  }

  #passCookieChanges(context: BrowserContext, engine: Engine): void {
    const [add, clear] = [context.addCookies.bind(context), context.clearCookies.bind(context)];
    const pass = (change: () => Promise<void>) => (this.#isWriting ? change() : engine.changeCookies(change));
    context.addCookies = (cookies) => pass(() => add(cookies));
    context.clearCookies = (filter) => pass(() => clear(filter));
  }

  /** Runs a task of the driver's own that sets cookies. */
  async #write(task: () => Promise<void>): Promise<void> {
    this.#isWriting = true;
    await task().finally(() => (this.#isWriting = false));
  }

  #delayClose(page: Page): void {
    const close = page.close.bind(page);
    page.close = async (options) => {
      // A tab of the package's own is closed inside a turn, which must not wait for itself.
      if (!isOwnTab(page)) await this.#open.engine.settled();
      await close(options);
    };
  }

  #noteUserAgent(request: Request): void {
    if (request.isNavigationRequest()) this.#userAgent = request.headers()['user-agent'] ?? this.#userAgent;
  }

  #mismatch(userAgent: string | undefined): string[] {
    const other = differences(this.#identity ?? {}, { userAgent });
    const advice = 'If the site compares that, start again without a user agent of your own.';
    return other ? [`The login was saved with ${other}, unlike this context. ${advice}`] : [];
  }

  async #checkPage(page: Page, guess: string | undefined): Promise<boolean> {
    const { url, check = () => true, exclusive } = this.#options;
    const traffic = new Traffic(page);
    const rest = async (quietMs: number) => {
      await this.#open.engine.settled();
      await traffic.rest(quietMs);
    };
    await visit(page, url, guess);
    const isLoggedIn = await passes(page, check, rest);
    if (!isLoggedIn && !page.url().startsWith('http')) {
      throw invalid('`check` returned false without a page of the site: pass `url`, and check that the site is up.');
    }
    // The answer to any request may rotate an exclusive agent's cookie.
    if (exclusive) await rest(QUIET_MS);
    return isLoggedIn;
  }

  /** An undefined `storageState` is named, so that Playwright Test does not put its own in. */
  #newContext(storageState: StorageState | undefined): Promise<BrowserContext> {
    const own = Object.entries(this.#options.context ?? {}).filter(([, value]) => value !== undefined);
    const options = { serviceWorkers: 'block' as const, ...this.#identity, ...Object.fromEntries(own) };
    const opening = this.#browser.newContext({ ...options, storageState });
    return step('open a context', this.#timeoutMs, opening);
  }
}
