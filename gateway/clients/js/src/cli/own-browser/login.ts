// `login --in`: a second sign-in, in a private window of the person's running browser. Agents get a session of their
// own, so neither side spends the other's tokens. The result has nothing of a lent site.

import { ignore } from '../../tabs.js';
import { shareControl } from '../chromium.js';
import { only } from '../login-choice.js';
import { type Found, type WindowOptions, observe } from '../login-window.js';
import { siteAt, sitesOf } from '../sites.js';
import { type OwnBrowser, withOwnBrowser } from './attach.js';
import { Lending, type LendingOptions } from './lending.js';
import { switchOf } from './switch.js';

/** The settings of `fromOwnBrowser`. */
export interface OwnBrowserOptions extends WindowOptions, LendingOptions {
  /** The browser's name, or its user data folder. */
  browser: string;
  /** The sites that agents need for a login. */
  needs: (found: Found) => string[];
}

async function observePrivate({ browser }: OwnBrowser, url: string, options: WindowOptions): Promise<Found> {
  const context = await browser.newContext({ viewport: null });
  shareControl(context);
  try {
    return await observe(context, url, options);
  } finally {
    await context.close().catch(ignore);
  }
}

function without(found: Found, lent: string[]): Found {
  const isOwn = (site: string) => !lent.includes(site);
  return {
    ...found,
    state: only(found.state, sitesOf(found.state).filter(isOwn)),
    passed: found.passed?.filter(isOwn),
    framed: found.framed?.filter(({ origin }) => isOwn(siteAt(origin))),
    // A single sign-on can be complete before the first reading.
    window: found.window && { ...found.window, first: undefined },
  };
}

/** Opens a private window, waits for the person, and detaches. */
export async function fromOwnBrowser(url: string, options: OwnBrowserOptions): Promise<Found> {
  const { tell, signal } = options;
  return withOwnBrowser(await switchOf(options.browser), { tell, signal }, async (own) => {
    const lending = new Lending(own.connection, options);
    const { lent } = lending;
    signal?.addEventListener('abort', () => lending.end());
    // The terminal's next line may be the answer to a question, so Enter does not end this window.
    const window = { ...options, isInteractive: false, hasSignedOn: () => lent.length > 0 };
    const found = await observePrivate(own, url, window).finally(() => lending.end());
    if (lent.length === 0) return found;
    const needed = found.doubt ? [] : options.needs({ ...found, passed: found.passed ?? lent });
    const provider = needed.find((site) => lent.includes(site));
    if (provider === undefined) return without(found, lent);
    tell(`The site keeps no credential, so this login needs a session of its own at ${provider}. Sign in once more.`);
    return observePrivate(own, url, options);
  });
}
