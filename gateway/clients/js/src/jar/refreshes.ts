// Keeps a jar from spending a token that other agents have too: the site would end the login for all of them.

import { invalid } from '../errors.js';
import type { Sites } from '../sharing/api.js';
import { matches } from '../sharing/patterns.js';
import { siteOf } from '../sharing/states.js';
import { hasRotatingCookie } from '../sharing/treatments.js';

/** Whether a refresh has begun whose result the stored login lacks. */
export function isBehind(sites: Sites, site: string): boolean {
  return sites.anyInGroup(site, (it) => it.refreshState !== 'idle' || it.savedGeneration < it.generation);
}

/** The warning for a request whose cookie is known to rotate, so that the jar would spend it for all agents. */
export function rotationWarning(sites: Sites, url: URL): string | undefined {
  const site = siteOf(url.hostname, sites.names);
  if (!hasRotatingCookie(sites.status(site))) return undefined;
  return `${site} rotates its cookies, so a jar can log other agents out. Open, use and save the jar inside \`lock\`.`;
}

/** Refuses a request that matches a stored pattern, unless the jar has had the lock since its load. */
export function checkRefresh(name: string, sites: Sites, url: URL, isAlone: boolean): void {
  for (const site of sites.names) {
    const { stored, refresh } = sites.status(site);
    if (!refresh.some((pattern) => matches(pattern, url.href))) continue;
    const refusal = `Session "${name}": the refresh request of ${site} was not sent`;
    if (!isAlone) {
      throw invalid(`${refusal}, because agents share its token. Open, use and save the jar inside \`lock\`.`);
    }
    if (stored && isBehind(sites, site)) {
      throw invalid(`${refusal}: another refresh is not saved, so the token may be spent. ` +
        'Run `use`, or log in again.');
    }
  }
}
