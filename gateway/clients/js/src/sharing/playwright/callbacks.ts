// Runs the user's `check` and `login`. A page that is still loading or refreshing is not taken for logged out.

import { setTimeout as sleep } from 'node:timers/promises';
import type { BrowserContext, Page } from 'playwright-core';
import { capture, step } from '../../browser.js';
import { PSPError, invalid } from '../../errors.js';
import { ask, ignore, originOf, unload } from '../../tabs.js';
import type { NewLogin } from '../driver.js';
import { endpointOf } from '../patterns.js';
import { redacted } from '../reasons.js';
import { hostOf } from '../states.js';
import type { UseOptions } from '../types.js';
import { Traffic, frameOf } from './traffic.js';

/** After each false `check`, the page gets so long without a request, and is asked again. */
const RECHECK_QUIET_MS = [100, 300, 700];
/** A page may render late without any request, so a false `check` is repeated for at least this long. */
const RECHECK_MS = 5_000;
/** The time in which a page stores an answer or sends its next request. */
export const QUIET_MS = 150;
const FRAME_MS = 1_000;
const READ_FRAME = `({ origin: location.origin,
  localStorage: Object.entries(localStorage).map(([name, value]) => ({ name, value })) })`;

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
  { guess, timeoutMs }: { guess?: string; timeoutMs: number },
): Promise<(NewLogin & { lastUrl: string }) | { failedAt: string }> {
  const [traffic, visited, requested] = [new Traffic(context), visitsOf(context), new Set<string>()];
  let usesProofs = false;
  context.on('request', (request) => {
    if (['document', 'fetch', 'xhr'].includes(request.resourceType())) requested.add(endpointOf(request.url()));
    usesProofs ||= 'dpop' in request.headers();
  });
  // A navigation or a capture in the middle of a refresh would keep the spent token.
  const rest = (quietMs: number) => traffic.rest(quietMs);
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
  await rest(QUIET_MS);
  const framed = await storageOfFrames(context);
  // A page that goes on running could spend the token that is saved.
  await Promise.all(context.pages().map(unload));
  const state = await capture({ context }, [], timeoutMs);
  return { state, visited, requested: [...requested], framed, usesProofs, lastUrl };
}

/** The localStorage of the tabs' inner frames, as they see it. */
export async function storageOfFrames(context: BrowserContext): Promise<NewLogin['framed']> {
  const frames = context.pages().flatMap((page) => page.frames())
    .filter((frame) => frame.parentFrame() && originOf(frame.url()).length > 0);
  const found = await Promise.all(frames.map((frame) => ask<NewLogin['framed'][number]>(frame, READ_FRAME, FRAME_MS)));
  return found.flatMap((origin) => origin ?? []);
}

export function frontPageOf(url: string): string | undefined {
  return url.startsWith('http') ? new URL(url).origin : undefined;
}
