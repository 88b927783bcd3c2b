// Playwright Test with a shared login: after `test.use({ login: 'shop' })`, each test runs inside `psp.use`.

import { type Page, type PlaywrightTestOptions, test as base } from '@playwright/test';
import { PSP } from './client.js';
import { members } from './errors.js';
import { identityOf } from './identity.js';
import { Lent } from './sharing/playwright/adapter.js';
import type { UseOptions } from './sharing/types.js';
import { Transport } from './transport.js';
import { WHOLE } from './whole.js';

export { expect } from '@playwright/test';

/** The wait for another worker's login does not count as a test's time. It is above the default wait for a lock. */
const FIXTURE_TIMEOUT_MS = 900_000;
const TEST_FAILED = new Error('The test has failed.');

/** The options that this package adds to those of Playwright Test. */
export interface LoginOptions {
  /** The name of a session, or that with the options of `use`. `url` may be relative to `baseURL`. */
  login: string | (Omit<UseOptions<Page>, 'context'> & { name: string }) | undefined;
}

let psp: PSP | undefined;

/** `use` reports a login that cannot be loaded. */
async function storedIdentity(name: string) {
  const loading = new Transport({}).send({ method: 'GET', name, query: { format: 'playwright', ...WHOLE } });
  return loading.then(({ text }) => identityOf(members(text)), () => undefined);
}

/** Service workers are blocked as in `use`, unless the project or the test chooses. */
function defaultForWorkers(
  { contextOptions, login }: LoginOptions & Pick<PlaywrightTestOptions, 'contextOptions'>,
  use: (policy: 'allow' | 'block') => Promise<void>,
): Promise<void> {
  return use(contextOptions.serviceWorkers ?? (login ? 'block' : 'allow'));
}

/** Playwright's `test`, whose `context` and `page` have the login. */
export const test = base.extend<LoginOptions>({
  login: [undefined, { option: true }],
  // Playwright's types do not foresee a new default for one of its own options.
  serviceWorkers: [defaultForWorkers, { option: true }] as unknown as typeof defaultForWorkers,
  // A context takes an identity only when it is made. Playwright prefers `userAgent` and its like to these options.
  contextOptions: async ({ contextOptions, login }, use) => {
    const identity = login ? await storedIdentity(typeof login === 'string' ? login : login.name) : undefined;
    await use({ ...identity, ...contextOptions });
  },
  context: [async (
    { browser, context, baseURL, login, userAgent, locale, timezoneId, viewport, serviceWorkers }, use, testInfo,
  ) => {
    if (!login) return use(context);
    const { name, ...options } = typeof login === 'string' ? { name: login, url: undefined } : login;
    const url = options.url !== undefined && baseURL ? new URL(options.url, baseURL).href : options.url;
    const own = { baseURL, userAgent, locale, timezoneId, viewport, serviceWorkers };
    psp ??= new PSP();
    await psp.use(name, new Lent(browser, context), { ...options, url, context: own }, async () => {
      await use(context);
      if (testInfo.status !== 'passed') throw TEST_FAILED;
    }).catch((error: unknown) => {
      if (error !== TEST_FAILED) throw error;
    });
  }, { scope: 'test', timeout: FIXTURE_TIMEOUT_MS }],
});
