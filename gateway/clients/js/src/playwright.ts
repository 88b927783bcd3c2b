// Finds the Playwright that the user has installed. It is loaded only when a browser has to be attached.

import Module from 'node:module';
import { dirname, resolve } from 'node:path';
import type { BrowserType } from 'playwright-core';
import { PSPError } from './errors.js';

/** The first Playwright that reads IndexedDB. Older ones ignore the option. */
export const INDEXED_DB_SINCE = '1.51';

/** The folder of `playwright-core` within Playwright for Python. That package's program uses no other copy. */
const PYTHON_COPY = process.env.PSP_EDGE_PLAYWRIGHT;
/** How the user starts that Python. */
const PYTHON = process.env.PSP_EDGE_PYTHON;

/** The command that downloads Playwright's own Chromium. */
export const INSTALL_CHROMIUM =
  `${PYTHON && PYTHON_COPY ? `${PYTHON} -m playwright` : 'npx --no playwright-core'} install chromium`;

/** An installed copy of Playwright. */
export interface Installed {
  version: string;
  chromium: () => BrowserType;
  folder: () => string;
}

/** Whether the first of two versions is older. */
export function isOlder(version: string, than: string): boolean {
  return version.localeCompare(than, 'en', { numeric: true }) < 0;
}

/** The copies that this package or the working folder can import, the oldest first. */
export function installed(): Installed[] {
  const found: Installed[] = [];
  // An ESM bundle has no `__filename`. It is usually the main script.
  const own = typeof __filename === 'string' ? [__filename] : process.argv.slice(1, 2);
  // webpack would remove a direct call, because it cannot follow the argument.
  const createRequire = Module.createRequire.bind(Module);
  for (const load of [...own, 'index.js'].map((path) => createRequire(resolve(path)))) {
    for (const name of PYTHON_COPY ? [PYTHON_COPY] : ['playwright-core', 'playwright', '@playwright/test']) {
      try {
        const { version } = load(`${name}/package.json`) as { version: string };
        // A prerelease, such as 1.66.0-alpha, counts as its release.
        const release = version.replace(/-.*/, '');
        const folder = () => dirname(load.resolve(`${name}/package.json`));
        found.push({ version: release, folder, chromium: () => (load(name) as { chromium: BrowserType }).chromium });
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
  const command = PYTHON ? `${PYTHON} -m pip install -U playwright` : 'npm install playwright-core@latest';
  throw new PSPError(
    `This browser is read and written through Playwright 1.60 or later: run \`${command}\`. ` +
      'It downloads no browser. Cookies alone need no Playwright: see the option `format`.',
    { code: 'playwright_missing' },
  );
}

/** Refuses a Playwright with which `use` would remove the IndexedDB of a shared login. */
export function checkCanShare(): void {
  const version = installed().at(-1)?.version;
  if (version === undefined || !isOlder(version, INDEXED_DB_SINCE)) return;
  throw new PSPError(
    `Sharing a login needs Playwright ${INDEXED_DB_SINCE} or later, and ${version} is installed. ` +
      'Update it, or pass the result of `load` as `storageState`.',
    { code: 'playwright_missing' },
  );
}
