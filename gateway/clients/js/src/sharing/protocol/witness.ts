// Notes what a site's responses say about a login, at each host that the work visits. It has no I/O.

import type { SiteRequest, SiteResponse } from '../adapter.js';
import { isOpaque } from '../credentials.js';
import type { Cause } from '../explain.js';
import { addedHeaders, isChallenge, missingHeaders } from '../gates.js';
import { isSamePage, withoutSecrets } from '../pages.js';
import { redacted } from '../reasons.js';
import { hostOf } from '../states.js';
import type { WorkingCopy } from './copy.js';
import { recordOf } from './hosts.js';
import { type Purpose, isSignInPage, leadsToSignIn } from './requests.js';
import type { Load, Refusal } from './verdicts.js';

const MAX_VISITS = 32;

/**
 * Why a page has sent a request that seems to change the user.
 * - `named`: it only has such a name. A sign-in page may send one while it loads.
 * - `reaction`: it signs out after a refusal.
 * - `work`: the work has signed in or out.
 */
export type UserChange = 'named' | 'reaction' | 'work';

/** What has happened at one host of the login. */
export interface Visit {
  host: string;
  site: string;
  /** The hosts of the site that its pages have contacted. */
  contacted: Set<string>;
  /** The first page that the site has served, and that has not offered to sign in. */
  served?: Promise<string | undefined>;
  last: Load;
  /** The generation whose refresh token the site has refused. */
  refusedGeneration?: number;
  userChange?: UserChange;
  /** The last page that the site has refused. */
  refusedPage?: string;
  /** What has worked since: that page, or a token after a request that changes the user. */
  recovered?: 'page' | 'token';
  /** That of its last verdict. */
  cause?: Cause;
}

/** A request, as far as it matters here. */
export interface Seen {
  request: SiteRequest;
  kind: string;
  /** Set if it navigates a whole tab. */
  tab?: string;
  isRedirect?: boolean;
  changesUser?: boolean;
  /** The network has failed. A request that the page has given up has no response either. */
  hasFailed?: boolean;
}

/** Whether a status says that the site cannot serve anyone now. */
export const isOutage = (status: number): boolean => status >= 500 || status === 408 || status === 429;

/** The reason for a visit's requests that seem to change the user, after one more of them. */
export function userChangeAfter(earlier: UserChange | undefined, purpose: Purpose, isRefused: boolean): UserChange {
  if (purpose.hasSecret) return 'work';
  if (earlier === 'work' || earlier === 'reaction') return earlier;
  if (!purpose.signsOut) return 'named';
  return isRefused ? 'reaction' : 'work';
}

/** How a request that the site has served shows a login where there was none. */
function recoveryBy({ request: { url, headers }, tab, changesUser }: Seen, visit: Visit): Visit['recovered'] {
  if (changesUser) return undefined;
  if (tab) return isSamePage(url, visit.refusedPage) ? 'page' : undefined;
  const token = headers.authorization?.split(' ').at(-1) ?? '';
  return visit.userChange !== undefined && isOpaque(token) && !/graphql|gql/i.test(url) ? 'token' : undefined;
}

/** The visits of one context. */
export class Witness {
  readonly visits = new Map<string, Visit>();
  /** Tells whether the page that a tab is loading offers to sign in. */
  offersSignIn?: (tab: string) => Promise<boolean>;
  readonly #copy: WorkingCopy;

  constructor(copy: WorkingCopy) {
    this.#copy = copy;
  }

  /** Whether the response to a script's request can tell anything. */
  watches({ url, headers }: SiteRequest): boolean {
    const copy = this.#copy;
    return (
      'authorization' in headers ||
      /authorization/.test(headers['access-control-request-headers'] ?? '') ||
      /\/\.well-known\/|\/token\b/.test(url) ||
      copy.sites.names.includes(copy.siteOf(hostOf(url)))
    );
  }

  /** Notes a request, and returns what takes its response. `credential` is what the request has of the login. */
  sending(seen: Seen, credential?: Refusal['credential']): (reply?: SiteResponse) => void {
    const { request, tab, kind } = seen;
    const visit = tab ? this.#navigation(seen) : kind === 'script' ? this.#visitOf(request) : undefined;
    if (!visit) return () => undefined;
    const load = visit.last;
    const url = redacted(request.url);
    if (credential && (!tab || !isSignInPage(url))) visit.contacted.add(hostOf(url));
    return (reply) => {
      load.hasOutage ||= reply ? isOutage(reply.status) : seen.hasFailed;
      if (tab) Object.assign(load, { landed: hostOf(url), status: reply?.status });
      if (!reply || request.method === 'OPTIONS') return;
      if (reply.status < 300) {
        // GraphQL reports its errors with status 200.
        load.isAccepted ||= credential === 'token' && !/graphql|gql/i.test(url);
        if (visit.recovered !== 'page') visit.recovered = recoveryBy(seen, visit) ?? visit.recovered;
        if (!tab && load.refusal?.url === url) load.refusal = undefined;
        if (tab && request.method === 'GET')
          this.#noteServed(visit, hostOf(url) === visit.host ? request.url : load.url, tab);
      } else if (tab && isChallenge(reply)) {
        load.isGated = true;
      } else if ((credential ?? tab) && (reply.status === 401 || leadsToSignIn(reply))) {
        const cause = reply.status === 401 ? 'unauthorized' : 'sign_in_page';
        load.refusal ??= { cause, url, credential, isOfPage: tab !== undefined };
        visit.recovered = undefined;
        if (tab && !isSignInPage(url)) visit.refusedPage = request.url;
      }
    };
  }

  /** Notes the result of a refresh with the stored credential. `declined` may have other reasons than a logout. */
  refreshed(request: SiteRequest, holder: string, result: 'served' | 'declined' | 'refused'): void {
    const visit = this.#visitOf(request) ?? [...this.visits.values()].find(({ site }) => site === holder);
    if (!visit) return;
    visit.last.isAccepted = result === 'served';
    visit.last.refusal = result === 'served' ? undefined : { cause: 'refresh_refused', url: '' };
    visit.refusedGeneration = result === 'refused' ? this.generationOf(visit.site) : undefined;
  }

  /** Notes a request that may change the user, before the working copy does. */
  changingUser(request: SiteRequest, purpose: Purpose): void {
    const visit = this.#visitOf(request);
    if (!visit) return;
    visit.recovered = undefined;
    const earlier = this.isWorksOwn(visit.site, visit) ? 'work' : visit.userChange;
    visit.userChange = userChangeAfter(earlier, purpose, visit.last.refusal !== undefined);
  }

  /** Notes that a client has removed a site's login. Its open pages still show that. */
  outdate(site: string): void {
    for (const visit of this.at(site)) {
      visit.recovered = undefined;
      visit.last.isOutdated = true;
    }
  }

  /** Whether the work has signed in or out at a site, so that its pages say nothing about the stored login. */
  isWorksOwn(site: string, visit?: Visit): boolean {
    const copy = this.#copy;
    const mayBeOwn = (visit?.userChange ?? 'work') === 'work';
    if (copy.isIn(copy.cleared, site)) return true;
    return mayBeOwn && (copy.isIn(copy.own, site) || copy.isIn(copy.signedIn, site));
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
    const copy = this.#copy;
    const host = hostOf(url);
    if (!this.visits.has(host) && this.visits.size < MAX_VISITS) {
      const site = recordOf(copy, host)?.site ?? copy.siteOf(host);
      if (!copy.sites.anyInGroup(site, ({ stored }) => stored) || copy.only?.includes(site) === false) return undefined;
      this.visits.set(host, { host, site, contacted: new Set([host]), last: { url: withoutSecrets(url) } });
    }
    return this.visits.get(host);
  }

  /** Only a host without a page of its own needs one. */
  #noteServed(visit: Visit, url: string, tab: string): void {
    if (isSignInPage(url) || recordOf(this.#copy, visit.host)?.check) return;
    const unlessOffering = async () => ((await this.offersSignIn?.(tab)) ? undefined : withoutSecrets(url));
    visit.served = visit.served?.then((first) => first ?? unlessOffering()) ?? unlessOffering();
  }

  #visitOf({ url, headers }: SiteRequest): Visit | undefined {
    const host = hostOf(headers.origin ?? headers.referer ?? url);
    return [...this.visits.values()].find(({ last }) => last.tab && last.landed === host) ?? this.visits.get(host);
  }

  #navigation({ request: { url, headers }, tab, isRedirect }: Seen): Visit | undefined {
    const earlier = [...this.visits.values()].find(({ last }) => last.tab === tab);
    // A page's script can redirect, too.
    if (earlier && (isRedirect || (headers.referer && isSignInPage(url)))) {
      earlier.last.sight = undefined;
      return earlier;
    }
    if (earlier) earlier.last.tab = undefined;
    const visit = this.visit(url);
    if (!visit) return undefined;
    const added = addedHeaders(headers);
    const isGated = missingHeaders(recordOf(this.#copy, visit.host)?.check, added).length > 0;
    visit.last = { url: withoutSecrets(url), tab, headers: added, isGated };
    return visit;
  }
}
