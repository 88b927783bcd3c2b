// The login's own check: the page at which a person's login has ended, and the selector that has confirmed it.

import { invalid } from '../errors.js';
import type { SessionApi, Sites } from '../sharing/api.js';
import { credentialNames } from '../sharing/credentials.js';
import type { Check } from '../sharing/explain.js';
import { isRepeatable, withoutSecrets } from '../sharing/pages.js';
import { isSignInPage } from '../sharing/protocol/requests.js';
import { hostOf } from '../sharing/states.js';
import { originOf } from '../tabs.js';
import { only } from './login-choice.js';
import type { Found } from './login-window.js';
import { siteAt, sitesOf } from './sites.js';

const bareHost = (url: string) => hostOf(url).replace(/^www\./, '');

/** A host's check can be under any site: that of its identity provider, if its own has no state. */
function checksOf(stored: Sites): (Check & { site: string })[] {
  return stored.names.flatMap((site) =>
    stored.status(site).hosts.flatMap(({ check }) => (check ? { ...check, site } : [])));
}

/** The page for a login without a URL. */
export function storedPage(name: string, stored: Sites): string {
  const pages = [...new Set(checksOf(stored).map(({ url }) => url))];
  if (pages.length > 1) throw invalid(`"${name}" has several pages. Add one as the URL: ${pages.join(' or ')}`);
  if (!pages[0]) throw invalid('Give a name and a URL, as in `login shop shop.example`. This name has no stored page.');
  return pages[0];
}

/** The stored selector of a URL's host, or else of its only subdomain with a check: the login may end there. */
export function storedSelector(stored: Sites, url: string): string | undefined {
  const checks = checksOf(stored).filter((it) => `.${bareHost(it.url)}`.endsWith(`.${bareHost(url)}`));
  return checks.find((it) => checks.length === 1 || bareHost(it.url) === bareHost(url))?.until;
}

/** The page that a check can open. */
export function pageOf({ ending, isConfirmed }: Found, start: string): string | undefined {
  const [origin] = originOf(ending?.url ?? '');
  if (!ending || !origin) return undefined;
  const fits = (url: string) => URL.canParse(url) && !isSignInPage(url) && isRepeatable(url);
  const last = !ending.isPosted && fits(ending.url) ? withoutSecrets(ending.url) : undefined;
  if (!isConfirmed) return siteAt(origin) === siteAt(start) ? last : undefined;
  return last ?? (originOf(start)[0] === origin && fits(start) ? withoutSecrets(start) : `${origin}/`);
}

/** A login that is saved. */
export interface Saved {
  found: Found;
  /** The URL that the person gave, or else the first site. */
  start: string;
  /** The selector that was tried. */
  until?: string;
  sites: string[];
  version: string;
  /** The sites before the save. */
  before: Sites;
}

/** Stores the check, and marks a confirmed version as good. A failure is only a warning. */
export async function remember(api: SessionApi, { found, start, until, sites, version, before }: Saved): Promise<void> {
  const { isConfirmed } = found;
  const url = pageOf(found, start);
  // Agents would not get what has logged that page in.
  const shown = siteAt(url ?? start);
  const hasLogin = found.bound.includes(shown) || credentialNames(only(found.state, [shown])).length > 0;
  if (isConfirmed && hasLogin && !sites.includes(shown)) {
    return api.warn('The selector was shown at a site that was not saved, so it confirms nothing. Try the login.');
  }
  const site = [shown, siteAt(start), ...sites].find((it) => sites.includes(it)) as string;
  const earlier = checksOf(before).filter((it) => url && hostOf(it.url) === hostOf(url));
  // A guess gives up only a selector that it has seen fail in its own window.
  const isKept = earlier.some((it) => it.until && !(found.window && it.until === until));
  if (url && (isConfirmed || (site === shown && !isKept))) {
    for (const holder of new Set([site, ...earlier.map((it) => it.site)])) {
      await api.storeCheck(holder, { url, until: isConfirmed ? until : undefined })
        .catch(({ message }: Error) => api.warn(`The login's check was not stored. ${message}`));
    }
  }
  // A guess must not take the mark from an earlier version: a rollback to `last-good` undoes a wrong guess.
  if (!isConfirmed) return;
  // The save has not ended the failure of a site that keeps no state.
  const ended = [siteAt(start)].filter((home) => sites.includes(home) ||
    (before.status(home).health === 'needs_login' && !sitesOf(found.state).includes(home)));
  for (const working of new Set([site, ...ended])) {
    await api.report({ site: working, status: 'ok', version, url })
      .catch(({ message }: Error) => api.warn(`The version was not marked as good. ${message}`));
  }
}
