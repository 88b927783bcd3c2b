// The protocol's `Driver` for a Playwright browser: one context for the work, and a clean one for each login.

import type { Browser, BrowserContext, BrowserContextOptions, Page, Request } from 'playwright-core';
import { readStorage, step } from '../../browser.js';
import { invalid } from '../../errors.js';
import { differences, identityOf, readIdentity } from '../../identity.js';
import { lostOnCapture } from '../../losses.js';
import { replaceCookies, rewrite } from '../../restore.js';
import { folded, mirror } from '../../session-storage.js';
import type { Identity, StorageState } from '../../types.js';
import type { Agent } from '../agent.js';
import type { Driver, Interceptor } from '../driver.js';
import { type HostFilter, hostOf, isEmpty, isSame, partOf, splice } from '../states.js';
import type { UseOptions } from '../types.js';
import { QUIET_MS, frontPageOf, logIn, passes, visit, visitsOf } from './callbacks.js';
import { Icons } from './icons.js';
import { Requests } from './requests.js';
import { bounded, ignore, unload } from './routes.js';
import { Traffic } from './traffic.js';

/** How often `check` begins again because a restore has replaced its page. */
const MAX_CHECKS = 10;
/** What `serviceWorkers: 'block'` does, for a context that exists already. */
const BLOCK_WORKERS = 'if (self.ServiceWorkerContainer) ServiceWorkerContainer.prototype.register = async () => {};';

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
  interceptor: Interceptor;
  requests: Requests;
  traffic: Traffic;
  close: BrowserContext['close'];
}

export class PlaywrightDriver implements Driver {
  readonly #browser: Browser | Lent;
  readonly #options: UseOptions<Page, BrowserContextOptions>;
  readonly #timeoutMs: number;
  readonly #icons: Icons;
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
    this.#icons = new Icons(browser instanceof Lent ? browser.browser : browser, timeoutMs);
  }

  get context(): BrowserContext {
    return this.#open.context;
  }

  get browserType(): string {
    return (this.#browser instanceof Lent ? this.#browser.browser : this.#browser).browserType().name();
  }

  get #open(): Opened {
    if (!this.#opened) throw new Error('The context is used before it is open.');
    return this.#opened;
  }

  async open(state: StorageState, interceptor: Interceptor): Promise<void> {
    await this.#blockIcons(interceptor.patterns());
    const lent = this.#browser instanceof Lent ? this.#browser.context : undefined;
    [this.#identity, this.#isFirst] = [identityOf(state), isEmpty(state)];
    if (lent && this.#opened) return this.restore(state, () => true, ignore);
    await this.close();
    // `rewrite` reads databases back, since Playwright can lose their records.
    const isPlain = !lent && !state.origins.some(({ indexedDB }) => indexedDB?.length);
    const context = lent ?? (await this.#newContext(isPlain ? folded(state) : undefined));
    const requests = new Requests(context, interceptor, (changes) => this.#newContext(undefined, changes));
    const close = context.close.bind(context);
    this.#opened = { context, interceptor, requests, traffic: new Traffic(context), close };
    // Work that closes its context would cut off a running refresh, and leave nothing to save.
    context.close = () => Promise.resolve();
    if (lent) await bounded(lent.addInitScript(BLOCK_WORKERS));
    if (!isPlain) await rewrite(context, state, () => true, this.#timeoutMs);
    await bounded(mirror(context, { everywhere: true }));
    context.on('request', (request) => this.#noteUserAgent(request));
    await requests.intercept();
  }

  async read(): Promise<StorageState> {
    await this.#blockIcons(this.#open.interceptor.patterns());
    const { state, warnings } = await readStorage({ context: this.context }, [], this.#timeoutMs);
    const sent = this.#options.context?.userAgent ? undefined : this.#userAgent;
    warnings.push(...lostOnCapture(JSON.stringify(state)), ...this.#mismatch(sent));
    for (const warning of warnings) this.#open.interceptor.warn(warning);
    if (!this.#isFirst || isEmpty(state)) return state;
    return { ...state, browserContext: (this.#identity ??= await readIdentity(this.context, this.#timeoutMs)) };
  }

  async restore(state: StorageState, has: HostFilter, restored: () => void): Promise<void> {
    const { context, requests } = this.#open;
    const change = (present: StorageState) => splice(present, state, has);
    const keepsStorage = (present: StorageState) => isSame(present, { ...present, origins: change(present).origins });
    this.#identity = identityOf(state);
    // A navigation that is redirected to the refresh URL can go on with new cookies.
    const sparesNavigations = context.pages().some((page) => requests.nextUrl(page)) && keepsStorage(await this.read());
    const pages = context.pages().filter((page) => {
      const next = requests.nextUrl(page);
      const urls = [...page.frames().map((frame) => frame.url()), ...(next ? [next] : [])];
      return !(next && sparesNavigations && !requests.isRefresh(next)) && urls.some((url) => has(hostOf(url)));
    });
    await requests.intercept();
    await requests.reload(pages, async () => {
      if (sparesNavigations) await bounded(replaceCookies(context, partOf(state, has).cookies, has));
      else await rewrite(context, state, has, this.#timeoutMs);
      restored();
    });
  }

  paused(task: () => Promise<void>): Promise<void> {
    return this.#open.requests.reload([], task);
  }

  async check(guess: string | undefined): Promise<{ isLoggedIn: boolean; host?: string; url: string }> {
    const { context, interceptor, requests } = this.#open;
    for (let attempt = 1; ; attempt++) {
      const { reloads } = requests;
      const page = await step('open a page', this.#timeoutMs, context.newPage());
      const visited = visitsOf(page);
      const [outcome] = await Promise.allSettled([this.#checkPage(page, guess ?? this.#loginPage)]);
      const url = page.url();
      await interceptor.drain();
      await step('close a page', this.#timeoutMs, page.close()).catch(ignore);
      const isLoggedIn = outcome.status === 'fulfilled' && outcome.value;
      if (!isLoggedIn && requests.reloads !== reloads && attempt < MAX_CHECKS) continue;
      if (outcome.status === 'rejected') throw outcome.reason;
      if (!isLoggedIn) for (const warning of this.#mismatch(this.#userAgent)) interceptor.warn(warning);
      return { isLoggedIn, host: visited[0], url };
    }
  }

  async logIn(guess: string | undefined, patterns: string[], stored: StorageState): ReturnType<Driver['logIn']> {
    this.#identity = identityOf(stored);
    await this.#blockIcons(patterns);
    const context = await this.#newContext(undefined);
    try {
      await bounded(mirror(context, { everywhere: true }));
      const login = await logIn(context, this.#options, { guess, patterns, timeoutMs: this.#timeoutMs });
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

  /** Closes the context, or gives it back to the test runner. Its refresh requests stay blocked. */
  async dispose(): Promise<void> {
    if (this.#opened) this.context.close = this.#opened.close;
    if (!(this.#browser instanceof Lent)) await this.close();
    await this.#icons.close();
  }

  #noteUserAgent(request: Request): void {
    if (request.isNavigationRequest()) this.#userAgent = request.headers()['user-agent'] ?? this.#userAgent;
  }

  #mismatch(userAgent: string | undefined): string[] {
    const other = differences(this.#identity ?? {}, { userAgent });
    const advice = 'If the site compares that, start again without a user agent of your own.';
    return other ? [`The login was saved with ${other}, unlike this context. ${advice}`] : [];
  }

  async #blockIcons(patterns: string[]): Promise<void> {
    if (this.#options.exclusive || patterns.length > 0) await this.#icons.block();
  }

  async #checkPage(page: Page, guess: string | undefined): Promise<boolean> {
    const { url, check = () => true, exclusive } = this.#options;
    const traffic = new Traffic(page);
    const rest = async (quietMs: number) => {
      await this.#open.interceptor.drain();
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
  #newContext(storageState: StorageState | undefined, changes: BrowserContextOptions = {}): Promise<BrowserContext> {
    const own = Object.entries(this.#options.context ?? {}).filter(([, value]) => value !== undefined);
    const options = { ...this.#identity, ...Object.fromEntries(own), ...changes };
    const opening = this.#browser.newContext({ ...options, storageState, serviceWorkers: 'block' });
    return step('open a context', this.#timeoutMs, opening);
  }
}
