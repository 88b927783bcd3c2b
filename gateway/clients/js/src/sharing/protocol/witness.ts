// Concludes from a site's responses and pages whether a login works. It has no I/O.
//
// One sign of a logout is a doubt. Two are clear evidence, but only at the login's own page: another may ask for a
// password, or refuse this user, although the login works. docs/reference/health.md lists the signs.

import type { SiteRequest, SiteResponse } from '../adapter.js';
import type { Cause } from '../explain.js';
import { redacted } from '../reasons.js';
import { hostOf } from '../states.js';
import type { WorkingCopy } from './copy.js';
import { recordOf } from './hosts.js';
import { isSignInPage, leadsToSignIn } from './requests.js';

const MAX_VISITS = 32;

/** What a tab shows. */
export interface Sight {
  url: string;
  /** A form for a user and a password. */
  hasForm: boolean;
  /** That, or a link or button for signing in. */
  hasSignIn: boolean;
  hasSignOut: boolean;
  isBlank: boolean;
  /** Whether it has the selector of the login's own check, if that was tried. */
  hasUntil?: boolean;
}

/** A navigation, with its redirects and the requests of its page. */
export interface Load {
  /** The page that was asked for, without its query. */
  url: string;
  tab?: string;
  /** The host and the status of its last document. */
  landed?: string;
  status?: number;
  /** How the site has turned down the login's credentials. */
  refusal?: { cause: Cause; url: string; hasCredential: boolean };
  /** Whether the site has accepted a token since. */
  isAccepted?: boolean;
  hasOutage?: boolean;
  sight?: Sight;
  /** Whether the engine has opened the page itself, and has waited for it. */
  isProbe?: boolean;
  until?: string;
}

/** What has happened at one host of the login. */
export interface Visit {
  host: string;
  site: string;
  /** The hosts of the site that its pages have contacted. */
  contacted: Set<string>;
  /** The first page that was asked for, and the first one that the site has served. Neither is for signing in. */
  first?: string;
  served?: string;
  last: Load;
  /** The generation whose refresh token the site has refused. */
  refusedGeneration?: number;
  /** Whether its pages have only reacted to a refusal when they seemed to change the user, as by calling `/logout`. */
  isReaction?: boolean;
  /** That of its last verdict. */
  cause?: Cause;
}

export type Verdict = { status: 'ok'; cause?: undefined } | { status: 'needs_login' | 'unknown'; cause: Cause };

/** A request, as far as it matters here. */
export interface Seen {
  request: SiteRequest;
  kind: string;
  /** Set if it navigates a whole tab. */
  tab?: string;
  isRedirect?: boolean;
  /** The network has failed. A request that the page has given up has no response either. */
  hasFailed?: boolean;
}

export const isOutage = (status: number) => status >= 500 || status === 408 || status === 429;
export const isSamePage = (one: string, other = '') =>
  redacted(one).replace(/\/$/, '') === redacted(other).replace(/\/$/, '');

export class Witness {
  readonly visits = new Map<string, Visit>();
  readonly #copy: WorkingCopy;

  constructor(copy: WorkingCopy) {
    this.#copy = copy;
  }

  /** Whether the response to a script's request can tell anything. */
  watches({ url, headers }: SiteRequest): boolean {
    const copy = this.#copy;
    return 'authorization' in headers || /authorization/.test(headers['access-control-request-headers'] ?? '') ||
      /\/\.well-known\/|\/token\b/.test(url) || copy.sites.names.includes(copy.siteOf(hostOf(url)));
  }

  /** Notes a request, and returns what takes its response. `credential` is what the request has of the login. */
  sending(seen: Seen, credential?: 'token' | 'cookie'): (reply?: SiteResponse) => void {
    const { request, tab, kind } = seen;
    const visit = tab ? this.#navigation(seen) : kind === 'script' ? this.#visitOf(request) : undefined;
    const [load, url] = [visit?.last, redacted(request.url)];
    if (credential && (!tab || !isSignInPage(url))) visit?.contacted.add(hostOf(url));
    return (reply) => {
      if (!visit || !load) return;
      load.hasOutage ||= reply ? isOutage(reply.status) : seen.hasFailed;
      if (tab) [load.landed, load.status] = [hostOf(url), reply?.status];
      if (!reply || request.method === 'OPTIONS') return;
      if (reply.status < 300) {
        // GraphQL reports its errors with status 200.
        load.isAccepted ||= credential === 'token' && !/graphql|gql/i.test(url);
        if (!tab && load.refusal?.url === url) load.refusal = undefined;
        const isServed = tab && request.method === 'GET' && !isSignInPage(request.url);
        if (isServed) visit.served ??= hostOf(url) === visit.host ? url : visit.first;
      } else if ((credential ?? tab) && (reply.status === 401 || leadsToSignIn(reply))) {
        const cause = reply.status === 401 ? 'unauthorized' : 'sign_in_page';
        load.refusal ??= { cause, url, hasCredential: credential !== undefined };
      }
    };
  }

  /** Notes the result of a refresh with the stored credential. `declined` may have other reasons than a logout. */
  refreshed(request: SiteRequest, holder: string, result: 'served' | 'declined' | 'refused'): void {
    const visit = this.#visitOf(request) ?? [...this.visits.values()].find(({ site }) => site === holder);
    if (!visit) return;
    const refusal = result === 'served' ? undefined : { cause: 'refresh_refused', url: '', hasCredential: true };
    Object.assign(visit.last, { refusal, isAccepted: !refusal });
    visit.refusedGeneration = result === 'refused' ? this.generationOf(visit.site) : undefined;
  }

  /** Notes a request that may change the user, before the working copy does. */
  changingUser(request: SiteRequest, signsIn: boolean): void {
    const [copy, visit] = [this.#copy, this.#visitOf(request)];
    if (!visit) return;
    const isFirst = !copy.isIn(copy.own, visit.site) && !copy.isIn(copy.signedIn, visit.site);
    visit.isReaction = !signsIn && (visit.isReaction === true || (isFirst && visit.last.refusal !== undefined));
  }

  /** A number that grows with each refresh and each new login of a site's group. */
  generationOf(site: string): number {
    return this.#copy.groupOf(site).reduce((sum, it) => sum + this.#copy.sites.status(it).generation, 0);
  }

  /** The visits to the sites of a group. */
  at(site: string): Visit[] {
    return [...this.visits.values()].filter((visit) => this.#copy.groupOf(site).includes(visit.site));
  }

  /** Forgets what was seen with an earlier login: of these sites, or of all. */
  forget(sites?: string[]): void {
    for (const [host, { site }] of this.visits) if (sites?.includes(site) ?? true) this.visits.delete(host);
  }

  /** The visit at a page's host, if the login has that site. It begins if need be. */
  visit(url: string): Visit | undefined {
    const [copy, host] = [this.#copy, hostOf(url)];
    if (!this.visits.has(host) && this.visits.size < MAX_VISITS) {
      const site = recordOf(copy, host)?.site ?? copy.siteOf(host);
      if (!copy.sites.anyInGroup(site, ({ stored }) => stored) || copy.only?.includes(site) === false) return undefined;
      this.visits.set(host, { host, site, contacted: new Set([host]), last: { url: redacted(url) } });
    }
    return this.visits.get(host);
  }

  #visitOf({ url, headers }: SiteRequest): Visit | undefined {
    const host = hostOf(headers.origin ?? headers.referer ?? url);
    return [...this.visits.values()].find(({ last }) => last.tab && last.landed === host) ?? this.visits.get(host);
  }

  #navigation({ request: { url, method, headers }, tab, isRedirect }: Seen): Visit | undefined {
    const earlier = [...this.visits.values()].find(({ last }) => last.tab === tab);
    // A page's script can redirect, too.
    if (earlier && (isRedirect || (headers.referer && isSignInPage(url)))) {
      earlier.last.sight = undefined;
      return earlier;
    }
    if (earlier) earlier.last.tab = undefined;
    const visit = this.visit(url);
    if (!visit) return undefined;
    visit.last = { url: redacted(url), tab };
    if (method === 'GET' && !isSignInPage(url)) visit.first ??= redacted(url);
    return visit;
  }
}

/** What is known beside a visit. */
export interface Background {
  /** The login's own page, and whether an earlier agent has stored it. */
  page?: string;
  isStored: boolean;
  /** How many of the login's HttpOnly cookies the site has removed. `all` means that no credential is left. */
  cleared: 'none' | 'some' | 'all';
}

/** Judges the last load of a visit. There is no verdict without evidence. */
export function verdictOf({ last, refusedGeneration }: Visit, known: Background): Verdict | undefined {
  const { sight, refusal, status = 0, isProbe = false } = last;
  const showsLogin = sight?.hasUntil || (sight?.hasSignOut && sight.hasUntil === undefined);
  if (refusedGeneration !== undefined) {
    return { status: showsLogin ? 'unknown' : 'needs_login', cause: 'refresh_refused' };
  }
  const isMoved = sight !== undefined && !isSamePage(sight.url, last.url);
  const isAtSignIn = sight !== undefined && isSignInPage(sight.url);
  // A single sign-on passes through the sign-in page, and comes back.
  const refused = refusal?.cause === 'sign_in_page' && sight && !isAtSignIn ? undefined : refusal?.cause;
  if (sight?.hasUntil || (!refused && showsLogin && !sight.hasForm)) return { status: 'ok' };
  const isErrorPage = status > 401 && !(status === 403 && known.cleared !== 'none');
  if (showsLogin || (last.hasOutage && !refused) || isErrorPage || isSignInPage(last.url)) return undefined;
  const isContradicted = refused ?? (isAtSignIn || sight?.hasSignIn || sight?.hasUntil === false);
  if (last.isAccepted && !isContradicted) return { status: 'ok' };

  const signs = [
    refused === 'refresh_refused' && refused,
    sight?.hasForm && 'password_form',
    refused !== 'refresh_refused' && refused,
    (known.cleared === 'all' || (known.cleared === 'some' && sight?.hasSignIn)) && 'cleared',
    isAtSignIn && 'sign_in_page',
    sight?.hasUntil === false && 'check',
  ].filter(Boolean) as Cause[];
  const [cause] = signs;
  if (!cause) return undefined;
  // The work can empty the storage or open the form itself. So the site must have acted, or a probe must see it.
  const isBySite = refused !== undefined || signs.includes('cleared');
  const isClear = isBySite
    ? signs.length > 1 || sight?.hasSignIn || (isProbe && known.cleared === 'all')
    : isProbe && !sight?.hasSignOut && (known.isStored || isMoved);
  return { status: isClear && isSamePage(last.url, known.page) ? 'needs_login' : 'unknown', cause };
}
