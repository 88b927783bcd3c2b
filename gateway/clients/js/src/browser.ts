// Reads a login out of a context and writes one into it. The user's pages are neither reloaded nor navigated.

import type { Browser as PlaywrightBrowser, BrowserContext, Page } from 'playwright-core';
import type { Target } from './attach.js';
import { PSPError, invalid } from './errors.js';
import type { StorageState } from './types.js';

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
    timer = setTimeout(reject, timeoutMs, new Error(`not done within ${timeoutMs} ms`));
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

async function withPage(context: BrowserContext, use: (page: Page) => Promise<void>): Promise<void> {
  const page = await context.newPage();
  try {
    await use(page);
  } finally {
    await page.close();
  }
}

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
export const HAS_STORAGE = 'indexedDB.databases().then((databases) => databases.length + localStorage.length > 0)';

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
  await withPage(context, async (page) => {
    // Only Chromium has CDP.
    const session = await context.newCDPSession(page).catch(() => undefined);
    await session?.send('Network.enable');
    await session?.send('Network.setBypassServiceWorker', { bypass: true });
    const empty = { contentType: 'text/html', body: '<link rel=icon href=data:,>' };
    await page.route('**/*', (route) => route.fulfill(empty));
    for (const origin of origins) await page.goto(origin);
  });
}

/** Reads cookies, localStorage and IndexedDB. `origins` are read in addition to those that the tabs know. */
export function capture(target: Target, origins: string[], timeoutMs: number): Promise<StorageState> {
  const { context, attached } = target;
  const read = async () => {
    if (attached) {
      await refuseOtherContexts(attached);
      await announceOrigins(context, new Set([...origins, ...(await visitedOrigins(context))]));
      return context.storageState({ indexedDB: true });
    }
    // The user's Playwright may have connected after a tab was opened, or has forgotten it in a restore.
    const state = await context.storageState({ indexedDB: true });
    const missed = new Set(await missedOrigins(context, state));
    if (missed.size === 0) return state;
    await announceOrigins(context, missed);
    return context.storageState({ indexedDB: true });
  };
  return step('read the login', timeoutMs, read());
}

/** The saved login, and what the context has of other sites: Playwright clears all that it is not given. */
function merge(saved: StorageState, present: StorageState): StorageState {
  const bare = (domain: string) => domain.replace(/^\./, '').toLowerCase();
  const origins = new Set(saved.origins.map(({ origin }) => origin));
  const hosts = [...origins].flatMap(originOf).map((origin) => new URL(origin).hostname);
  const domains = new Set([...hosts, ...saved.cookies.map(({ domain }) => bare(domain))]);
  return {
    ...saved,
    cookies: [...present.cookies.filter(({ domain }) => !domains.has(bare(domain))), ...saved.cookies],
    origins: [...present.origins.filter(({ origin }) => !origins.has(origin)), ...saved.origins],
  };
}

/** A database cannot be replaced while a page has it open. Chromium can close such connections by force. */
async function releaseDatabases(context: BrowserContext, origins: string[]): Promise<void> {
  if (origins.length === 0) return;
  await withPage(context, async (page) => {
    const session = await context.newCDPSession(page).catch(() => {
      throw invalid(`Close the pages of ${origins.join(', ')} first: this browser cannot replace their databases.`);
    });
    for (const origin of origins) {
      await session.send('Storage.clearDataForOrigin', { origin, storageTypes: 'indexeddb' });
    }
  });
}

/** The object stores of a state that have records, each as its origin, database and name. */
function filledStores(state: StorageState): string[] {
  type Database = { name: string; stores: { name: string; records: unknown[] }[] };
  return state.origins.flatMap(({ origin, indexedDB }) =>
    ((indexedDB ?? []) as Database[]).flatMap(({ name, stores }) =>
      stores.filter(({ records }) => records.length > 0).map((store) => JSON.stringify([origin, name, store.name]))));
}

/** Playwright leaves its page before it knows that a database is committed. So the state is read back. */
async function setWhole(context: BrowserContext, state: StorageState): Promise<void> {
  const wanted = filledStores(state);
  for (let attempt = 0; attempt < 3; attempt++) {
    await context.setStorageState(state);
    if (wanted.length === 0) return;
    const filled = new Set(filledStores(await context.storageState({ indexedDB: true })));
    if (wanted.every((store) => filled.has(store))) return;
  }
  throw new Error('a database lost its records three times');
}

/** Replaces the cookies of the login's domains and the storage of its origins. Other sites keep theirs. */
export function apply({ context, attached }: Target, saved: StorageState, timeoutMs: number): Promise<void> {
  if (typeof context.setStorageState !== 'function') {
    throw invalid('This Playwright cannot restore into a context: update it, or pass `load` to `newContext`.');
  }
  const write = async () => {
    // A login of cookies alone leaves all storage as it is.
    if (saved.origins.length === 0 && !('credentials' in saved)) {
      for (const domain of new Set(saved.cookies.map((cookie) => cookie.domain.replace(/^\./, '')))) {
        await context.clearCookies({ domain });
        await context.clearCookies({ domain: `.${domain}` });
      }
      await context.addCookies(saved.cookies);
      return;
    }
    const present: StorageState = await context.storageState({ indexedDB: true });
    const open = new Set(openOrigins(context));
    // An attached Playwright knows nothing of what the other tool's pages and workers have stored.
    const busy = attached ? saved.origins : present.origins.filter((it) => it.indexedDB?.length && open.has(it.origin));
    await releaseDatabases(context, busy.map(({ origin }) => origin));
    await setWhole(context, merge(saved, present));
  };
  return step('restore the login', timeoutMs, write());
}

/** Replaces the whole state of the user's own context by one that is made from the present one. */
export function rewrite(context: BrowserContext, change: (present: StorageState) => StorageState, timeoutMs: number) {
  const write = async () => {
    const present: StorageState = await context.storageState({ indexedDB: true });
    const open = new Set(openOrigins(context));
    const busy = present.origins.filter((it) => it.indexedDB?.length && open.has(it.origin));
    await releaseDatabases(context, busy.map(({ origin }) => origin));
    await setWhole(context, change(present));
  };
  return step('restore the login', timeoutMs, write());
}
