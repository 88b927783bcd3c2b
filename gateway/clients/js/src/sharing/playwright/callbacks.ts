// Runs the user's `check` and `login`. A page that is still loading or refreshing is not taken for logged out.

import { setTimeout as sleep } from 'node:timers/promises';
import type { BrowserContext, Page } from 'playwright-core';
import { capture, step } from '../../browser.js';
import { PSPError, invalid } from '../../errors.js';
import type { NewLogin } from '../driver.js';
import { matches } from '../patterns.js';
import { redacted } from '../reasons.js';
import { hostOf } from '../states.js';
import type { UseOptions } from '../types.js';
import { guardScript } from './guard.js';
import { bounded, ignore } from './routes.js';
import { Traffic, frameOf } from './traffic.js';

/** After each false `check`, the page gets so long without a request, and is asked again. */
const RECHECK_QUIET_MS = [100, 300, 700];
/** A page may render late without any request, so a false `check` is repeated for at least this long. */
const RECHECK_MS = 5_000;
/** The time in which a page stores an answer or sends its next request. */
export const QUIET_MS = 150;

/** Collects the hosts to which tabs are sent. */
export function visitsOf(source: Page | BrowserContext): string[] {
  const hosts: string[] = [];
  (source as Page).on('request', (request) => {
    if (request.isNavigationRequest() && !frameOf(request)?.parentFrame()) hosts.push(hostOf(request.url()));
  });
  return hosts;
}

/** Opens the page for a callback. If a guessed one fails, the callback may still open its own. */
export async function visit(page: Page, url: string | undefined, guess: string | undefined): Promise<void> {
  const address = url ?? guess;
  if (address === undefined) return;
  const response = await page.goto(address).catch(async (failure: unknown) => {
    if (url !== undefined) throw failure;
    // Chromium's error page would interrupt the callback's own navigation.
    await page.waitForURL(/^chrome-error:/, { timeout: 1_000 }).catch(ignore);
  });
  const status = response?.status() ?? 0;
  if (status < 500 && status !== 429) return;
  const message = `${redacted(address)} answered with status ${status}, so the login is unknown. Try again later.`;
  throw new PSPError(message, { code: 'site_failed' });
}

/** Runs a callback of the user, and explains a timeout on the blank page. */
async function call(name: string, page: Page, callback?: (page: Page) => unknown): Promise<unknown> {
  try {
    return await callback?.(page);
  } catch (error) {
    if (!(error instanceof Error) || error.name !== 'TimeoutError' || page.url() !== 'about:blank') throw error;
    throw invalid(`\`${name}\` failed on a blank page: pass \`url\`, or open a page in it. ${error.message}`);
  }
}

/** Asks `check` until it is true or the page has come to rest. */
export async function passes(
  page: Page,
  check: NonNullable<UseOptions<Page>['check']>,
  rest: (quietMs: number) => Promise<void>,
): Promise<boolean> {
  const end = performance.now() + RECHECK_MS;
  for (let tries = 0; tries <= RECHECK_QUIET_MS.length || performance.now() < end; tries++) {
    if (tries > RECHECK_QUIET_MS.length) await sleep(QUIET_MS);
    if (tries > 0) await rest(RECHECK_QUIET_MS[tries - 1] ?? 0);
    const result: unknown = await call('check', page, check);
    if (result === undefined) throw invalid('`check` returned nothing: return whether the page is logged in.');
    if (typeof result === 'function' || 'waitFor' in Object(result)) {
      throw invalid('`check` returned a locator or a function, which is always true: call it, as in isVisible().');
    }
    if (result) return true;
  }
  return false;
}

/** Logs in, in a clean context. No other agent has this login yet, so its refresh requests go out as they are. */
export async function logIn(
  context: BrowserContext,
  { url, login, check }: UseOptions<Page>,
  { guess, patterns, timeoutMs }: { guess?: string; patterns: string[]; timeoutMs: number },
): Promise<(NewLogin & { lastUrl: string }) | { failedAt: string }> {
  const [traffic, visited, refreshed] = [new Traffic(context), visitsOf(context), new Set<string>()];
  const isRefresh = (address: string) => patterns.some((pattern) => matches(pattern, address));
  let isSealed = false;
  if (patterns.length > 0) {
    await bounded(context.addInitScript(guardScript(patterns)));
    await bounded(context.route(({ href }) => isRefresh(href), async (route) => {
      refreshed.add(hostOf(route.request().url()));
      if (isSealed) traffic.forget(route.request());
      else await route.fallback();
    }));
  }
  // A navigation or a capture in the middle of a refresh would keep the spent token.
  const rest = async (quietMs: number) => {
    const end = performance.now() + timeoutMs;
    for (;;) {
      await traffic.rest(quietMs);
      if (!traffic.running.some((request) => isRefresh(request.url()))) return;
      if (performance.now() < end) continue;
      throw new PSPError('The site did not answer a refresh during `login`. Try again later.', { code: 'site_failed' });
    }
  };
  const page = await step('open a page', timeoutMs, context.newPage());
  await visit(page, url, guess);
  await call('login', page, login);
  await rest(QUIET_MS);
  const lastUrl = page.url();
  if (check) {
    // The same tab, because two tabs could each send the token. `check` may navigate, too.
    await visit(page, url, guess ?? frontPageOf(lastUrl));
    await rest(QUIET_MS);
    if (!(await passes(page, check, rest))) return { failedAt: page.url().replace(/[?#].*|(?<=\/\/)[^/?#]*@/g, '') };
  }
  isSealed = true;
  await rest(QUIET_MS);
  return { state: await capture({ context }, [], timeoutMs), visited, refreshed: [...refreshed], lastUrl };
}

export function frontPageOf(url: string): string | undefined {
  return url.startsWith('http') ? new URL(url).origin : undefined;
}
