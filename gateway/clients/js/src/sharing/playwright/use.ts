// `psp.use` for JavaScript: checks the arguments, and runs an agent with Playwright as its adapter.

import type { Browser, BrowserContext, Page } from 'playwright-core';
import { invalid } from '../../errors.js';
import { checkCanShare } from '../../playwright.js';
import type { Agent } from '../agent.js';
import type { Sharing } from '../index.js';
import { checkFunction, checkUseOptions, settingsOf } from '../options.js';
import type { UseOptions } from '../types.js';
import { Lent, PlaywrightAdapter } from './adapter.js';

/** The arguments of `psp.use`, and what the client adds. */
export interface Use {
  name: string;
  browser: unknown;
  rest: unknown[];
  timeoutMs: number;
}

export async function use(sharing: Sharing, { name, browser, rest, timeoutMs }: Use): Promise<unknown> {
  const options = (rest.length > 1 ? (rest[0] ?? {}) : {}) as UseOptions<Page>;
  const work = rest.at(-1) as (context: BrowserContext) => unknown;
  if (typeof (browser as Browser | undefined)?.newContext !== 'function') {
    throw invalid('`use` needs a Playwright browser, as `await chromium.launch()` returns it: not a context, ' +
      'a page or `chromium` itself. Other tools have `lock`, `refresh` and `sites`.');
  }
  checkFunction('The last argument of `use`', work);
  checkUseOptions(options);
  checkCanShare();
  const [{ check, login }, isLent] = [options, browser instanceof Lent];
  const settings = settingsOf(options, { hasCheck: Boolean(check), hasLogin: Boolean(login), isLent });
  const adapter = new PlaywrightAdapter(browser as Browser, options, timeoutMs);
  const begin = (agent: Agent) => {
    if (browser instanceof Lent) browser.agent = agent;
    return work(agent.context as BrowserContext);
  };
  return sharing.use(name, { settings, lock: options.lock, adapter, work: begin }).finally(() => adapter.unguard());
}
