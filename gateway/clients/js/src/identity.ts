// The browser's identity: user agent, locale, time zone and viewport. A name has one for all of its sites.

import type { BrowserContext, Page } from 'playwright-core';
import { READ_IDENTITY, callOf } from './page-scripts.js';
import { hostOf, isSame, partOf, relatedTo, sitesIn } from './sharing/states.js';
import { ask, originOf, step, withPage } from './tabs.js';
import type { Identity, StorageState } from './types.js';

const LABELS = { userAgent: 'user agent', locale: 'locale', timezoneId: 'time zone', viewport: 'viewport' };
const MAX_PIXELS = 16_384;

const fits = (value: unknown, pattern: RegExp) => typeof value === 'string' && pattern.test(value);
const isSize = (pixels = 0) => Number.isInteger(pixels) && pixels > 0 && pixels <= MAX_PIXELS;

/** The well-formed parts of a login's identity, as options of `newContext`. No other stored member becomes one. */
export function identityOf({ browserContext }: Partial<StorageState>): Identity | undefined {
  const { userAgent, locale, timezoneId, viewport } = browserContext ?? {};
  const identity = {
    ...(fits(userAgent, /^[ -~]{1,1024}$/) && { userAgent }),
    ...(fits(locale, /^[a-z]{2,3}(-[a-z\d]{1,8}){0,8}$/i) && { locale }),
    ...(fits(timezoneId, /^(?!Etc\/Unknown)(UTC|GMT|[A-Z]\w+\/[\w/+-]{1,64})$/) && { timezoneId }),
    ...(viewport && isSize(viewport.width) && isSize(viewport.height) &&
      { viewport: { width: viewport.width, height: viewport.height } }),
  };
  return Object.keys(identity).length > 0 ? identity : undefined;
}

/** Reads it in a tab of the user if there is one: Puppeteer and Selenium set it for each tab. */
export function readIdentity(context: BrowserContext, timeoutMs: number): Promise<Identity | undefined> {
  const readIn = async (page: Page) => {
    const found = await ask<Identity>(page.mainFrame(), callOf(READ_IDENTITY));
    return found && identityOf({ browserContext: { ...found, viewport: page.viewportSize() ?? found.viewport } });
  };
  const page = context.pages().find((it) => originOf(it.url()).length > 0) ?? context.pages().at(-1);
  const read = async () => (page && (await readIn(page))) ?? withPage(context, readIn);
  return step('read the user agent', timeoutMs, read());
}

/** Names what `wanted` has and `actual` has otherwise. A viewport alone does not count: people resize windows. */
export function differences(wanted: Identity, actual: Identity = {}): string {
  const parts = (Object.keys(LABELS) as (keyof Identity)[]).filter((part) =>
    wanted[part] && actual[part] && JSON.stringify(wanted[part]) !== JSON.stringify(actual[part]));
  if (parts.every((part) => part === 'viewport')) return '';
  return parts.map((part) => `the ${LABELS[part]} ${JSON.stringify(wanted[part])}`).join(' and ');
}

/** Whether a save leaves a stored login as it is: one outside `sites`, or one that the state has unchanged. */
export function leavesOthers(state: StorageState, stored: StorageState, sites?: string[]): boolean {
  const hosts = sitesIn(stored, []);
  // A cookie of the parent domain joins the hosts of one site.
  if (sites) return !hosts.every(relatedTo(hosts.filter(relatedTo(sites.map(hostOf)))));
  const logins = sitesIn({ ...stored, cookies: stored.cookies.filter(({ httpOnly }) => httpOnly) }, []);
  return logins.map((host) => relatedTo([host])).some((has) => isSame(partOf(state, has), partOf(stored, has)));
}

/** A state for a save beside other sites of `stored`, whose logins may depend on the stored identity. */
export function besideOthers(state: StorageState, stored: StorageState): { state: StorageState; warnings: string[] } {
  const identity = identityOf(stored);
  if (!identity) return { state, warnings: [] };
  const other = differences(identity, identityOf(state));
  const warning = `The name keeps ${other} for its earlier logins, unlike this browser. ` +
    'If a new login needs its own, save it under a name of its own.';
  return { state: { ...state, browserContext: stored.browserContext }, warnings: other ? [warning] : [] };
}
