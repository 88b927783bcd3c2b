// The adapter for a test's context. It keeps `login` out of the test's recordings, and undoes what would stop `check`.

import type { BrowserContext, BrowserContextOptions, Page, Tracing } from 'playwright-core';
import { readIdentity } from '../../identity.js';
import { bounded, ignore, isOwnTab } from '../../tabs.js';
import type { Identity } from '../../types.js';
import type { Adapter, Cdp } from '../adapter.js';
import { PlaywrightAdapter } from './adapter.js';

/** Playwright's call log quotes typed text, and the attributes of the field. */
const TYPED = /(?<=\b(?:fill|type)\(").*(?="\))|(?<= value=")[^"\n]*/g;

/** Playwright Test bounds only whole tests, so a wrong password would hold the lock for the fixture's whole time. */
const LOGIN_STEP_MS = 60_000;

/** The settings of a test that must not reach other tests through the login. */
export interface OwnSettings {
  /** The options in which the context of `login` differs from the test's. `undefined` stands for the default. */
  forLogin: BrowserContextOptions;
  /** The parts of the identity that a new login leaves as they are stored. */
  unstored: (keyof Identity)[];
}

type Arguments = ConstructorParameters<typeof PlaywrightAdapter>;

interface Hiding {
  _wrapApiCall?: <T>(calls: () => Promise<T>, options: { internal: true }) => Promise<T>;
}

function hideTyped(error: unknown, seen = new Set<Error>()): void {
  if (!(error instanceof Error) || seen.has(error)) return;
  for (const part of ['message', 'stack'] as const) Reflect.set(error, part, error[part]?.replace(TYPED, '***'));
  // The runner attaches this snapshot of a failed `expect`, which has the content of each field.
  delete (error as { matcherResult?: { ariaSnapshot?: string } }).matcherResult?.ariaSnapshot;
  hideTyped(error.cause, seen.add(error));
}

export class TestAdapter extends PlaywrightAdapter {
  #isPaused = false;
  readonly #own: OwnSettings;
  /** The identity that was stored when `login` began. */
  #stored: Identity = {};
  /** The tabs of `check` and of probes. */
  readonly #checkTabs = new WeakSet<Page>();

  constructor(browser: Arguments[0], options: Arguments[1], timeoutMs: number, own: OwnSettings) {
    super(browser, { ...options, context: { ...options.context, ...own.forLogin } }, timeoutMs);
    this.#own = own;
    this.lent?.on('page', (page) => page.once('close', () => this.#dropVideo(page)));
  }

  override readIdentity = async (context: BrowserContext): Promise<Identity> => {
    const kept = this.#own.unstored.map((part) => [part, this.#stored[part]] as const);
    return { ...(await readIdentity(context, this.timeoutMs)), ...Object.fromEntries(kept) };
  };

  override async connect(): Promise<Cdp> {
    const cdp = await super.connect();
    const send = cdp.send.bind(cdp);
    cdp.send = (method, parameters) => this.#hidden(() => send(method, parameters));
    return cdp;
  }

  /** The context of `login`. Playwright Test traces each new context, and fills in the options that are not named. */
  override async newContext(identity: Identity): Promise<BrowserContext> {
    this.#stored = identity;
    const { forLogin } = this.#own;
    const defaults = { ...forLogin, locale: 'en-US' };
    const unrecorded = { recordHar: undefined, recordVideo: undefined, offline: false };
    const context = await super.newContext({ ...defaults, ...identity, ...unrecorded } as Identity);
    context.setDefaultTimeout(LOGIN_STEP_MS);
    context.setDefaultNavigationTimeout(LOGIN_STEP_MS);
    // After an error, the runner attaches the content of a closing context's page, with the typed password.
    const close = context.close.bind(context);
    context.close = (options) =>
      Promise.all(context.pages().map((page) => page.close().catch(ignore))).then(() => close(options));
    for (const tracing of new Set([context.tracing, (context.request as { tracing?: Tracing }).tracing])) {
      if (!tracing) continue;
      await bounded(this.#hidden(() => tracing.stop()));
      // The runner calls it when the context closes.
      tracing.stopChunk = () => Promise.resolve();
    }
    return context;
  }

  override guard(context: BrowserContext): void {
    super.guard(context);
    const pauseAt = context.clock.pauseAt.bind(context.clock);
    context.clock.pauseAt = (time) => {
      this.#isPaused = true;
      return pauseAt(time);
    };
  }

  /** The engine opens a tab in the test's context only before and after the test. */
  override async newTab(context: BrowserContext): Promise<Page> {
    if (context === this.lent) {
      await bounded(
        this.#hidden(() =>
          Promise.all([context.setOffline(false), this.#isPaused ? context.clock.resume() : Promise.resolve()]),
        ),
      );
    }
    const tab = await super.newTab(context);
    this.#checkTabs.add(tab);
    return tab;
  }

  override run(callback: 'check' | 'login', page: Page): ReturnType<Adapter['run']> {
    if (page.context() === this.lent) return super.run(callback, page);
    return this.#hidden(() => super.run(callback, page)).catch((error: unknown) => {
      hideTyped(error);
      throw error;
    });
  }

  /** The runner would attach a video of each tab that the package has opened, and before the test's own. */
  #dropVideo(page: Page): void {
    const video = page.video();
    if (!video || !(this.#checkTabs.has(page) || isOwnTab(page))) return;
    page.video = () => null;
    this.#hidden(() => video.delete()).catch(ignore);
  }

  /** Makes calls that are no steps of the test. A step's title has the text that it types. */
  async #hidden<T>(calls: () => Promise<T>): Promise<T> {
    const browser = this.browser as Hiding;
    if (!browser._wrapApiCall) {
      this.engine.warn('This Playwright shows the steps of `login` in traces and reports. Keep those private.');
      return calls();
    }
    // Playwright would replace the stack of an error.
    const [outcome] = await browser._wrapApiCall(() => Promise.allSettled([calls()]), { internal: true });
    if (outcome.status === 'rejected') throw outcome.reason;
    return outcome.value;
  }
}
