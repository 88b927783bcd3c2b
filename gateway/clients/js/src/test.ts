// Playwright Test with a shared login: after `test.use({ login: 'shop' })`, each test runs inside `psp.use`.

import {
  type APIRequestContext, type BrowserContext, type BrowserContextOptions, type Page, type PlaywrightTestArgs,
  type PlaywrightTestOptions, type PlaywrightWorkerArgs, type PlaywrightWorkerOptions, type TestType, test as base,
} from '@playwright/test';
import type { UseOptions } from './sharing/types.js';
import { TestLogins, isPool, storedIdentity } from './test-logins.js';
import type { Identity } from './types.js';

export { expect } from '@playwright/test';

/** The wait for another worker's login does not count as a test's time. It is above the default wait for a lock. */
const FIXTURE_TIMEOUT_MS = 900_000;

/** A name with the options of `use`. `url` may be relative to `baseURL`, and `save` defaults to `rotations`. */
export interface TestLogin extends Omit<UseOptions<Page>, 'context' | 'login'> {
  /** The name of a login, or a pool such as `qa.*`. */
  name: string;
  /** Logs in, in a context that is not recorded. It gets `name` only from a pool. */
  login?: (page: Page, name: string) => unknown;
}

/** The options that this package adds to those of Playwright Test. */
export interface LoginOptions {
  /** The login of `context` and `page`. A test with an empty `storageState` runs without it. */
  login: string | TestLogin | undefined;
}

/** The fixtures that this package adds to those of Playwright Test. */
export interface LoginFixtures {
  /** The name of the login that `context` has. With a pool, it is the leased one. */
  loginName: string | undefined;
  /** Opens one more context, with another login. It is closed after the test. */
  openLogin: (login: string | TestLogin) => Promise<{ context: BrowserContext; name: string }>;
}

type Part = 'userAgent' | 'locale' | 'timezoneId';
type Use<T> = (value: T) => Promise<void>;

interface Internal {
  /** The test's login, its stored identity, and the parts of an identity that the test has not configured. */
  _pspPlan: { login?: TestLogin; identity?: Identity; unset: Part[]; name?: string };
  _pspLogins: TestLogins;
  /** Playwright's own. Unlike `browser.newContext`, it records videos. Older versions return the bare context. */
  _contextFactory: (options: BrowserContextOptions) => Promise<BrowserContext | { context: BrowserContext }>;
}

type Planned = Pick<Internal & PlaywrightTestOptions, '_pspPlan' | 'contextOptions'>;

const withName = (login: string | TestLogin) => (typeof login === 'string' ? { name: login } : login);

/** A new default for one of Playwright's options, which its types do not foresee. */
function option<T>(defaultOf: (fixtures: Planned) => T) {
  const fixture = ({ _pspPlan, contextOptions }: Planned, use: Use<T>) => use(defaultOf({ _pspPlan, contextOptions }));
  return [fixture, { option: true, box: true }] as unknown as typeof fixture;
}

/** A context takes an identity only when it is made. */
function identityOption(part: Part, fallback?: string) {
  return option(({ _pspPlan: { identity, unset }, contextOptions }) => {
    if (contextOptions[part] === undefined) unset.push(part);
    return contextOptions[part] ?? identity?.[part] ?? fallback;
  });
}

/** After `test.use({ request: loggedInRequest })`, the `request` fixture has the cookies of the test's login. */
export function loggedInRequest(
  { context }: { context: BrowserContext },
  use: (request: APIRequestContext) => Promise<void>,
): Promise<void> {
  return use(context.request);
}

/** Playwright's `test`, whose `context` and `page` have the login. */
export const test: TestType<
  PlaywrightTestArgs & PlaywrightTestOptions & LoginOptions & LoginFixtures,
  PlaywrightWorkerArgs & PlaywrightWorkerOptions
> = base.extend<LoginOptions & LoginFixtures & Internal>({
  login: [undefined, { option: true }],
  _pspPlan: [async ({ login: given, storageState: state }, use) => {
    const isSignedOut = state && typeof state === 'object' && !state.cookies?.length && !state.origins?.length;
    const login = given && !isSignedOut ? withName(given) : undefined;
    await use({ login, identity: login && !isPool(login) ? await storedIdentity(login.name) : undefined, unset: [] });
  }, { box: true }],
  userAgent: identityOption('userAgent'),
  locale: identityOption('locale', 'en-US'),
  timezoneId: identityOption('timezoneId'),
  serviceWorkers: option(({ _pspPlan, contextOptions }) =>
    contextOptions.serviceWorkers ?? (_pspPlan.login ? 'block' : 'allow')),
  _pspLogins: [async (
    { browser, baseURL, userAgent, locale, timezoneId, viewport, serviceWorkers, offline, _pspPlan, _contextFactory },
    use,
    testInfo,
  ) => {
    const logins = new TestLogins({
      browser,
      options: { baseURL, userAgent, locale, timezoneId, viewport, serviceWorkers },
      unset: _pspPlan.unset,
      isOffline: offline,
      newContext: (options) => _contextFactory(options).then((made) => ('context' in made ? made.context : made)),
      hasPassed: () => testInfo.status === 'passed',
    });
    await use(logins);
    await logins.end();
  }, { box: true, timeout: FIXTURE_TIMEOUT_MS }],
  context: [async ({ context, _pspPlan: plan, _pspLogins: logins }, use) => {
    if (!plan.login) return use(context);
    // Each login of a pool has its own identity, so it needs its own context.
    const opened = await logins.open(plan.login, isPool(plan.login) ? undefined : context);
    plan.name = opened.name;
    await use(opened.context);
    await opened.end();
  }, { scope: 'test', timeout: FIXTURE_TIMEOUT_MS }],
  loginName: ({ context, _pspPlan }, use) => use(context && _pspPlan.name),
  openLogin: ({ _pspLogins }, use) => use((login) => _pspLogins.open(withName(login))),
});
