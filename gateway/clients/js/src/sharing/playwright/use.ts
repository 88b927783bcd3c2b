// `psp.use` and `psp.lease` for JavaScript: checks the arguments, and runs an agent with Playwright as its adapter.

import type { Browser, BrowserContext, Page } from 'playwright-core';
import { NotLoggedInError, PSPError, invalid } from '../../errors.js';
import { checkCanShare } from '../../playwright.js';
import type { Agent } from '../agent.js';
import type { Sharing } from '../index.js';
import { checkFunction, checkUseOptions, hostsIn, settingsOf } from '../options.js';
import { hostOf } from '../states.js';
import type { LeaseOptions, UseOptions } from '../types.js';
import { Existing, Lent, PlaywrightAdapter } from './adapter.js';
import { type OwnSettings, TestAdapter } from './test-adapter.js';

/** The arguments of `psp.use`, and what the client adds. */
export interface Use {
  name: string;
  browser: unknown;
  rest: unknown[];
  timeoutMs: number;
  /** Set for the context of a test. */
  test?: OwnSettings;
}

interface Lease {
  pattern: string;
  options: LeaseOptions<Page, { baseURL?: string }>;
  signal?: AbortSignal;
}

/** The contexts in which a `use` runs. The engine can follow only one login in each. */
const busy = new WeakSet<object>();

function isContext(given: unknown): given is BrowserContext {
  return !('newContext' in Object(given)) && ['addCookies', 'browser'].every((method) => method in Object(given));
}

/** Takes the user's context for one `use`. */
function claim(context: BrowserContext): Existing {
  const browser = context.browser();
  if (!browser) throw invalid('This context has no browser: update Playwright, or pass a browser.');
  if (busy.has(context)) throw invalid('This context is in another `use`: wait for that, or pass its browser.');
  busy.add(context);
  return new Existing(browser, context);
}

function argumentsOf(method: 'use' | 'lease', { browser, rest }: Use) {
  const options = (rest.length > 1 ? (rest[0] ?? {}) : {}) as UseOptions<Page>;
  const work = rest.at(-1) as (context: BrowserContext, name?: string) => unknown;
  if (typeof (browser as Browser | undefined)?.newContext !== 'function' && !isContext(browser)) {
    throw invalid(
      `\`${method}\` needs a Playwright browser, as \`await chromium.launch()\` returns it, or a ` +
        'context: not a page or `chromium` itself, a list, or a promise that lacks its `await`. ' +
        'Other tools have `lock`, `refresh` and `sites`.',
    );
  }
  checkFunction(`The last argument of \`${method}\``, work);
  return { options, work };
}

export async function use(sharing: Sharing, call: Use): Promise<unknown> {
  const { name, browser, timeoutMs, test } = call;
  const { options, work } = argumentsOf('use', call);
  checkUseOptions(options);
  checkCanShare();
  const [{ check, login }, isLent] = [options, browser instanceof Lent];
  const traits = {
    isLent,
    isTest: test !== undefined,
    isExisting: isContext(browser),
    isHosted: browser instanceof Lent && browser.isHosted,
    newSites: browser instanceof Lent ? browser.newSites : undefined,
  };
  const settings = settingsOf(options, { hasCheck: Boolean(check), hasLogin: Boolean(login), ...traits });
  const target = isContext(browser) ? claim(browser) : (browser as Browser);
  const adapter = test
    ? new TestAdapter(target, options, timeoutMs, test)
    : new PlaywrightAdapter(target, options, timeoutMs);
  let context = adapter.lent;
  const begin = (agent: Agent) => {
    context = agent.context as BrowserContext;
    busy.add(context);
    if (browser instanceof Lent) browser.agent = agent;
    return work(context);
  };
  return sharing.use(name, { settings, lock: options.lock, adapter, work: begin }).finally(() => {
    adapter.unguard();
    adapter.hooks.undo();
    if (context) busy.delete(context);
  });
}

/** Calls `useOne` with one leased login after another, until it calls `begin`. */
export function leasing<T>(
  sharing: Sharing,
  { pattern, options, signal }: Lease,
  useOne: (name: string, options: UseOptions<Page>, begin: () => void) => Promise<T>,
): Promise<T> {
  const given = options as UseOptions<Page>;
  checkUseOptions(given);
  if (given.create || given.waitForLogin) {
    throw invalid('A pool takes neither `create` nor `waitForLogin`: pass `login`, or `waitSeconds`.');
  }
  const { login, lock, sites, url = options.context?.baseURL ?? '' } = options;
  const hosts = [hostOf(url), ...(sites ? hostsIn('sites', sites) : [])];
  return sharing.lease<T>(pattern, { hosts, canLogIn: Boolean(login), lock, signal }, async (name) => {
    let [hasBegun, hasLoggedIn] = [false, false];
    const logIn =
      login &&
      ((page: Page) => {
        hasLoggedIn = true;
        return login(page, name);
      });
    try {
      return { result: await useOne(name, { ...options, login: logIn }, () => (hasBegun = true)) };
    } catch (error) {
      const isRefusal = error instanceof NotLoggedInError || (hasLoggedIn && !(error instanceof PSPError));
      if (hasBegun || !isRefusal) throw error;
      return { refusal: error };
    }
  });
}

export function lease(sharing: Sharing, call: Use): Promise<unknown> {
  const { options, work } = argumentsOf('lease', call);
  return leasing(sharing, { pattern: call.name, options }, (name, its, begin) => {
    const rest = [
      its,
      (context: BrowserContext) => {
        begin();
        return work(context, name);
      },
    ];
    return use(sharing, { ...call, name, rest });
  });
}
