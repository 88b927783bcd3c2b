// Warns of storage that a restore leaves on the login's hosts. It is not cleared, because callers add cookies to the
// storage of the same user. A browser does not list its origins, so a used profile always gets a warning.

import type { BrowserContext, CDPSession } from 'playwright-core';
import type { Target } from './attach.js';
import { HAS_STORAGE, announceOrigins, visitedOrigins } from './browser.js';
import { differences, identityOf, readIdentity } from './identity.js';
import { apply } from './restore.js';
import { openOrigins, originOf, step } from './tabs.js';
import type { StorageState } from './types.js';

const UNCHECKED = "could not be checked for another user's storage. To change users, use a new context or profile.";
/** Each guessed origin costs two loads of an empty page. */
const MAX_GUESSES = 8;
/** The buckets of http and https in Chromium's count of navigations. */
const WEB_SCHEMES = [1, 2];
/** How long a tab may take to answer: one that shows a dialog never does. */
const TAB_TIMEOUT_MS = 2_000;

/** Whether a login has storage for an origin, or a cookie that its host gets. */
function covers(saved: StorageState, origin: string): boolean {
  if (saved.origins.some((it) => it.origin === origin)) return true;
  const { hostname } = new URL(origin);
  return saved.cookies.some(({ domain }) =>
    domain.startsWith('.') ? `.${hostname}`.endsWith(domain) : hostname === domain);
}

/** The origins of the login's open tabs in which an expression is true. */
async function tabOriginsWith(context: BrowserContext, saved: StorageState, expression: string): Promise<string[]> {
  const found = new Set<string>();
  for (const page of context.pages()) {
    const [origin] = originOf(page.url());
    if (origin === undefined || !covers(saved, origin)) continue;
    if (await step('read a tab', TAB_TIMEOUT_MS, page.evaluate(expression)).catch(() => false)) found.add(origin);
  }
  return [...found];
}

/** Asks the browser over CDP. The answer is undefined if the browser refuses, or is not Chromium. */
async function askBrowser<T>(context: BrowserContext, ask: (session: CDPSession) => Promise<T>) {
  const session = await context.browser()?.newBrowserCDPSession().catch(() => undefined);
  const answer = session && (await ask(session).catch(() => undefined));
  await session?.detach();
  return answer;
}

/** Whether the context has a cookie, or its browser has loaded a web page, also in a tab that is closed by now. */
async function isUsed(context: BrowserContext): Promise<boolean> {
  if ((await context.cookies()).length > 0) return true;
  const query = 'Navigation.MainFrameScheme';
  const counts = await askBrowser(context, (session) => session.send('Browser.getHistograms', { query }));
  return (counts?.histograms ?? []).some(({ buckets }) => buckets.some(({ low }) => WEB_SCHEMES.includes(low)));
}

/** Whether the profile may be from an earlier run. Chromium's headless shell lacks these counts of its start. */
async function mayBeRestarted(context: BrowserContext): Promise<boolean> {
  const count = (query: string) => askBrowser(context, (session) => session.send('Browser.getHistograms', { query }));
  const sites = await count('ContentSettings.RegularProfile.Exceptions.site-engagement');
  if (!sites) return false;
  // A killed browser may not have written its settings.
  return sites.histograms[0]?.sum !== 0 || Boolean((await count('History.DatabaseVersion'))?.histograms.length);
}

/** Whether the login may be in the browser's default context. Of each other one, Playwright has seen all origins. */
async function isInProfile({ context, attached }: Target, saved: StorageState): Promise<boolean> {
  if (attached) return true;
  if ((context.browser()?.contexts()[0] ?? context) !== context) return false;
  const profile = await askBrowser(context, (session) => session.send('Storage.getCookies'));
  const domains = new Set(saved.cookies.map(({ domain }) => domain));
  return profile?.cookies.some(({ domain }) => domains.has(domain)) ?? true;
}

/** The usual origins of the login's cookies. An IP address and `localhost` have no usual port. */
function usualOrigins({ cookies }: StorageState): string[] {
  const domains = [...cookies.filter(({ httpOnly }) => httpOnly), ...cookies].map(({ domain }) => domain);
  const hosts = domains
    .filter((domain) => !/(localhost|\.\d+|\])$/.test(domain))
    .flatMap((domain) => (domain.startsWith('.') ? [domain.slice(1), `www${domain}`] : [domain]));
  return [...new Set(hosts)].flatMap((host) => originOf(`https://${host}`));
}

function originsInTabs({ origins }: StorageState): string[] {
  return origins.filter(({ sessionStorage }) => sessionStorage?.length).map(({ origin }) => origin);
}

/** What a running browser cannot take. */
async function unrestored({ context, attached }: Target, saved: StorageState, timeoutMs: number): Promise<string[]> {
  const [identity, inTabs, warnings] = [identityOf(saved), originsInTabs(saved), [] as string[]];
  if (attached && inTabs.length > 0) {
    warnings.push(`Only open tabs that are blank or show the site have got the sessionStorage of ${inTabs.join(', ')}` +
      '. If the login needs it, go on in such a tab, or use `psp-edge browser`.');
  }
  const other = identity && differences(identity, await readIdentity(context, timeoutMs));
  if (other) {
    warnings.push(`The login was saved with ${other}, unlike this browser. If the site compares that, ` +
      "start the browser with the login's `browserContext`, as `use` does.");
  }
  return warnings;
}

/** What a browser has done before a restore, which itself loads pages. */
interface Past {
  wasUsed: boolean;
  visited: string[];
}

async function leftovers(target: Target, saved: StorageState, known: string[], past: Past): Promise<string[]> {
  const [{ context }, { wasUsed, visited }] = [target, past];
  const isReplaced = (origin: string) => saved.origins.some((it) => it.origin === origin);
  const isKept = (origin: string) => covers(saved, origin) && !isReplaced(origin);
  let isUnchecked = false;
  if (await isInProfile(target, saved)) {
    isUnchecked = saved.cookies.length > 0 && (wasUsed || visited.length > 0);
    const guesses = isUnchecked ? [] : usualOrigins(saved).filter(isKept).slice(0, MAX_GUESSES);
    isUnchecked ||= saved.cookies.length > 0 && (await mayBeRestarted(context));
    await announceOrigins(context, new Set([...known, ...visited, ...guesses].filter(isKept)));
  }
  const stored = (await context.storageState({ indexedDB: true })).origins.map(({ origin }) => origin);
  const kept = [...new Set([...stored, ...(await tabOriginsWith(context, saved, HAS_STORAGE))])].filter(isKept);
  const tabs = await tabOriginsWith(context, saved, 'sessionStorage.length > 0');
  const used = wasUsed ? 'has been used' : 'may have been used';
  const risk = "which may be another user's. To change users,";
  return [
    ...kept.map((origin) =>
      `The browser keeps the localStorage or IndexedDB of ${origin}, ${risk} use a new context or profile.`),
    ...tabs.filter((origin) => !originsInTabs(saved).includes(origin)).map((origin) =>
      `An open tab keeps the sessionStorage of ${origin}, ${risk} use a new tab.`),
    ...(isUnchecked && kept.length === 0 ? [`The login is in a browser that ${used}, which ${UNCHECKED}`] : []),
  ];
}

/** Applies a login, and returns the warnings. `known` origins are read in addition to those that the tabs know. */
export async function applyAndCheck(target: Target, saved: StorageState, known: string[], timeoutMs: number) {
  const wasUsed = await step('read the cookies', timeoutMs, isUsed(target.context)).catch(() => true);
  // Only Chromium tells a tab's history.
  const history = step('read the tabs', timeoutMs, visitedOrigins(target.context));
  const visited = [...(await history.catch(() => openOrigins(target.context)))];
  await apply(target, saved, timeoutMs);
  const kept = await step('read the storage', timeoutMs, leftovers(target, saved, known, { wasUsed, visited }))
    .catch(() => [`The login is restored, but the browser ${UNCHECKED}`]);
  return [...kept, ...(await unrestored(target, saved, timeoutMs))];
}
