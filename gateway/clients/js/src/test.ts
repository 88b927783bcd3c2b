// Playwright Test with a shared login: after `test.use({ login: 'shop' })`, each test runs inside `psp.use`.

import { relative } from 'node:path';
import {
  type APIRequestContext,
  type BrowserContext,
  type BrowserContextOptions,
  type Page,
  type PlaywrightTestArgs,
  type PlaywrightTestOptions,
  type PlaywrightWorkerArgs,
  type PlaywrightWorkerOptions,
  type TestInfo,
  type TestType,
  test as base,
  chromium,
  firefox,
  webkit,
} from '@playwright/test';
import { invalid } from './errors.js';
import type { UseOptions } from './sharing/types.js';
import { noteTest, watchBrowser, watchLaunches } from './testing/browsers.js';
import { storedIdentity, warnOnce } from './testing/client.js';
import { Lifetime } from './testing/lifetime.js';
import { TestLogins, type Wanted, isPool } from './testing/logins.js';
import { chooseState, depthOfLogin, ownSettings } from './testing/settings.js';
import { placeOf, watchFiles } from './testing/suites.js';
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
  /** The login of `context` and `page`. A `storageState` wins if it is set more narrowly, or is an empty object. */
  login: string | TestLogin | undefined;
}

/** The fixtures that this package adds to those of Playwright Test. */
export interface LoginFixtures {
  /** The name of the login that `context` has. With a pool, it is the leased one. */
  loginName: string | undefined;
  /**
   * Opens one more context, by default with the option `login`. It is closed after the test. One that `beforeAll` has
   * opened is closed after the `afterAll` hooks of that file or group.
   */
  openLogin: (login?: string | TestLogin) => Promise<{ context: BrowserContext; name: string }>;
}

type Part = 'userAgent' | 'locale' | 'timezoneId';
type Use<T> = (value: T) => Promise<void>;

interface Internal {
  /** The test's login, its stored identity, and the parts of an identity that the test has not configured. */
  _pspPlan: { login?: TestLogin; identity?: Identity; unset: Part[]; name?: string };
  _pspLogins: TestLogins;
  /** Playwright's own. Unlike `browser.newContext`, it records videos. Older versions return the bare context. */
  _contextFactory: (options?: BrowserContextOptions) => Promise<BrowserContext | { context: BrowserContext }>;
}

type Planned = Pick<Internal & PlaywrightTestOptions, '_pspPlan' | 'contextOptions'>;

const withName = (login: string | TestLogin) => (typeof login === 'string' ? { name: login } : login);
const fileOf = (testInfo: TestInfo) => relative(process.cwd(), testInfo.file);

/** The test's login, unless its storage state wins. */
function unlessOverridden(
  login: TestLogin,
  state: BrowserContextOptions['storageState'],
  testInfo: TestInfo,
): TestLogin | undefined {
  const { wins, warning } = chooseState(placeOf(testInfo).layers, state, login.name);
  if (warning) warnOnce(warning);
  return wins ? undefined : login;
}

/** A login that is an argument is made with all settings of its test. So is one that the test itself creates. */
function wish(login: TestLogin, source: 'option' | 'argument', testInfo: TestInfo): Wanted {
  const { layers } = placeOf(testInfo);
  const isMain = source === 'option';
  const depth = isMain && !login.create ? depthOfLogin(layers) : layers.length;
  const projects = testInfo.config.projects.map((project) => project.use);
  return { login, isMain, settings: ownSettings(layers, depth, projects) };
}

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
  _pspPlan: [
    async ({ login: given, storageState }, use, testInfo) => {
      const login = given ? unlessOverridden(withName(given), storageState, testInfo) : undefined;
      const identity = login && !isPool(login) ? await storedIdentity(login.name) : undefined;
      noteTest(login && { name: login.name, file: fileOf(testInfo) });
      await use({ login, identity, unset: [] });
      noteTest(undefined);
    },
    { box: true },
  ],
  userAgent: identityOption('userAgent'),
  locale: identityOption('locale', 'en-US'),
  timezoneId: identityOption('timezoneId'),
  serviceWorkers: option(
    ({ _pspPlan, contextOptions }) => contextOptions.serviceWorkers ?? (_pspPlan.login ? 'block' : 'allow'),
  ),
  // The file of a state that the login replaces may be gone.
  _contextFactory: [
    ({ _contextFactory, _pspPlan }, use) =>
      use((options) => _contextFactory(_pspPlan.login ? { storageState: undefined, ...options } : options)),
    { scope: 'test', box: true },
  ],
  _pspLogins: [
    async (
      { browser, baseURL, userAgent, locale, timezoneId, viewport, serviceWorkers, offline, _pspPlan, _contextFactory },
      use,
      testInfo,
    ) => {
      const place = placeOf(testInfo);
      const ofTest = new Lifetime();
      const ofHook = place.ofHook();
      const newContext = async (options: BrowserContextOptions) => {
        const blank = { ...options, storageState: undefined };
        const made = await (place.hook ? browser.newContext(blank) : _contextFactory(blank));
        return 'context' in made ? made.context : made;
      };
      const logins = new TestLogins({
        browser: watchBrowser(browser),
        options: { baseURL, userAgent, locale, timezoneId, viewport, serviceWorkers },
        unset: _pspPlan.unset,
        isOffline: offline,
        lifetime: ofHook ?? ofTest,
        mainLeaseTime: () => place.ofGroup() ?? ofTest,
        newContext,
        // A failure ends a group early, so its last test tells the result.
        hasPassed: () =>
          ofHook ? ['passed', 'skipped'].includes(base.info().status ?? '') : testInfo.status === 'passed',
      });
      await use(logins);
      await ofTest.end();
    },
    { box: true, timeout: FIXTURE_TIMEOUT_MS },
  ],
  context: [
    async ({ context, _pspPlan: plan, _pspLogins: logins }, use, testInfo) => {
      if (!plan.login) return use(context);
      // Each login of a pool has its own identity, so it needs its own context.
      const given = isPool(plan.login) ? undefined : context;
      const { value, end } = await logins.open({ ...wish(plan.login, 'option', testInfo), context: given });
      plan.name = value.name;
      await use(value.context);
      await end();
    },
    { scope: 'test', timeout: FIXTURE_TIMEOUT_MS },
  ],
  // `loggedInRequest` replaces this fixture, and only tests that use `request` run it.
  request: [
    ({ request, _pspPlan: { login } }, use, testInfo) => {
      if (login) {
        warnOnce(
          `${fileOf(testInfo)}: the fixture \`request\` does not get the login "${login.name}". ` +
            'Add `test.use({ request: loggedInRequest })`. For a guest, set an empty `storageState`. ' +
            'In `beforeAll`, use `(await openLogin()).context.request`.',
        );
      }
      return use(request);
    },
    { scope: 'test', box: true },
  ],
  loginName: ({ context, _pspPlan }, use) => use(context && _pspPlan.name),
  openLogin: ({ login: main, _pspLogins }, use, testInfo) =>
    use(async (other) => {
      const login = other ?? main;
      if (!login) throw invalid('`openLogin` has no login to open: pass one, or set the option `login`.');
      const { value } = await _pspLogins.open(wish(withName(login), other ? 'argument' : 'option', testInfo));
      return value;
    }),
});

watchFiles(base);
for (const type of [chromium, firefox, webkit]) watchLaunches(type);
