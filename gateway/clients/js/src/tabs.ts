// Steps in the tabs of a context: in the user's, which may not answer, and in one of the package's own.

import type { BrowserContext, CDPSession, Frame, Page, Route } from 'playwright-core';
import { PSPError } from './errors.js';

/** A tab does not answer while it shows a dialog, or while its navigation waits for the site. */
const TAB_TIMEOUT_MS = 5_000;
const UNLOAD_TIMEOUT_MS = 10_000;
const CALL_TIMEOUT_MS = 30_000;

/** The origin of a web address; none for `about:blank` and its like. */
export function originOf(url: string): string[] {
  return /^https?:\/\//i.test(url) && URL.canParse(url) ? [new URL(url).origin] : [];
}

/** The origins that the open tabs and their frames show. */
export function openOrigins(context: BrowserContext): string[] {
  return context.pages().flatMap((page) => page.frames()).flatMap((frame) => originOf(frame.url()));
}

/** Bounds a step, and turns Playwright's errors into ours. */
export async function step<T>(what: string, timeoutMs: number, work: Promise<T>): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not done within ${timeoutMs} ms`)), timeoutMs);
  });
  try {
    return await Promise.race([work, late]);
  } catch (failure) {
    if (failure instanceof PSPError) throw failure;
    const why = (failure as Error).message.split('\nCall log')[0]?.split('\n').slice(0, 2).join(' ');
    const advice = 'Check that the browser is open, and close pages that show a dialog or keep a database busy.';
    throw new PSPError(`Cannot ${what}: ${why}. ${advice}`, { code: 'browser_failed' });
  } finally {
    clearTimeout(timer);
  }
}

/** The value of an expression in a frame of the user; undefined if the frame is busy or gone. */
export function ask<T>(frame: Frame, expression: string, timeoutMs = TAB_TIMEOUT_MS): Promise<T | undefined> {
  return step('read a tab', timeoutMs, frame.evaluate<T>(expression)).catch(() => undefined);
}

const ownTabs = new WeakSet<Page>();

/** Whether `withPage` has opened a tab. */
export const isOwnTab = (page: Page) => ownTabs.has(page);

/** Runs `use` in a new tab, and closes it. An older Playwright ignores `background`. */
export async function withPage<T>(
  context: BrowserContext,
  use: (page: Page) => Promise<T>,
  options?: { background: boolean },
): Promise<T> {
  const page = await context.newPage(options).catch(async (failure: Error) => {
    // The context of `browser.newPage` gets further tabs only from its page.
    const [owner] = context.pages();
    if (!owner || !failure.message.includes('browser.newContext')) throw failure;
    const opening = context.waitForEvent('page');
    return (await Promise.all([opening, owner.evaluate("void window.open('about:blank', '', 'noopener')")]))[0];
  });
  ownTabs.add(page);
  try {
    return await use(page);
  } finally {
    await page.close();
  }
}

/** Loads an empty page for each origin, without a request to its site. Only Chromium has a `session`. */
export async function visitEmpty<T extends { origin: string }>(
  page: Page,
  origins: T[],
  use?: (origin: T, session?: CDPSession) => Promise<unknown>,
): Promise<void> {
  const session = await page.context().newCDPSession(page).catch(() => undefined);
  await session?.send('Network.enable');
  await session?.send('Network.setBypassServiceWorker', { bypass: true });
  const answer = (route: Route) => route.fulfill({ contentType: 'text/html', body: '<link rel=icon href=data:,>' });
  await page.route('**/*', answer);
  for (const it of origins) {
    // The fragment keeps the mirror of sessionStorage out of this page.
    await page.goto(`${it.origin}#psp-edge`);
    await use?.(it, session);
  }
}

/** For calls that have no timeout of their own. */
export const bounded = <T>(call: Promise<T>, timeoutMs = CALL_TIMEOUT_MS) => step('use the browser', timeoutMs, call);

/** For calls that fail only because their page is gone. */
export const ignore = () => undefined;

/** Ends a tab's document. Its requests end with it, except those with `keepalive`. */
export async function unload(page: Page): Promise<void> {
  // Chromium can hang if a tab closes before its `load`.
  const leave = () => page.goto('about:blank', { timeout: UNLOAD_TIMEOUT_MS });
  // Another navigation can overtake the first attempt.
  await leave().catch(leave).catch(ignore);
}

/** The value of an expression in an empty page at each URL. It is null where that fails. */
export async function evaluateAt(context: BrowserContext, urls: string[], expression: string) {
  const values: (string | null)[] = urls.map(() => null);
  const stops = urls.map((origin, index) => ({ origin, index }));
  const visit = async (page: Page) => {
    const evaluate = async ({ index }: { index: number }) => (values[index] = await page.evaluate<string>(expression));
    await visitEmpty(page, stops, evaluate).catch(ignore);
  };
  // A person may be typing in another tab.
  await withPage(context, visit, { background: true });
  return values;
}
