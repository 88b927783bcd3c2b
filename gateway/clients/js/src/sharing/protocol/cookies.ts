// Follows the cookies of a login. One that a response replaces or prolongs goes to the store, and from there to all.
//
// A large cookie comes in numbered chunks whose count can change, so the chunks of one name are followed as a family.

import type { Cookie } from '../../types.js';
import type { SiteRequest } from '../adapter.js';
import { isCredentialCookie, isOpaque, isRefreshName, isTokenName } from '../credentials.js';
import { type Entries, cookieEntry, cookieKey, isLive, ownerOf, prolonged } from '../states.js';
import type { WorkingCopy } from './copy.js';

/** A cookie of this size can hold a token that the site's server spends on any page. */
const LARGE_BYTES = 400;
const SESSION_NAME = /^(phpsessid|jsessionid|sid|session(_?id)?|auth|jwt)$/i;
/** These belong to one form or one sign-in, and so to one agent. */
const PRIVATE_NAME = /[cx]srf|antiforgery|nonce|verifi|correlation|flash|(^|[._-])state([._-]|$)/i;

type Families = Map<string, Cookie[]>;

/** What a request had of each family when it left. */
export type Carried = Map<string, string>;

/** Why a request takes a turn: its cookie is known to rotate, could hold a token, or has not been tried yet. */
export type Need = 'rotating' | 'large' | 'untried';

/** A request that has its response, or has been given up. */
export interface Observation {
  carried: Carried;
  /** The site has turned the request down, so a new cookie is that of a visitor. */
  isRefusal: boolean;
  changesUser: boolean;
  /** It has had no turn, and so no cookie that is known to rotate. */
  isCasual?: boolean;
  /** Its response has only prolonged cookies. */
  isMinor?: boolean;
}

/** Cookies that replace those in some places. */
export interface Change {
  entries: Entries;
  places: string[];
}

export const familyName = ({ name }: Cookie) => name.replace(/([._-]+|C)\d{1,2}$/, '');
const familyKey = (cookie: Cookie) => cookieKey({ ...cookie, name: familyName(cookie) });
const signature = (family: Cookie[] = []) =>
  family.filter(isLive).map(({ name, value }) => `${name}=${value}`).sort().join('; ');

const isRefreshFamily = (family: Cookie[]) => family.some((it) => isRefreshName(familyName(it)));

export function isFollowed(cookie: Cookie): boolean {
  const isNamed = (SESSION_NAME.test(cookie.name) || isTokenName(cookie.name)) && isOpaque(cookie.value);
  return (isCredentialCookie(cookie) || isNamed) && !PRIVATE_NAME.test(cookie.name);
}

function familiesOf(cookies: Cookie[]): Families {
  const families: Families = new Map();
  for (const cookie of cookies) families.set(familyKey(cookie), [...(families.get(familyKey(cookie)) ?? []), cookie]);
  return new Map([...families].filter(([, family]) => family.some(isFollowed)));
}

export function isSentTo({ domain, path }: Cookie, { hostname, pathname }: URL): boolean {
  const hasHost = domain.startsWith('.') ? `.${hostname}`.endsWith(domain) : hostname === domain;
  return hasHost && `${pathname}/`.startsWith(path.endsWith('/') ? path : `${path}/`);
}

function changeOf(old: Cookie[], cookies: Cookie[]): Change {
  const entries = new Map(cookies.map((cookie) => [cookieKey(cookie), cookieEntry(cookie)]));
  return { entries, places: [...new Set([...old, ...cookies].map(cookieKey))] };
}

export class Cookies {
  /** A cookie of each family that was seen to rotate on an ordinary request. */
  readonly rotating = new Map<string, Cookie>();
  /** Whether an option says that a cookie rotates. */
  isNamed: (name: string) => boolean = () => false;
  readonly #copy: WorkingCopy;
  /** Families that a test has changed. */
  readonly #dropped = new Set<string>();
  /** The kinds of requests that each family has been tried with. */
  readonly #tried = new Map<string, Set<string>>();
  readonly #skipped = new Set<string>();
  /** Families that a response has changed in vain. They take the next stored value. */
  readonly #overridden = new Set<string>();
  /** Families that take the present one. */
  readonly #stale = new Set<string>();
  readonly #families = new WeakMap<Cookie[], Families>();

  constructor(copy: WorkingCopy) {
    this.#copy = copy;
  }

  /** Whether the browser lacks a stored cookie. */
  get isBehind(): boolean {
    return this.#behind().length > 0;
  }

  /** The domains at which any request, also for an image, can rotate a cookie. */
  get busyDomains(): string[] {
    const busy = [...this.#followed()].filter(([key, family]) => this.#needOf(key, family, 'other'));
    return [...new Set(busy.flatMap(([, family]) => family.map(({ domain }) => domain)))];
  }

  /** The families that were tried and have not rotated. */
  get steady(): Cookie[] {
    return [...this.#followed()].filter(([key]) => this.#tried.has(key) && !this.rotating.has(key))
      .flatMap(([, family]) => family.slice(0, 1));
  }

  /** The sites whose login has a cookie for a request. */
  sitesAt(url: string): string[] {
    return [...new Set(this.#at(url).map(([, family]) => this.#siteOf(family)))];
  }

  /** Whether a request must take a turn. `kind` is that of its resource. */
  need(url: string, kind: string): Need | undefined {
    const needs = this.#at(url).map(([key, family]) => this.#needOf(key, family, kind));
    return (['rotating', 'large', 'untried'] as const).find((need) => needs.includes(need));
  }

  /** Whether a request has a value that the login lacks. An earlier response has then just replaced that cookie. */
  isAhead({ url, headers: { cookie = '' } }: SiteRequest): boolean {
    const sent = cookie.split('; ');
    return this.#at(url).some(([, family]) => family.some(({ name, value }) =>
      !sent.includes(`${name}=${value}`) && sent.some((pair) => pair.startsWith(`${name}=`))));
  }

  noteTried(url: string, kind: string): void {
    for (const [key] of this.#at(url)) this.#tried.set(key, (this.#tried.get(key) ?? new Set<string>()).add(kind));
  }

  /** Gives up trying a request's families, and so learns nothing of them. */
  skip(url: string): void {
    for (const [key] of this.#at(url)) this.#skipped.add(key);
  }

  /** What a request has of the families at its host. Its response may also replace a cookie with another path. */
  carried(url: string): Carried {
    const [base, address] = [this.#in(this.#copy.base.cookies), new URL(url)];
    return new Map([...this.#followed()]
      .filter(([, family]) => family.some((cookie) => isSentTo({ ...cookie, path: '/' }, address)))
      .map(([key]) => [key, signature(base.get(key))]));
  }

  /**
   * Notes that the work has set or removed cookies. A site whose credential is among them is no longer followed. A test
   * has no final save, so the site's rotating cookies are still followed if it has left those alone.
   */
  noteOwn(before: Cookie[], after: Cookie[]): void {
    const [old, present] = [familiesOf(before), familiesOf(after)];
    for (const [key, family] of this.#followed()) {
      if (signature(old.get(key)) === signature(present.get(key))) continue;
      if (this.#copy.isIsolated && !this.#rotates(key, family) && !isRefreshFamily(family)) this.#dropped.add(key);
      else this.#copy.own.add(this.#siteOf(family));
    }
  }

  /** Whether the work has changed or removed a credential cookie of a site's group. */
  isAltered(site: string): boolean {
    const copy = this.#copy;
    const keys = [...familiesOf(copy.part(copy.base, site).cookies).keys()];
    return copy.isIn(copy.own, site) || keys.some((key) => this.#dropped.has(key));
  }

  /** Whether a request has cookies of the login, and all of them as the context was given them. */
  isIntact({ url, headers: { cookie = '' } }: SiteRequest): boolean {
    const [sent, address] = [cookie.split('; '), new URL(url)];
    const due = [...this.#in(this.#copy.base.cookies).values()].flat().filter((it) => isSentTo(it, address));
    return due.length > 0 && due.filter(isLive).every(({ name, value }) => sent.includes(`${name}=${value}`));
  }

  /** The cookies to put into the browser. One that a page has removed, or set at a sign-in, stays as it is. */
  pull(jar: Cookie[]): Cookie[] {
    const [present, base, stored] = [familiesOf(jar), this.#in(this.#copy.base.cookies), this.#stored];
    return this.#behind().flatMap((key) => {
      const [own = [], old = [], newest = []] = [present.get(key), base.get(key), stored.get(key)];
      const isRotated = signature(old) !== signature(newest) && own.length > 0 && !this.#isSetAtSignIn(own);
      const isTaken = isRotated || signature(own) === signature(old) || this.#overridden.has(key) ||
        this.#stale.has(key);
      for (const set of [this.#overridden, this.#stale]) set.delete(key);
      const { entries, places } = changeOf(old, newest);
      this.#copy.rebase(entries, places);
      if (!isTaken || (signature(own) === signature(newest) && prolonged(newest, own).length === 0)) return [];
      return [...own.filter((it) => !entries.has(cookieKey(it))).map((it) => ({ ...it, expires: 1 })), ...newest];
    });
  }

  /** What responses have rotated or prolonged, and must be saved. `isOrdinary`: none of them was a refresh. */
  observe(jar: Cookie[], observations: Observation[], isOrdinary: boolean): Change & { hasRotated: boolean } {
    const copy = this.#copy;
    const [present, base, stored] = [familiesOf(jar), this.#in(copy.base.cookies), this.#stored];
    const followed = this.#followed();
    const [rotated, longer] = [new Set<string>(), new Set<string>()];
    const isRefresh = !isOrdinary || [...followed].some(([key, family]) =>
      isRefreshFamily(family) && signature(present.get(key)) !== signature(base.get(key)));
    for (const key of new Set(observations.flatMap(({ carried }) => [...carried.keys()]))) {
      const [family, own = []] = [followed.get(key), present.get(key)];
      if (!family || copy.isIn(copy.superseded, this.#siteOf(family))) continue;
      const [site, seen] = [this.#siteOf(family), observations.filter(({ carried }) => carried.has(key))];
      const newest = signature(stored.get(key));
      const isRefused = this.#overridden.has(key) || seen.every(({ isRefusal }) => isRefusal);
      if (signature(own) === signature(base.get(key)) || signature(own) === newest) {
        if (signature(own) === newest && prolonged(own, stored.get(key) ?? []).length > 0) longer.add(key);
      } else if (seen.some(({ changesUser }) => changesUser) || this.#isSetAtSignIn(own)) {
        copy.own.add(site);
      } else if (newest !== '' && !seen.some(({ carried }) => carried.get(key) === newest)) {
        // The response to a replaced cookie never beats its successor.
        this.#stale.add(key);
        copy.overtaken.add(site);
      } else if (own.length === 0 || (isRefused && this.#needOf(key, family, 'other') !== 'rotating')) {
        this.#overridden.add(key);
      } else if (!copy.isIsolated || (seen.some((it) => !it.isCasual) && (isRefresh || this.#rotates(key, family)))) {
        rotated.add(key);
        this.#overridden.delete(key);
        if (isOrdinary && newest !== '' && !this.rotating.has(key)) this.rotating.set(key, own[0] as Cookie);
      }
    }
    // A rotation can bring back a cookie that had expired before the login was loaded.
    const sites = [...rotated].map((key) => this.#siteOf(present.get(key) ?? []));
    const added = [...present].filter(([key, family]) => !followed.has(key) && sites.includes(this.#siteOf(family)) &&
      (!copy.isIsolated || (isRefresh && !this.#dropped.has(key))) &&
      family.some(({ name }) => /token|access|refresh|sess/i.test(name)));
    const keys = [...rotated, ...longer, ...added.map(([key]) => key)]
      .filter((key) => !copy.isIn(copy.own, this.#siteOf(present.get(key) ?? [])));
    const change = changeOf(keys.flatMap((key) => stored.get(key) ?? []),
      keys.flatMap((key) => present.get(key) ?? []));
    return { ...change, hasRotated: keys.some((key) => rotated.has(key)) };
  }

  get #stored(): Families {
    return this.#in(this.#copy.given.cookies);
  }

  #in(cookies: Cookie[]): Families {
    if (!this.#families.has(cookies)) this.#families.set(cookies, familiesOf(cookies));
    return this.#families.get(cookies) as Families;
  }

  /** A script can store a sign-in's result in a cookie at any time after its response. */
  #isSetAtSignIn(family: Cookie[]): boolean {
    return family.some(({ httpOnly }) => !httpOnly) && this.#copy.isIn(this.#copy.signedIn, this.#siteOf(family));
  }

  #siteOf([cookie]: Cookie[]): string {
    return cookie ? this.#copy.siteOf(ownerOf(cookie)) : '';
  }

  /** The families of the login, except at sites where the work has one of its own. */
  #followed(): Families {
    const copy = this.#copy;
    if (copy.superseded.size + copy.own.size + this.#dropped.size === 0) {
      return new Map([...this.#in(copy.base.cookies), ...this.#stored]);
    }
    const stored = [...this.#stored].filter(([, family]) => !copy.isIn(copy.superseded, this.#siteOf(family)));
    const all = [...this.#in(copy.base.cookies), ...stored];
    return new Map(all.filter(([key, family]) =>
      !this.#dropped.has(key) && !copy.isIn(copy.own, this.#siteOf(family))));
  }

  #at(url: string): [string, Cookie[]][] {
    const address = new URL(url);
    return [...this.#followed()].filter(([, family]) => family.some((cookie) => isSentTo(cookie, address)));
  }

  #behind(): string[] {
    const [copy, base, stored] = [this.#copy, this.#in(this.#copy.base.cookies), this.#stored];
    return [...this.#followed()].filter(([key, family]) => {
      const [old = [], newest] = [base.get(key), stored.get(key)];
      if (!newest || copy.isIn(copy.superseded, this.#siteOf(family))) return false;
      return this.#stale.has(key) || signature(old) !== signature(newest) || prolonged(newest, old).length > 0;
    }).map(([key]) => key);
  }

  #rotates(key: string, family: Cookie[]): boolean {
    const { rotating } = this.#copy.sites.status(this.#siteOf(family));
    const names = family.flatMap((it) => [it.name, familyName(it)]);
    return this.rotating.has(key) || names.some((name) => rotating.includes(name) || this.isNamed(name));
  }

  #needOf(key: string, family: Cookie[], kind: string): Need | undefined {
    const [site, name] = [this.#siteOf(family), familyName(family[0] as Cookie)];
    const { steady } = this.#copy.sites.status(site);
    if (this.#rotates(key, family)) return 'rotating';
    if (this.#copy.isIn(this.#copy.superseded, site)) return undefined;
    if (signature(family).length >= LARGE_BYTES || (isRefreshName(name) && kind !== 'other')) return 'large';
    const isKnown = steady.includes(name) || this.#skipped.has(key) || this.#tried.get(key)?.has(kind);
    return isKnown || kind === 'other' ? undefined : 'untried';
  }
}
