// Playwright Test with a shared login: after `test.use({ login: 'shop' })`, each test runs inside `psp.use`.

import { type Page, test as base } from '@playwright/test';
import { PSP } from './client.js';
import { Lent } from './sharing/playwright/driver.js';
import type { UseOptions } from './sharing/types.js';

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

/** Playwright's `test`, whose `context` and `page` have the login. */
export const test = base.extend<LoginOptions>({
  login: [undefined, { option: true }],
  context: [async ({ browser, context, baseURL, login }, use, testInfo) => {
    if (!login) return use(context);
    const { name, ...options } = typeof login === 'string' ? { name: login, url: undefined } : login;
    const url = options.url !== undefined && baseURL ? new URL(options.url, baseURL).href : options.url;
    psp ??= new PSP();
    await psp.use(name, new Lent(browser, context), { ...options, url, context: { baseURL } }, async () => {
      await use(context);
      if (testInfo.status !== 'passed') throw TEST_FAILED;
    }).catch((error: unknown) => {
      if (error !== TEST_FAILED) throw error;
    });
  }, { scope: 'test', timeout: FIXTURE_TIMEOUT_MS }],
});
