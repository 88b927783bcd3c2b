// The engine's `Adapter` for Playwright in JavaScript.

import type { Browser, BrowserContext, BrowserContextOptions, Page, Request } from 'playwright-core';
import { readStorage } from '../../browser.js';
import { invalid } from '../../errors.js';
import { readIdentity } from '../../identity.js';
import { rewrite } from '../../restore.js';
import { mirror } from '../../session-storage.js';
import { ask, bounded, evaluateAt, ignore, isOwnTab, originOf, step, unload } from '../../tabs.js';
import type { Identity, StorageState } from '../../types.js';
import type { Adapter, Cdp, Engine, SiteChoice } from '../adapter.js';
import type { Agent } from '../agent.js';
import type { NewSites } from '../options.js';
import { within } from '../states.js';
import type { UseOptions } from '../types.js';
import { Hooks } from './hooks.js';
import { passCalls, passRequests } from './requests.js';

const FRAME_MS = 1_000;

type Options = UseOptions<Page, BrowserContextOptions>;

/** A browser whose context for the work is made and closed by a test runner, or by the program. */
export class Lent {
  /** Set by `use`, for an owner that keeps the context for a long time. */
  agent?: Agent;
  /** A hosted browser starts whatever the login's health, and its tabs belong to independent agents. */
  isHosted = false;
  newSites?: NewSites;
  /** Whether only the program has the `context` object, so that no listener or script of a user meets a new tab. */
  isPrivate = false;

  constructor(
    readonly browser: Browser,
    readonly context: BrowserContext,
  ) {}

  newContext = (options?: BrowserContextOptions) => this.browser.newContext(options);
}

/** A context that the user has given. It stays open. */
export class Existing {
  constructor(
    readonly browser: Browser,
    readonly context: BrowserContext,
  ) {}
}

/** The values of an expression in the tabs' inner frames. */
export async function askFrames<T>(context: Pick<BrowserContext, 'pages'>, expression: string): Promise<T[]> {
  const frames = context
    .pages()
    .flatMap((page) => page.frames())
    .filter((frame) => frame.parentFrame() && originOf(frame.url()).length > 0);
  return (await Promise.all(frames.map((frame) => ask<T>(frame, expression, FRAME_MS)))).flatMap((it) => it ?? []);
}

export class PlaywrightAdapter implements Adapter {
  /** The user may give a wrapper that has only `newContext`. `guard` replaces it with the browser behind it. */
  browser: Browser;
  readonly lent?: BrowserContext;
  readonly closed?: Promise<unknown>;
  readonly evaluateAt?: Adapter['evaluateAt'];
  engine!: Engine;
  readonly hooks: Hooks;
  /** Gives the guarded context its own `close` back. */
  unguard: (only?: object) => void = ignore;
  /** What the user gave. It makes the contexts for the work and for `login`. */
  readonly #given: Pick<Browser, 'newContext'>;

  constructor(
    browser: Browser | Lent | Existing,
    readonly options: Options,
    readonly timeoutMs: number,
  ) {
    const hasContext = browser instanceof Lent || browser instanceof Existing;
    this.browser = hasContext ? browser.browser : browser;
    this.lent = hasContext ? browser.context : undefined;
    this.#given = this.browser;
    this.hooks = new Hooks({ isUndone: browser instanceof Existing });
    if (browser instanceof Lent) this.closed = new Promise((resolve) => browser.context.once('close', resolve));
    if (browser instanceof Lent && browser.isPrivate) {
      this.evaluateAt = (urls, expression) =>
        step('read the login', timeoutMs, evaluateAt(browser.context, urls, expression));
    }
  }

  get browserType(): string {
    return (this.browser as Partial<Browser>).browserType?.().name() ?? 'chromium';
  }

  read = (context: BrowserContext) => readStorage({ context }, [], this.timeoutMs);
  readIdentity = (context: BrowserContext) => readIdentity(context, this.timeoutMs);
  askFrames = askFrames;
  tabsOf = (context: BrowserContext) => Promise.resolve(context.pages());
  urlsOf = (page: Page) => Promise.resolve([page, ...page.frames()].map((it) => it.url()));
  unload = (pages: Page[]) => Promise.all(pages.map(unload));

  async shows(page: Page, selector: string): Promise<boolean> {
    const counts = page
      .frames()
      .filter((frame) => frame.url())
      .map((frame) => bounded(frame.locator(selector).filter({ visible: true }).count()));
    return (await Promise.all(counts)).some((count) => count > 0);
  }

  newTab(context: BrowserContext): Promise<Page> {
    return step('open a page', this.timeoutMs, context.newPage());
  }

  async connect(): Promise<Cdp> {
    if (!(this.browser as Partial<Browser>).newBrowserCDPSession) {
      throw invalid('`newContext` must return a context of Playwright, whose `browser()` gives its browser.');
    }
    return bounded(this.browser.newBrowserCDPSession());
  }

  async connectToTab(): Promise<Cdp | undefined> {
    const { _connection: connection } = this.browser as { _connection?: { isRemote?: () => boolean } };
    if (!connection?.isRemote?.()) return undefined;
    const context = await bounded(this.browser.newContext({ storageState: undefined }));
    const session: Cdp = await bounded(context.newPage().then((tab) => context.newCDPSession(tab)));
    return Object.assign(session, { detach: () => context.close() });
  }

  /** An undefined `storageState` is named, so that Playwright Test does not put its own in. */
  newContext(identity: Identity, storageState?: StorageState): Promise<BrowserContext> {
    const own = Object.entries(this.options.context ?? {}).filter(([, value]) => value !== undefined);
    const options = { serviceWorkers: 'block' as const, ...identity, ...Object.fromEntries(own), storageState };
    return step('open a context', this.timeoutMs, this.#given.newContext(options));
  }

  observe(context: BrowserContext, requests: 'all' | 'documents', login: 'new' | 'stored'): Promise<void> {
    passRequests(context, this.engine, requests === 'documents', this.hooks);
    return bounded(mirror(context, { everywhere: true, keepsAll: login === 'new' }));
  }

  guard(context: BrowserContext): void {
    const { engine, hooks } = this;
    this.browser = context.browser() ?? this.browser;
    const [add, clear] = [context.addCookies.bind(context), context.clearCookies.bind(context)];
    const close = context.close.bind(context);
    hooks.replace(context, 'addCookies', (cookies) => engine.changeCookies(() => add(cookies)));
    hooks.replace(context, 'clearCookies', (filter) => engine.changeCookies(() => clear(filter)));
    if (typeof context.setStorageState === 'function') {
      const replace = context.setStorageState.bind(context);
      hooks.replace(context, 'setStorageState', (state) => {
        engine.replacing();
        return replace(state);
      });
    }
    hooks.replace(context, 'close', async (options) => ((await engine.closing()) ? close(options) : undefined));
    this.unguard = (only = context) => only === context && (context.close = close);
    hooks.on(context, 'requestfailed', (request: Request) =>
      engine.cancelled(request.url(), request.postDataBuffer()?.toString('latin1') ?? ''),
    );
    hooks.on(context, 'page', (page: Page) => this.#delayClose(page));
    for (const page of context.pages()) this.#delayClose(page);
    passCalls(context, engine, hooks, this.options.context?.baseURL);
  }

  write(context: BrowserContext, state: StorageState, only?: SiteChoice): Promise<void> {
    const has = only ? within(only.sites, only.known) : () => true;
    return rewrite(context, state, has, this.timeoutMs, only?.origins);
  }

  goto(page: Page, url: string, mayFail: boolean): Promise<number | undefined> {
    return page.goto(url).then(
      (response) => response?.status(),
      (failure: unknown) => {
        if (!mayFail) throw failure;
        return page.waitForURL(/^chrome-error:/, { timeout: 1_000 }).then(ignore, ignore);
      },
    );
  }

  async run(callback: 'check' | 'login', page: Page): ReturnType<Adapter['run']> {
    const result = await this.options[callback]?.(page);
    if (typeof result === 'function' || 'waitFor' in Object(result)) return 'uncalled';
    return result === undefined ? undefined : Boolean(result);
  }

  close(target: BrowserContext | Page): Promise<void> {
    this.unguard(target);
    return bounded(target.close({ reason: 'The shared login has ended: see the result of psp.use.' }), this.timeoutMs);
  }

  #delayClose(page: Page): void {
    const close = page.close.bind(page);
    // A tab of the package's own is closed inside a turn, which must not wait for itself.
    this.hooks.replace(page, 'close', (options) =>
      isOwnTab(page) ? close(options) : this.engine.settled().then(() => close(options)),
    );
  }
}
