// Follows the cookies of a login. A shared one that a response replaces goes to the store and from there to all agents,
// together with what the response has renewed beside it. A separate one stays with its agent until the final save.
//
// `credential-table.ts` has each credential's state, and `cookie-rules.ts` makes the decisions. This file gathers their
// facts and applies their results.

import type { Cookie, StorageState } from '../../types.js';
import type { SiteRequest } from '../adapter.js';
import { hasRefreshToken } from '../credentials.js';
import { cookieKey, isLive, prolonged } from '../states.js';
import * as rules from './cookie-rules.js';
import type { Effect, Need, RequestKind } from './cookie-rules.js';
import type { WorkingCopy } from './copy.js';
import { type CookieOptions, type Credential, CredentialTable, type Followed } from './credential-table.js';
import {
  type Change,
  type Families,
  type Family,
  changeOf,
  cookiesOf,
  familiesOf,
  familyKey,
  familyName,
  isCredentialFamily,
  isCsrfName,
  isInHeader,
  isSentTo,
  replacement,
  sentAs,
  textOf,
} from './families.js';
import { isExpiredJwt, shapeOf } from './shapes.js';
import { Suspicions, type Target, attemptOf, reactionTo, tracesOf } from './suspicions.js';

/** Names of credentials that a rotation can bring back, after they had expired before the login was loaded. */
const RETURNING_NAME = /token|access|refresh|sess/i;

/** What the agent had got from the store of each family, when a request left. */
export type Carried = Map<string, string>;

/** A request that has its response, or has been given up. */
export interface Observation extends Target {
  /** Its `Cookie` header. */
  header: string;
  /** Whether it has a token in another header. */
  hasBearer: boolean;
  carried: Carried;
  /** `refused` is a 401 or a redirect to a sign-in. */
  result: 'accepted' | 'refused' | 'other';
  changesUser: boolean;
  /** It does nothing but refresh. */
  isRefresh: boolean;
  /** It has had no turn, and so no cookie that is known to rotate. */
  isCasual?: boolean;
  /** Its response has only prolonged cookies. */
  isMinor?: boolean;
}

/** What responses have changed that must be saved now. */
export interface Observed extends Change {
  hasRotated: boolean;
  /** Whether they have renewed a readable credential that stays with this agent. */
  hasKeptToken: boolean;
}

const hasToken = (family: Family) => ['token', 'holder'].includes(shapeOf(family));

/** The cookies of one context. */
export class Cookies {
  readonly table: CredentialTable;
  readonly suspicions = new Suspicions();
  readonly #copy: WorkingCopy;

  constructor(copy: WorkingCopy, options: CookieOptions) {
    this.#copy = copy;
    this.table = new CredentialTable(copy, options);
  }

  /** Whether the browser lacks a stored cookie. */
  get isBehind(): boolean {
    return this.#behind().length > 0;
  }

  /** The domains at which any request, also for an image, can rotate a cookie. */
  get busyDomains(): string[] {
    const busy = this.table.followed().filter((it) => this.#needOf(it, 'other'));
    return [...new Set(busy.flatMap(({ family }) => family.map(({ domain }) => domain)))];
  }

  /** The sites whose login has a cookie for a request. */
  sitesAt(url: string): string[] {
    return [...new Set(this.table.at(url).map(({ credential }) => credential.site))];
  }

  /** Whether a request must take a turn. */
  need(url: string, kind: RequestKind): Need | undefined {
    const needs = this.table.at(url).map((it) => this.#needOf(it, kind));
    return (['rotating', 'precaution', 'untried'] as const).find((need) => needs.includes(need));
  }

  /** Whether a request has a shared cookie with a value that the login lacks. A response has just replaced it. */
  isAhead({ url, headers: { cookie = '' } }: SiteRequest): boolean {
    const sent = cookie.split('; ');
    const isReplaced = ({ name, value }: Cookie) =>
      !sent.includes(`${name}=${value}`) && sent.some((pair) => pair.startsWith(`${name}=`));
    return this.table.at(url).some(({ family }) => this.table.isShared(family) && family.some(isReplaced));
  }

  /** Notes that the site has accepted a request in its turn. */
  noteTried(url: string, kind: RequestKind): void {
    for (const { credential } of this.table.at(url)) {
      credential.tried.add(kind);
      credential.learned.add('unchanged');
    }
  }

  /** Gives up trying a request's families, and so learns nothing of them. */
  skip(url: string): void {
    for (const { credential } of this.table.at(url)) credential.tried.add('document').add('script');
  }

  /** What a request has of the families at its host. Its response may also replace a cookie with another path. */
  carried(url: string): Carried {
    const address = new URL(url);
    const atHost = this.table.followed().filter(({ family }) => isAtHost(family, address));
    return new Map(atHost.map(({ credential: { key } }) => [key, textOf(this.table.base.get(key))]));
  }

  /**
   * Notes that the work has set or removed cookies. A site whose credential is among them is no longer followed. A test
   * has no final save, so the site's rotating cookies are still followed if it has left those alone.
   */
  noteOwn(before: Cookie[], after: Cookie[]): void {
    for (const { credential, family } of this.table.followed()) {
      const { key, site } = credential;
      if (textOf(familiesOf(before).get(key)) === textOf(familiesOf(after).get(key))) continue;
      const isSpendable = rules.rotates(this.table.evidenceOf(family)) || hasToken(family);
      if (this.#copy.isIsolated && !isSpendable) credential.state = 'dropped';
      else this.#copy.own.add(site);
    }
  }

  /** Notes a test's changes of the cookies that no response explains, as by a mock. */
  noteMocked(jar: Cookie[]): void {
    const explained = new Set(this.table.all.filter(({ state }) => state === 'diverged').map(({ key }) => key));
    const isExplained = (cookie: Cookie) => explained.has(familyKey(cookie));
    this.noteOwn([...this.#copy.base.cookies.filter((it) => !isExplained(it)), ...jar.filter(isExplained)], jar);
  }

  /** Notes that the context has these sites as they are stored, or all. */
  restored(sites?: string[]): void {
    for (const credential of this.table.all) {
      if (sites && !sites.includes(credential.site)) continue;
      credential.state = 'following';
      this.suspicions.leftLogin(credential.site);
    }
  }

  /** Whether the work has changed or removed a credential cookie of a site's group. */
  isAltered(site: string): boolean {
    const group = this.#copy.groupOf(site);
    const hasDropped = this.table.all.some((it) => it.state === 'dropped' && group.includes(it.site));
    return hasDropped || this.#copy.isIn(this.#copy.own, site);
  }

  /** Whether a request has credentials of the login, and all of them as the store or the site has set them. */
  isIntact({ url, headers: { cookie = '' } }: SiteRequest): boolean {
    const address = new URL(url);
    const due = [...this.table.base].filter(
      ([, it]) => isCredentialFamily(it) && it.some((one) => isSentTo(one, address)),
    );
    const isDue = ([key, family]: [string, Family]) =>
      textOf(family) === '' || isInHeader(family, cookie) || this.table.get(key)?.state === 'diverged';
    return due.length > 0 && due.every(isDue);
  }

  /** Whether a cookie is a credential of which each agent keeps its own. */
  isSeparate(cookie: Cookie): boolean {
    const family = this.table.familyOf(cookie);
    return isCredentialFamily(family) && !this.table.isShared(family);
  }

  /**
   * The separate cookies that the work has changed, with the cookies that may depend on them. They are saved all
   * together or not at all. With `mayOverwrite`, they are as good as any that another agent has saved.
   */
  bundleOf(ours: StorageState): { places: string[]; mayOverwrite: boolean } {
    const own = familiesOf(ours.cookies);
    const changed = ours.cookies.filter((cookie) => {
      const key = familyKey(cookie);
      return this.isSeparate(cookie) && textOf(own.get(key)) !== textOf(this.table.base.get(key));
    });
    const domains = new Set(changed.map(({ domain }) => domain));
    const bundle = [...ours.cookies, ...this.#copy.base.cookies].filter(
      (cookie) =>
        domains.has(cookie.domain) && (this.isSeparate(cookie) || this.table.mayTravel(this.table.familyOf(cookie))),
    );
    const isDoubtful = changed.some((cookie) => this.table.get(familyKey(cookie))?.state === 'overridden');
    // The agent still has the value that it was given, and the site may have spent that for the stored one.
    const isOvertaken = (key: string) =>
      textOf(own.get(key)) === textOf(this.table.base.get(key)) &&
      textOf(own.get(key)) !== textOf(this.table.stored.get(key));
    const hasOlder = bundle.some((cookie) => this.isSeparate(cookie) && isOvertaken(familyKey(cookie)));
    return { places: [...new Set(bundle.map(cookieKey))], mayOverwrite: !isDoubtful && !hasOlder && !this.isBehind };
  }

  /** The separate credentials of a site's group that could be spent, with the values that the agent was given. */
  suspectsAt(site: string): { credential: Credential; text: string }[] {
    const group = this.#copy.groupOf(site);
    return this.table
      .followed()
      .filter(
        ({ credential, family }) =>
          group.includes(credential.site) && rules.leavesTraces(this.table.evidenceOf(family)),
      )
      .map(({ credential }) => ({ credential, text: textOf(this.table.base.get(credential.key)) }));
  }

  /** The cookies to put into the browser. The base has them afterwards. */
  pull(jar: Cookie[]): Cookie[] {
    const present = familiesOf(jar);
    const taken: string[] = [];
    const renewedSites = new Set<string>();
    const behind = this.#behind().map(({ credential }) => credential);
    for (const credential of behind) {
      const { key, state } = credential;
      const isReplaced = textOf(this.table.base.get(key)) !== textOf(this.table.stored.get(key));
      if (!rules.takesStored({ state, isReplaced, own: this.#ownValue(key, present) })) continue;
      taken.push(key);
      credential.state = 'following';
      if (isReplaced) renewedSites.add(credential.site);
    }
    const isCompanion = (key: string) => this.table.isCompanion(this.table.stored.get(key) as Family);
    const companions = this.#companions(this.table.stored, renewedSites).filter(isCompanion);
    const cookies = [...taken, ...companions].flatMap((key) =>
      replacement(present.get(key), this.table.stored.get(key)),
    );
    const keys = [...behind.map(({ key }) => key), ...companions];
    const { entries, places } = changeOf(cookiesOf(this.table.base, keys), cookiesOf(this.table.stored, keys));
    this.#copy.rebase(entries, places);
    return cookies;
  }

  /** What responses have rotated or prolonged, and must be saved. `isOrdinary`: none of them was a refresh. */
  observe(jar: Cookie[], observations: Observation[], isOrdinary: boolean): Observed {
    const copy = this.#copy;
    const present = familiesOf(jar);
    const followed = this.table.followed();
    const hasChanged = (key: string) => textOf(present.get(key)) !== textOf(this.table.base.get(key));
    const isRefresh = !isOrdinary || followed.some((it) => hasToken(it.family) && hasChanged(it.credential.key));

    const effects = new Map<Credential, Effect>();
    for (const { credential, family } of followed) {
      const seen = observations.filter(({ carried }) => carried.has(credential.key));
      if (seen.length === 0 || copy.isIn(copy.superseded, credential.site)) continue;
      const isRefreshed = seen.some((it) => it.isRefresh && renews(it, present.get(credential.key)));
      if (isRefreshed && hasChanged(credential.key)) this.#noteRefreshed(credential, family);
      effects.set(credential, this.#effectOn({ credential, family }, present, seen, isRefresh));
    }
    const having = (wanted: Effect) =>
      [...effects.keys()].filter((it) => effects.get(it) === wanted && !copy.isIn(copy.own, it.site));
    for (const { site } of having('own')) {
      copy.own.add(site);
      this.suspicions.changedUser(site);
    }

    const rotated = having('rotated');
    const sites = new Set(rotated.map(({ site }) => site));
    const isRenewed = (key: string) => observations.some((it) => renews(it, present.get(key)));
    const along = [...this.#companions(present, sites), ...this.#returned(present, sites, isRefresh)].filter(isRenewed);
    for (const family of along.map((key) => present.get(key) as Family)) {
      if (this.table.mayTravel(family)) this.table.noteCompanion(family);
    }
    for (const [credential, effect] of effects) {
      this.#apply(credential, along.includes(credential.key) ? 'along' : effect, isOrdinary);
    }
    const keys = [...[...rotated, ...having('prolonged')].map(({ key }) => key), ...along];
    const hasKeptToken = having('diverged').some(
      ({ key }) =>
        !along.includes(key) && isRenewed(key) && ['jwt', 'json'].includes(shapeOf(present.get(key) as Family)),
    );
    const change = changeOf(cookiesOf(this.table.stored, keys), cookiesOf(present, keys));
    return { ...change, hasRotated: rotated.length > 0, hasKeptToken };
  }

  /** Notes what a response says about the cookies of its request. Call it once, after `observe` and before `pull`. */
  judge(jar: Cookie[], observation: Observation, nowMs: number): void {
    if (observation.changesUser) return;
    if (observation.result === 'accepted') this.#noteAccepted(familiesOf(jar), observation, nowMs);
    if (observation.result === 'refused') this.#noteRefused(observation, nowMs);
  }

  #noteAccepted(present: Families, observation: Observation, nowMs: number): void {
    const { url, header } = observation;
    for (const key of this.suspicions.accepted(observation, nowMs)) this.table.get(key)?.learned.add('refused');
    for (const { credential, family } of this.table.at(url)) {
      const evidence = this.table.evidenceOf(family);
      for (const lesson of rules.lessonsOfSuccess(rules.reasonOf(evidence))) credential.learned.add(lesson);
      const given = this.table.base.get(credential.key) ?? [];
      const isReplaced = isInHeader(given, header) && renews(observation, present.get(credential.key));
      if (isReplaced && credential.state === 'diverged' && rules.leavesTraces(evidence)) {
        this.suspicions.replaced(credential, attemptOf(textOf(given), observation, nowMs));
      }
    }
  }

  /** The browser may get the value of a separate cookie that another agent has saved meanwhile. */
  #noteRefused(observation: Observation, nowMs: number): void {
    const copy = this.#copy;
    for (const { credential, family } of this.table.at(observation.url)) {
      const { key, site, name } = credential;
      const sent = textOf(sentAs(family, observation.header));
      if (sent === '' || !rules.isSuspect(this.table.evidenceOf(family))) continue;
      if (this.#mayHaveExpired(site, observation, nowMs)) continue;
      const refusal = this.suspicions.refused(credential, attemptOf(sent, observation, nowMs));
      const newest = textOf(this.table.stored.get(key));
      const hasNewer =
        newest !== '' && newest !== textOf(this.table.base.get(key)) && !copy.isIn(copy.superseded, site);
      const reaction = reactionTo(refusal, tracesOf(copy.sites.status(site), name, refusal.value), hasNewer);
      if (reaction !== 'keep') credential.state = 'stale';
      if (reaction === 'try') refusal.stage = 'trial';
    }
  }

  /** A site with short-lived tokens refuses requests routinely, which says nothing about the cookies beside them. */
  #mayHaveExpired(site: string, { url, header, hasBearer }: Observation, nowMs: number): boolean {
    const copy = this.#copy;
    const hasExpiredJwt = this.table.at(url).some(({ family }) => isExpiredJwt(sentAs(family, header), nowMs));
    return hasBearer || hasExpiredJwt || hasRefreshToken(copy.part(copy.base, site));
  }

  #needOf({ credential, family }: Followed, kind: RequestKind): Need | undefined {
    const copy = this.#copy;
    const isSteady = copy.sites.status(credential.site).steady.includes(credential.name);
    const isSuperseded = copy.isIn(copy.superseded, credential.site);
    return rules.needOf(this.table.evidenceOf(family), {
      kind,
      isSuperseded,
      isTried: isSteady || credential.tried.has(kind),
    });
  }

  #behind(): Followed[] {
    return this.table.followed().filter(({ credential: { key, site, state }, family }) => {
      const old = this.table.base.get(key) ?? [];
      const newest = this.table.stored.get(key);
      if (!newest || this.#copy.isIn(this.#copy.superseded, site)) return false;
      const kept = prolonged(newest, old).length > 0 ? 'prolonged' : 'same';
      const stored = textOf(old) === textOf(newest) ? kept : 'new';
      return rules.isBehind({ state, stored, isShared: this.table.isShared(family) });
    });
  }

  /** The keys of the families at some sites that differ from the base, and may go along with a shared cookie. */
  #companions(families: Families, sites: Set<string>): string[] {
    const group = this.#copy.sites.withGroups([...sites]);
    const isCompanion = ([key, family]: [string, Family]) =>
      group.includes(this.table.siteOf(family)) &&
      textOf(family) !== textOf(this.table.base.get(key)) &&
      (this.table.stored.has(key) || isCsrfName(familyName(family[0] as Cookie))) &&
      this.table.mayTravel(family);
    return [...families].filter(isCompanion).map(([key]) => key);
  }

  /** The keys of the credentials that a rotation has brought back. */
  #returned(present: Families, sites: Set<string>, isRefresh: boolean): string[] {
    if (this.#copy.isIsolated && !isRefresh) return [];
    const hasReturned = ([key, family]: [string, Family]) =>
      sites.has(this.table.siteOf(family)) &&
      !this.table.stored.has(key) &&
      isCredentialFamily(family) &&
      family.some(({ name }) => RETURNING_NAME.test(name)) &&
      (this.table.isShared(family) || this.table.mayTravel(family));
    return [...present].filter(hasReturned).map(([key]) => key);
  }

  /** A script can store a sign-in's result in a cookie at any time after its response. */
  #isSetAtSignIn(family: Family): boolean {
    return family.some(({ httpOnly }) => !httpOnly) && this.#copy.isIn(this.#copy.signedIn, this.table.siteOf(family));
  }

  #ownValue(key: string, present: Families): rules.Holding['own'] {
    const own = present.get(key);
    if (textOf(own) === textOf(this.table.base.get(key))) return 'same';
    if (!own) return 'removed';
    return this.#isSetAtSignIn(own) ? 'signIn' : 'new';
  }

  #noteRefreshed(credential: Credential, family: Family): void {
    const login = this.#copy.part(this.#copy.base, credential.site);
    const tokenCookies = [...familiesOf(login.cookies).values()].filter(hasToken);
    const hasOtherToken = hasRefreshToken(login) || tokenCookies.length > 0;
    for (const lesson of rules.lessonsOfRefresh(this.table.evidenceOf(family), hasOtherToken)) {
      credential.learned.add(lesson);
    }
  }

  #effectOn({ credential, family }: Followed, present: Families, seen: Observation[], isRefresh: boolean): Effect {
    const { key, state } = credential;
    const evidence = this.table.evidenceOf(family);
    const own = present.get(key) ?? [];
    const newest = this.table.stored.get(key) ?? [];
    const value = this.#ownValue(key, present);
    const isNewest = textOf(own) === textOf(newest);
    const isShared = rules.isShared(evidence);
    // An agent's own value differs from the stored one in any case, so only the requests show whether it has changed.
    if (!isShared && state === 'diverged' && seen.every(({ header }) => isInHeader(own, header))) return 'none';
    const kept = isNewest && prolonged(own, newest).length > 0 ? 'prolonged' : 'same';
    const rotates = rules.rotates(evidence);
    const isSitesOwn = seen.some(({ isCasual }) => !isCasual) && (isRefresh || rotates);
    return rules.effectOf({
      value: isNewest || value === 'same' ? kept : value === 'removed' ? value : 'new',
      isShared,
      rotates,
      isSignIn: value === 'signIn' || seen.some(({ changesUser }) => changesUser),
      wasOutdated: newest.some(isLive) && !seen.some(({ carried }) => carried.get(key) === textOf(newest)),
      isRefused: state === 'overridden' || seen.every(({ result }) => result === 'refused'),
      mayBeMocked: this.#copy.isIsolated && !isSitesOwn,
    });
  }

  /** Gives a credential the state that follows from an effect, and notes what that shows about it. */
  #apply(credential: Credential, effect: Effect, isOrdinary: boolean): void {
    const stored = this.table.stored.get(credential.key);
    const reason = rules.reasonOf(this.table.evidenceOf(stored ?? (this.table.base.get(credential.key) as Family)));
    const lessons = rules.lessonsOf({ effect, reason, isOrdinary, wasStored: textOf(stored) !== '' });
    for (const lesson of lessons) credential.learned.add(lesson);
    credential.state = rules.stateAfter(credential.state, effect);
    if (effect === 'stale') this.#copy.overtaken.add(credential.site);
  }
}

/** Whether a family is one of a host, at any path. */
function isAtHost(family: Family, address: URL): boolean {
  return family.some((cookie) => isSentTo({ ...cookie, path: '/' }, address));
}

/** Whether a response can have set a family: it is one of that host, and the request did not have its value yet. */
function renews({ url, header }: Observation, family: Family = []): boolean {
  return isAtHost(family, new URL(url)) && !isInHeader(family, header);
}
