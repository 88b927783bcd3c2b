// Gets a login out of a browser: from a new window in which a person logs in, or from one that runs already.

import { setTimeout as sleep } from 'node:timers/promises';
import type { BrowserContext, LaunchOptions, Page, WebError } from 'playwright-core';
import { type Target, withTarget } from '../attach.js';
import { readStorage } from '../browser.js';
import { PSPError, invalid } from '../errors.js';
import { readIdentity } from '../identity.js';
import { type Reading, mirror } from '../session-storage.js';
import { READ_FRAME, seenIn } from '../sharing/callbacks.js';
import { framesWithoutToken, hasPortableKey } from '../sharing/credentials.js';
import { askFrames } from '../sharing/playwright/adapter.js';
import { frameOf, passRequests } from '../sharing/playwright/requests.js';
import { redacted } from '../sharing/reasons.js';
import { EMPTY_STATE, hostOf } from '../sharing/states.js';
import { Traffic } from '../sharing/traffic.js';
import { bounded, ignore, unload, withPage } from '../tabs.js';
import type { StorageState } from '../types.js';
import { focusPage, lastTabClosed, startPrivate } from './chromium.js';
import { ContactedHosts } from './login-hosts.js';
import { LastKnown } from './login-last-known.js';
import type { RemotePerson } from './login-remote.js';
import { Trail } from './login-trail.js';
import { hasSignsOfLogin } from './login-verdict.js';
import { withOwnBrowser } from './own-browser/attach.js';
import { type Person, switchAt } from './own-browser/switch.js';
import { cancelled, unlessCancelled } from './signals.js';
import { siteAt } from './sites.js';
import { ask } from './terminal.js';

const STEP_TIMEOUT_MS = 70_000;
const LOGIN_TIMEOUT_MS = 3_600_000;
const POLL_MS = 200;
/** A look at a tab waits no longer: the tab may show a dialog. */
const LOOK_TIMEOUT_MS = 2_000;
/** A page may store its tokens a moment after it shows that it is logged in. */
const QUIET_MS = 500;
const SECRET_FIELD = 'input[type=password], input[autocomplete=one-time-code]';
/** Reports whether a tab shows a field for a secret, and input into one. A closed tab cannot be asked. */
const REPORT_SECRET_FIELDS = `{
  const secret = 'input[type=password], input[autocomplete$=-password], input[autocomplete=one-time-code]';
  addEventListener('input', (event) => event.composedPath()[0].matches?.(secret) && pspEdgeGotSecret(), true);
}
if (self === top) {
  let reported;
  const look = () => {
    const fields = document.querySelectorAll('${SECRET_FIELD}');
    const asks = [...fields].some((it) => it.checkVisibility({ visibilityProperty: true, opacityProperty: true }));
    if (asks !== reported) pspEdgeAsksForSecret((reported = asks));
  };
  new MutationObserver(look).observe(document, { subtree: true, childList: true, attributes: true });
  for (const event of ['load', 'transitionend', 'animationend']) addEventListener(event, look);
}`;

/** What a browser had, of all of its sites. */
export interface Found extends Reading {
  /** The sites with Device Bound Session Credentials, or with tokens for a key that cannot be exported. */
  bound: string[];
  /** The hosts that a new window has sent requests to. The stored login of other hosts stays. */
  requested?: string[];
  /** The hosts that the pages of a new window's sign-in have contacted, also for images and the like. */
  contacted?: string[];
  /** The origins whose servers have received an authorization code. */
  redeemers?: string[];
  /** The origins of inner frames that have a token, and whether a tab may have shown their site, too. */
  framed?: { origin: string; wasShown: boolean }[];
  /** Whether a page has shown `until`, and the whole login was read. */
  isConfirmed?: boolean;
  /** The page that has shown `until`, or else the last one that asks for no secret. */
  ending?: { url: string; isPosted?: boolean };
  /** The sites through which a confirmed login has led, the latest first. */
  passed?: string[];
  /** Why this may not be a whole login. */
  doubt?: string;
  /** What a new window has seen. */
  window?: Omit<Secrets, 'otherTabs'> & {
    /** The state before the person began. */
    first?: StorageState;
  };
}

interface Secrets {
  /** Whether each open tab, or else the last one, asks for a password or a code. */
  asksForSecret: boolean;
  /** Whether the person has entered one. */
  gotSecret: boolean;
  /** Those of these tabs that ask for none. */
  otherTabs: Page[];
}

/** What shows that the person is logged in. */
export interface Sign {
  until?: string;
  /** Whether `until` is that of an earlier login. The site may have changed since, so its absence is no doubt. */
  isStored: boolean;
}

/** The settings of `fromWindow`. */
export interface WindowOptions extends Sign {
  launch: LaunchOptions;
  /** Stands in for storage that cannot be read. */
  stored: () => Promise<{ state: StorageState }>;
  isInteractive: boolean;
  remote?: RemotePerson;
  /** Whether the window has got the person's session at an identity provider. That counts as a password. */
  hasSignedOn?: () => boolean;
  signal?: AbortSignal;
  tell: (text: string) => void;
}

/** A browser that cannot report device-bound sessions has none here. */
function boundSites(context: BrowserContext): Promise<string[]> {
  const read = () => withPage(context, async (page) => {
    const session = await context.newCDPSession(page);
    const reported = new Promise<string[]>((resolve) => {
      session.once('Network.deviceBoundSessionsAdded', (it) => resolve(it.sessions.map(({ key }) => siteAt(key.site))));
    });
    await session.send('Network.enable');
    await session.send('Network.enableDeviceBoundSessions', { enable: true });
    return bounded(reported, LOOK_TIMEOUT_MS);
  });
  // The person may close this tab.
  return bounded(read().catch(read), STEP_TIMEOUT_MS).catch(() => []);
}

async function tabWith(selector: string | undefined, pages: Page[]): Promise<Page | undefined> {
  if (selector === undefined) return undefined;
  const frames = pages.flatMap((page) => page.frames());
  const counts = await Promise.all(frames.map((frame) =>
    bounded(frame.locator(selector).filter({ visible: true }).count(), LOOK_TIMEOUT_MS).catch(() => 0)));
  return frames.find((_, index) => counts[index])?.page();
}

async function watchSecretFields(context: BrowserContext, hasSignedOn = () => false): Promise<() => Secrets> {
  let gotSecret = false;
  const asks = new WeakMap<Page, boolean>();
  let lastClosed: Page[] = [];
  context.on('page', (page) => page.once('close', () => (lastClosed = [page])));
  await context.exposeBinding('pspEdgeAsksForSecret', ({ page }, value) => void asks.set(page, value === true));
  await context.exposeBinding('pspEdgeGotSecret', () => void (gotSecret = true));
  await context.addInitScript(REPORT_SECRET_FIELDS);
  const pages = () => (context.pages().length > 0 ? context.pages() : lastClosed);
  return () => {
    const otherTabs = pages().filter((page) => !asks.get(page));
    return { gotSecret: gotSecret || hasSignedOn(), asksForSecret: otherTabs.length === 0, otherTabs };
  };
}

/** Bare words are a valid selector, but of tags. */
function described(selector: string): string {
  const isWords = /^[\p{L}\p{N} -]+$/u.test(selector);
  return isWords ? `an element <${selector}> (for words, write --until "text=${selector}")` : selector;
}

/** Returns the tab that has shown `until`. `hasBegun` tells whether the person can be logged in yet. */
async function awaitPerson(
  context: BrowserContext,
  { closed, hasBegun }: { closed: Promise<void>; hasBegun: () => Promise<boolean> },
  { until, isStored, isInteractive, remote, tell }: WindowOptions,
): Promise<Page | undefined> {
  const done = new AbortController();
  void closed.then(() => done.abort());
  void remote?.handOver().then(() => done.abort());
  const byHand = isInteractive ? 'close it, or press Enter here' : 'close it';
  if (until === undefined) tell(`Log in in the window. Then ${byHand}.`);
  else if (!isStored) tell(`Log in in the window. It closes when it shows ${described(until)}.`);
  else tell(`Log in in the window. It closes when it shows the stored selector ${until}. If it stays open, ${byHand}.`);
  if (isInteractive && (until === undefined || isStored)) {
    void ask('', done.signal).then((line) => line !== undefined && done.abort());
  }
  try {
    for (const end = performance.now() + LOGIN_TIMEOUT_MS; ; await sleep(POLL_MS)) {
      const tab = await tabWith(until, context.pages());
      if (tab && !isStored && !remote) return tab;
      if (tab && !(await hasBegun())) {
        tell(`The window shows ${until} before the login, so it will stay open. When you are logged in, ${byHand}.`);
        until = undefined;
      } else if (tab && !(await tabWith(SECRET_FIELD, [tab]))) return tab;
      if (done.signal.aborted) return undefined;
      if (performance.now() < end) continue;
      const message = 'The login was not done within an hour, so nothing was saved. Log in again.';
      throw new PSPError(message, { code: 'login_unfinished' });
    }
  } finally {
    done.abort();
    remote?.takeBack();
  }
}

/** Opens the URL in an empty context, waits for the person, and reads the login. */
export async function observe(context: BrowserContext, url: string, options: WindowOptions): Promise<Found> {
  const { until, isStored } = options;
  const required = isStored ? undefined : until;
  await mirror(context, { everywhere: true });
  const secrets = await watchSecretFields(context, options.hasSignedOn);
  const [traffic, trail] = [new Traffic(), new Trail(context, siteAt(url))];
  const hosts = new ContactedHosts(context);
  passRequests(context, traffic);
  const [requests, known, page] = [traffic.record(context), new LastKnown(context), await context.newPage()];
  const [closed, proving] = [lastTabClosed(context), new Set<string>()];
  context.on('request', (request) => {
    if ('dpop' in request.headers()) proving.add(siteAt(frameOf(request)?.url() ?? request.url()));
  });
  const nameDenial = (failure: WebError) => {
    if (!/localStorage.*Access is denied/.test(failure.error().message)) return;
    context.off('weberror', nameDenial);
    options.tell("This browser denies storage to another site's frame. If the login needs that, it is not portable.");
  };
  context.on('weberror', nameDenial);
  await page.locator(required ?? 'html').count().catch(() => {
    throw invalid(`The selector "${required}" is invalid: use CSS, or a text as in "text=Sign out".`);
  });
  const browserContext = await readIdentity(context, STEP_TIMEOUT_MS);
  await focusPage(page);
  await page.goto(url, { waitUntil: 'commit' }).catch((failure: unknown) => {
    const why = /net::\w+/.exec(String(failure))?.[0];
    // The person can answer a question about a certificate or a password, or wait for a slow site.
    if (!why || /CERT|AUTH|ABORTED/.test(why)) return;
    const advice = 'Check the address, and the order: `login NAME URL`.';
    throw new PSPError(`Cannot open ${redacted(url)} (${why}). ${advice}`, { code: 'site_failed' });
  });
  await page.waitForLoadState('load', { timeout: LOOK_TIMEOUT_MS }).catch(ignore);
  const first = required && !options.remote
    ? undefined
    : (await readStorage({ context }, [], LOOK_TIMEOUT_MS).catch(ignore))?.state;
  const hasBegun = async () => {
    await known.look();
    const state = known.over(EMPTY_STATE);
    return hasSignsOfLogin(first ?? state, state, secrets());
  };
  const shown = await awaitPerson(context, { closed, hasBegun }, options);
  const shownAt = shown?.url();
  await known.look();
  options.tell('Reading the login. If a window appears, leave it open.');
  await traffic.rest(context, QUIET_MS);
  await known.look();
  const { otherTabs, ...window } = { ...secrets(), first };
  // A page may show the selector before it leaves the address of its callback.
  const last = shown
    ? ((await tabWith(until, [shown]))?.url() ?? shownAt)
    : otherTabs.map((tab) => tab.url()).findLast((it) => siteAt(it) === siteAt(url));
  const ending = last === undefined ? undefined : { url: last, isPosted: trail.isPosted(last) };
  const passed = shown && trail.sitesOf(shown);
  // The cluster must not learn what else the person has opened in the window, such as a mailbox.
  const contacted = hosts.from([siteAt(url), ...trail.sitesOf(page), ...(passed ?? [])]);
  const { visited, requested: urls, redeemers } = seenIn(requests);
  const requested = [...new Set(urls.map(hostOf))];
  const fromRequests = { requested, contacted, redeemers };
  const framed = framesWithoutToken(await askFrames(context, READ_FRAME), EMPTY_STATE)
    .map((origin) => ({ origin, wasShown: visited.map(siteAt).includes(siteAt(origin)) }));
  // A page that goes on running could spend the token that is saved.
  context.on('dialog', (dialog) => void dialog.accept().catch(ignore));
  await Promise.all(context.pages().map(unload));
  const reading = await readStorage({ context }, [], STEP_TIMEOUT_MS).catch(ignore);
  const unusable = reading && hasPortableKey(reading.state) ? [] : proving;
  const bound = [...new Set([...(await boundSites(context)), ...unusable])];
  if (!reading) {
    const cause = context.browser()?.isConnected() ? 'the storage could not be read' : 'the browser has ended early';
    const doubt = `${cause}, so the login may lack its last changes and its IndexedDB, or be bound to this device`;
    const state = known.over((await options.stored()).state);
    return { state: { ...state, browserContext }, seen: [], warnings: [], bound, doubt, ...fromRequests };
  }
  const missed = options.remote ? 'the login was not confirmed by' : 'the window was closed before it showed';
  const doubt = required && !shown ? `${missed} ${described(required)}` : undefined;
  const state = { ...reading.state, browserContext };
  const isConfirmed = Boolean(shown);
  return { ...reading, state, bound, doubt, window, isConfirmed, framed, ending, passed, ...fromRequests };
}

/** Opens a window, waits for the person, and ends the browser. */
export async function fromWindow(url: string, options: WindowOptions): Promise<Found> {
  if (options.signal?.aborted) throw cancelled();
  const { context, close } = await startPrivate(options.launch);
  try {
    return await unlessCancelled(observe(context, url, options), options.signal);
  } finally {
    await close();
  }
}

/** Reads a running browser, and leaves it as it is. `origins` are read also if no tab has shown them. */
export async function fromRunning(address: string, origins: string[], options: Sign & Person): Promise<Found> {
  const { until, isStored, tell, signal } = options;
  const host = /^\d+$/.test(address) ? `127.0.0.1:${address}` : address;
  const [url, sites] = [host.includes('://') ? host : `http://${host}`, [...new Set(origins.map(siteAt))]];
  const read = async (target: Target): Promise<Found> => {
    const tabs = target.context.pages().filter((page) => sites.includes(siteAt(page.url())));
    const shown = await tabWith(until, tabs);
    const tab = shown ?? tabs.at(-1);
    const isForm = tab && (isStored || !shown) && (await tabWith(SECRET_FIELD, [tab]));
    const [isConfirmed, ending] = [shown !== undefined && !isForm, tab && !isForm ? { url: tab.url() } : undefined];
    const doubt = until && !isStored && !shown ? `no tab of ${sites.join(', ')} shows ${described(until)}` : undefined;
    const browserContext = await readIdentity(target.context, STEP_TIMEOUT_MS);
    const reading = await readStorage(target, origins, STEP_TIMEOUT_MS);
    const bound = await boundSites(target.context);
    const framed = framesWithoutToken(await askFrames({ pages: () => tabs }, READ_FRAME), EMPTY_STATE)
      .map((origin) => ({ origin, wasShown: true }));
    return { ...reading, state: { ...reading.state, browserContext }, bound, doubt, isConfirmed, framed, ending };
  };
  const found = await switchAt(url);
  if (!found) return withTarget(url, STEP_TIMEOUT_MS, read);
  tell('A copy shares your own session, which can log out you or your agents. `--in chrome` avoids that.');
  return withOwnBrowser(found, { sites, tell, signal }, ({ browser }) =>
    read({ context: browser.contexts()[0] as BrowserContext, attached: browser }));
}
