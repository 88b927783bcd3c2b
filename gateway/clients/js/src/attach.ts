// Turns what the user calls a browser into a Playwright context. Other tools' browsers are attached over CDP.

import type { Browser as PlaywrightBrowser, BrowserContext } from 'playwright-core';
import { PSPError, invalid } from './errors.js';
import { installed, newest } from './playwright.js';
import type { Browser } from './types.js';

/** A context to work with. */
export interface Target {
  context: BrowserContext;
  /** The connection to another tool's browser; undefined for the user's own Playwright. */
  attached?: PlaywrightBrowser;
  /** The version of the Playwright that drives the context, if it is known. */
  version?: string;
}

const DATA_ADVICE =
  '`save` also takes data that is not empty: a list of cookies, a plain object, or the text or bytes of a file.';
/** The path of an endpoint of WebDriver BiDi. */
const BIDI_PATH = /^\/session(\/[\w-]+)?$/;
const BIDI_ADVICE = 'It seems to be Firefox, and only Chromium can be attached. Pass its cookies instead: ' +
  '`psp.save(name, await browser.cookies())` saves them. To restore them, call ' +
  "`browser.setCookie(...await psp.load(name, { format: 'puppeteer' }))`.";

/** The parts by which the tools' objects are told apart. */
interface Known {
  storageState?: unknown;
  context?: unknown;
  contexts?: () => BrowserContext[];
  browser?: unknown;
  browserContext?: () => unknown;
  defaultBrowserContext?: () => unknown;
  wsEndpoint?: () => string;
  getCapabilities?: () => Promise<{ get(name: string): unknown }>;
  cdpUrl?: string;
}

function ownContext(browser: Known): BrowserContext | undefined {
  // Stagehand's browser has a `context` that may throw when it is read.
  if ('cdpUrl' in browser) return undefined;
  if (typeof browser.storageState === 'function') return browser as BrowserContext;
  if (typeof browser.context === 'function') return (browser.context as () => BrowserContext)();
  if (typeof browser.contexts !== 'function') return undefined;
  const contexts = browser.contexts();
  if (contexts.length === 1) return contexts[0];
  throw invalid(`This Playwright browser has ${contexts.length} contexts: pass the context, not the browser.`);
}

async function addressOf(browser: Known): Promise<string | undefined> {
  if ('cdpUrl' in browser) return browser.cdpUrl;
  if (typeof browser.wsEndpoint === 'function') return browser.wsEndpoint();
  if (typeof browser.browser === 'function') {
    const owner = (browser.browser as () => Known).call(browser);
    if ((browser.browserContext?.() ?? browser) === owner.defaultBrowserContext?.()) return addressOf(owner);
    throw invalid("Only Puppeteer's default context can be attached. For another, use its cookies with `format`.");
  }
  if (typeof browser.getCapabilities === 'function') {
    const capabilities = await browser.getCapabilities();
    const grid = capabilities.get('se:cdp');
    if (typeof grid === 'string') return grid;
    const options = capabilities.get('goog:chromeOptions') ?? capabilities.get('ms:edgeOptions');
    const address = (options as { debuggerAddress?: string } | undefined)?.debuggerAddress;
    return address && `http://${address}`;
  }
  throw invalid(
    'This is no browser: pass a Playwright context, a Puppeteer browser, a Selenium driver or a CDP address. ' +
      `Did you forget \`await\`? ${DATA_ADVICE}`,
  );
}

async function connect(address: string | undefined, timeoutMs: number): Promise<Target> {
  if (!address || !/^(http|ws)s?:\/\//i.test(address) || !URL.canParse(address)) {
    throw invalid(
      'There is no CDP address (http://HOST:PORT or ws://...) here. Start Chromium with a debugging port, ' +
        `not a pipe. For other browsers, save and load their cookies. ${DATA_ADVICE}`,
    );
  }
  const playwright = newest();
  let attached: PlaywrightBrowser;
  try {
    attached = await playwright.chromium().connectOverCDP(address, { noDefaults: true, timeout: timeoutMs });
  } catch (failure) {
    // Playwright's message is left out: it repeats the address, which may hold a token.
    const why = /\bE[A-Z]{6,}\b|Timeout/.exec(String(failure))?.[0] ?? 'refused';
    const { host, pathname } = new URL(address);
    const advice = why === 'refused' && BIDI_PATH.test(pathname)
      ? BIDI_ADVICE
      : 'Check that it runs, that this is its debugging port, and that no page shows a dialog.';
    throw new PSPError(`Cannot attach to the browser at ${host} (${why}). ${advice}`, { code: 'browser_failed' });
  }
  const context = attached.contexts()[0] as BrowserContext;
  // Without a listener, Playwright would dismiss the dialogs of the other tool's pages.
  context.on('dialog', () => undefined);
  return { context, attached, version: playwright.version };
}

/** Runs `use` with the context of a browser, and detaches again. The browser keeps running. */
export async function withTarget<T>(browser: Browser, timeoutMs: number, use: (target: Target) => Promise<T>) {
  const known = Object(browser) as Known;
  const context = ownContext(known);
  if (context) return use({ context, version: installed()[0]?.version });
  const target = await connect(typeof browser === 'string' ? browser : await addressOf(known), timeoutMs);
  try {
    return await use(target);
  } finally {
    await target.attached?.close();
  }
}
