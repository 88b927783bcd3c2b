// Writes a login into a context. Playwright can only replace a whole context, and loses what it cannot read, such as
// a CryptoKey. So the package writes each origin itself if other sites must stay.

import type { BrowserContext } from 'playwright-core';
import type { Target } from './attach.js';
import { invalid } from './errors.js';
import { WRITE_ORIGIN, callOf } from './page-scripts.js';
import { fillTabs, folded, mirror } from './session-storage.js';
import { type HostFilter, partOf, relatedTo, sitesIn } from './sharing/states.js';
import { openOrigins, step, visitEmpty, withPage } from './tabs.js';
import type { Cookie, StorageState } from './types.js';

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

/** The origins whose databases a tab may have open. */
function busyOrigins(context: BrowserContext, { origins }: StorageState): string[] {
  const open = new Set(openOrigins(context));
  return origins.filter((it) => it.indexedDB?.length && open.has(it.origin)).map(({ origin }) => origin);
}

async function writeOrigins(context: BrowserContext, origins: StorageState['origins']): Promise<void> {
  if (origins.length === 0) return;
  const open = openOrigins(context);
  await withPage(context, (page) => visitEmpty(page, origins, async (stored, session) => {
    const { origin } = stored;
    // A cached page may be the earlier user's.
    if (stored === origins[0]) await session?.send('Network.clearBrowserCache');
    if (session) await session.send('Storage.clearDataForOrigin', { origin, storageTypes: 'indexeddb' });
    else if (open.includes(origin) && (await page.evaluate<unknown[]>('indexedDB.databases()')).length > 0) {
      await releaseDatabases(context, [origin]);
    }
    await page.evaluate(callOf(WRITE_ORIGIN, stored));
  }));
}

function clearCache(context: BrowserContext): Promise<unknown> {
  return withPage(context, async (page) => (await context.newCDPSession(page)).send('Network.clearBrowserCache'));
}

/** Replaces the cookies of some hosts. Those of other hosts are not written. */
export async function replaceCookies(context: BrowserContext, cookies: Cookie[], has: HostFilter): Promise<void> {
  const old = partOf({ cookies: await context.cookies(), origins: [] }, has).cookies;
  await context.addCookies(old.map((cookie) => ({ ...cookie, expires: 1 })));
  await context.addCookies(cookies);
}

async function addPasskeys(context: BrowserContext, saved: StorageState): Promise<void> {
  const { credentials = [] } = saved as { credentials?: { rpId: string; id: string }[] };
  if (credentials.length === 0 || !context.credentials) return;
  for (const { rpId, id } of await context.credentials.get()) {
    if (credentials.some((it) => it.rpId === rpId)) await context.credentials.delete(id);
  }
  for (const { rpId, ...passkey } of credentials) await context.credentials.create(rpId, passkey);
  await context.credentials.install();
}

/** Replaces the storage of the login's origins, and the cookies of its hosts, their parents and their subdomains. */
export function apply({ context, attached }: Target, saved: StorageState, timeoutMs: number): Promise<void> {
  const write = async () => {
    await writeOrigins(context, (attached ? saved : folded(saved)).origins);
    await replaceCookies(context, saved.cookies, relatedTo(sitesIn(saved, [])));
    await addPasskeys(context, saved);
    const inTabs = saved.origins.filter(({ sessionStorage }) => sessionStorage?.length);
    // A script for new tabs would end with the connection to another tool's browser.
    if (inTabs.length > 0) await (attached ? fillTabs(context, inTabs) : mirror(context, { everywhere: false }));
  };
  return step('restore the login', timeoutMs, write());
}

/**
 * Gives some hosts of a context of `use` exactly what a state has of them. `origins` are those of them that may have
 * storage, in a context that has other origins, too.
 */
export function rewrite(
  context: BrowserContext, state: StorageState, has: HostFilter, timeoutMs: number, origins?: string[],
) {
  const write = async () => {
    const present: StorageState = origins
      ? { cookies: [], origins: origins.map((origin) => ({ origin, localStorage: [] })) }
      : await context.storageState({ indexedDB: true });
    const old = partOf(present, has);
    const wanted = folded(partOf(state, has), old);
    // Another site may rotate a cookie meanwhile, so its cookies are not written back either.
    // An older Playwright cannot replace a whole context.
    if (origins || !sitesIn(present, []).every(has) || typeof context.setStorageState !== 'function') {
      // A cached page may be the earlier user's, also at a site without storage.
      if (origins && wanted.origins.length === 0) await clearCache(context);
      await writeOrigins(context, wanted.origins);
      return replaceCookies(context, wanted.cookies, has);
    }
    // Playwright's own tab is hidden from the work, and from a test's video.
    await releaseDatabases(context, busyOrigins(context, old));
    await setWhole(context, { ...state, ...wanted });
  };
  return step('restore the login', timeoutMs, write());
}
