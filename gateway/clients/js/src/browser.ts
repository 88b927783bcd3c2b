// Reads a login out of a context. The user's pages are neither reloaded nor navigated.

import type { Browser as PlaywrightBrowser, BrowserContext } from 'playwright-core';
import type { Target } from './attach.js';
import { invalid } from './errors.js';
import { readIdentity } from './identity.js';
import { type Reading, withSessionStorage } from './session-storage.js';
import { openOrigins, originOf, step, visitEmpty, withPage } from './tabs.js';
import type { StorageState } from './types.js';

export { openOrigins, originOf, step };

/** An attached Playwright takes the pages of all contexts for the default one's, and would mix their logins. */
async function refuseOtherContexts(browser: PlaywrightBrowser): Promise<void> {
  const session = await browser.newBrowserCDPSession();
  const { browserContextIds } = await session.send('Target.getBrowserContexts');
  const { targetInfos } = await session.send('Target.getTargets');
  const others = targetInfos.filter((target) => browserContextIds.includes(target.browserContextId ?? ''));
  if (others.some((target) => target.type === 'page' && originOf(target.url).length > 0)) {
    throw invalid(
      'This browser has pages outside its default context, and only that context can be read over CDP. ' +
        'Close those pages, or save the cookies of their context with `format`.',
    );
  }
}

/** The origins of the open tabs, and of their histories. */
export async function visitedOrigins(context: BrowserContext): Promise<Set<string>> {
  const origins = new Set(openOrigins(context));
  for (const page of context.pages()) {
    try {
      const { entries } = await (await context.newCDPSession(page)).send('Page.getNavigationHistory');
      for (const origin of entries.flatMap((entry) => originOf(entry.url))) origins.add(origin);
    } catch (failure) {
      if (!page.isClosed()) throw failure;
    }
  }
  return origins;
}

/** An expression for a page: whether its origin has localStorage or IndexedDB. */
export const HAS_STORAGE = 'indexedDB.databases().then((all) => all.length + Object.keys(localStorage).length > 0)';

/** A tab does not answer while its navigation waits for the site. After this time, it counts as having storage. */
const BUSY_TAB_MS = 1_000;

/** The origins of open tabs that have storage, and that a state lacks. */
async function missedOrigins(context: BrowserContext, state: StorageState): Promise<string[]> {
  const missed = [];
  for (const page of context.pages()) {
    const [origin] = originOf(page.url());
    if (origin === undefined || state.origins.some((it) => it.origin === origin)) continue;
    // A page that closes, navigates or may not have storage has none to save.
    const hasStorage = page.evaluate<boolean>(HAS_STORAGE).catch(() => false);
    if (await step('read a tab', BUSY_TAB_MS, hasStorage).catch(() => true)) missed.push(origin);
  }
  return missed;
}

/** Playwright saves only origins that it has seen loading. So a tab of ours loads an empty page for each one. */
export async function announceOrigins(context: BrowserContext, origins: Set<string>): Promise<void> {
  if (origins.size === 0) return;
  await withPage(context, (page) => visitEmpty(page, [...origins].map((origin) => ({ origin }))));
}

/** Reads cookies and all storage. `origins` are read in addition to those that the tabs know. */
export function readStorage({ context, attached }: Target, origins: string[], timeoutMs: number): Promise<Reading> {
  const read = async () => {
    if (attached) {
      await refuseOtherContexts(attached);
      await announceOrigins(context, new Set([...origins, ...(await visitedOrigins(context))]));
      return context.storageState({ indexedDB: true });
    }
    // The user's Playwright may have connected after a tab was opened, or has forgotten it in a restore.
    const state = await context.storageState({ indexedDB: true });
    const unread = origins.filter((origin) => !state.origins.some((it) => it.origin === origin));
    const missed = new Set([...unread, ...(await missedOrigins(context, state))]);
    if (missed.size === 0) return state;
    await announceOrigins(context, missed);
    return context.storageState({ indexedDB: true });
  };
  return step('read the login', timeoutMs, withSessionStorage(context, read));
}

/** Reads the whole login: the storage, and the browser's identity. */
export async function capture(target: Target, origins: string[], timeoutMs: number): Promise<StorageState> {
  const { state } = await readStorage(target, origins, timeoutMs);
  return { ...state, browserContext: await readIdentity(target.context, timeoutMs) };
}
