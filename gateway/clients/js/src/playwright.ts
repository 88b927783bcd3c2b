// Finds the Playwright that the user has installed. It is loaded only when a browser has to be attached.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import type { BrowserType } from 'playwright-core';
import { PSPError } from './errors.js';

/** An installed copy of Playwright. */
export interface Installed {
  version: string;
  chromium: () => BrowserType;
}

/** Whether the first of two versions is older. */
export function isOlder(version: string, than: string): boolean {
  return version.localeCompare(than, 'en', { numeric: true }) < 0;
}

/** The copies that this package or the working folder can import, the oldest first. */
export function installed(): Installed[] {
  const found: Installed[] = [];
  for (const load of [createRequire(__filename), createRequire(join(process.cwd(), 'index.js'))]) {
    for (const name of ['playwright-core', 'playwright', '@playwright/test']) {
      try {
        const { version } = load(`${name}/package.json`) as { version: string };
        // A prerelease, such as 1.66.0-alpha, counts as its release.
        const release = version.replace(/-.*/, '');
        found.push({ version: release, chromium: () => (load(name) as { chromium: BrowserType }).chromium });
      } catch {
        // This one is not installed.
      }
    }
  }
  return found.sort((one, other) => (isOlder(one.version, other.version) ? -1 : 1));
}

/** The newest copy, to attach to a browser. */
export function newest(): Installed {
  const found = installed().at(-1);
  if (found && !isOlder(found.version, '1.60')) return found;
  throw new PSPError(
    'This browser is read and written through Playwright 1.60 or later: run `npm install playwright-core@latest`. ' +
      'It downloads no browser. Cookies alone need no Playwright: see the option `format`.',
    { code: 'playwright_missing' },
  );
}
