// Tells apart the logins at the hosts of one site, such as staging and production.

import type { SiteStatus } from '../api.js';
import { credentialsOf } from '../credentials.js';
import type { SiteHost } from '../explain.js';
import { entriesOf, hostOf, partOf } from '../states.js';
import type { WorkingCopy } from './copy.js';

const bare = (host: string) => host.replace(/^www\./, '');
const isBroken = (host: SiteHost) => host.failing && host.failed?.status === 'needs_login';

/** The hosts of a site at which the login was made or has been used. */
function seenHosts(copy: WorkingCopy, site: string): string[] {
  return copy.sites.status(site).hosts.filter((it) => it.check ?? it.worked)
    .flatMap(({ host }) => host ?? []).map(bare);
}

/** The hosts of a site that have a login of their own. A cookie for a whole domain shows none. */
function ownHosts(copy: WorkingCopy, site: string): string[] {
  const { cookies, origins } = partOf(copy.stored.state, copy.within([site]));
  const state = { origins, cookies: cookies.filter(({ domain }) => !domain.startsWith('.')) };
  const stored = [...new Set([...entriesOf(state).values()].map(({ host }) => host))]
    .filter((host) => credentialsOf(partOf(state, (it) => it === host)).length > 0);
  return [...stored.map(bare), ...seenHosts(copy, site)];
}

/** What the server knows of a page's host, and under which site. That can be the site of its identity provider. */
export function recordOf(
  { sites }: Pick<WorkingCopy, 'sites'>, host: string,
): (SiteHost & { site: string }) | undefined {
  return sites.names.flatMap((site) => sites.status(site).hosts.map((it) => ({ ...it, site })))
    .find((it) => it.host !== undefined && bare(it.host) === bare(host));
}

/** Whether a site's login belongs to other hosts than these, so that a failure there says nothing about it. */
export function isElsewhere(copy: WorkingCopy, site: string, hosts: string[]): boolean {
  const [own, inSite] = [ownHosts(copy, site), hosts.filter((host) => copy.siteOf(host) === site)];
  return own.length > 0 && inSite.length > 0 && !inSite.some((host) => own.includes(bare(host)));
}

/** The same for an inference, which must not take a guest's cookie at another host for a login. */
export function isUnproven(copy: WorkingCopy, site: string, hosts: string[]): boolean {
  const seen = seenHosts(copy, site);
  return seen.length > 0 ? !hosts.some((host) => seen.includes(bare(host))) : isElsewhere(copy, site, hosts);
}

/** Whether a site needs a login, unless a page's host is known and only other hosts fail. */
export function needsLoginAt({ health, reason, hosts }: SiteStatus, url: string): boolean {
  const failing = hosts.filter(isBroken);
  const isSpared = reason === 'reported' && failing.length > 0 && failing.every(({ host }) => host) &&
    hosts.some((it) => !isBroken(it) && bare(it.host ?? '') === bare(hostOf(url)));
  return health === 'needs_login' && !isSpared;
}

/** What a site's report of `needs_login` means for an agent at a page, or at any page. */
export function reportFor(copy: WorkingCopy, site: string, url?: string): 'certain' | 'inferred' | 'elsewhere' {
  const failing = copy.sites.status(site).hosts.filter(isBroken);
  const [own, broken] = [ownHosts(copy, site), failing.map(({ host = '' }) => bare(host))];
  const spared = broken.every((host) => own.includes(host)) ? own.filter((host) => !broken.includes(host)) : [];
  if (failing.length === 0) return 'certain';
  if (url === undefined ? spared.length > 0 : spared.includes(bare(hostOf(url)))) return 'elsewhere';
  return failing.every((it) => it.failed?.inferred) ? 'inferred' : 'certain';
}
