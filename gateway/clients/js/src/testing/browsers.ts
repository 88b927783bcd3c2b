// Warns of contexts that a test makes by itself. They would get a `storageState`, but they do not get a login.

import type { Browser, BrowserType } from 'playwright-core';
import { warnOnce } from './client.js';

const watched = new WeakSet<Browser>();
/** The name of the running test's login, and the test's file. */
let running: { name: string; file: string } | undefined;

/** Notes the test that begins, or nothing for a test without a login. */
export function noteTest(test: typeof running): void {
  running = test;
}

/** `browser.newPage` calls `newContext`, too. The package's own calls name `storageState`. */
export function watchBrowser(browser: Browser): Browser {
  if (watched.has(browser)) return browser;
  watched.add(browser);
  const newContext = browser.newContext.bind(browser);
  browser.newContext = (options) => {
    if (running && !('storageState' in (options ?? {}))) {
      warnOnce(
        `${running.file}: browser.newContext() and browser.newPage() do not get the login "${running.name}". ` +
          'Use the fixture `openLogin()`, which also works in `beforeAll`. For a guest, pass an empty `storageState`.',
      );
    }
    return newContext(options);
  };
  return browser;
}

/** An override of the fixture `browser` would move the tests of Playwright's own `test` to other workers. */
export function watchLaunches(type: BrowserType): void {
  for (const method of ['launch', 'connect'] as const) {
    const open = type[method].bind(type) as (...rest: unknown[]) => Promise<Browser>;
    type[method] = (...rest: unknown[]) => open(...rest).then(watchBrowser);
  }
}
