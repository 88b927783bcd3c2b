// Groups cookies into families: a cookie with its numbered chunks, whose count can change, and with its signature.

import type { Cookie } from '../../types.js';
import { isCredentialCookie, isOpaque, isTokenName } from '../credentials.js';
import { type Entries, cookieEntry, cookieKey, isLive, prolonged } from '../states.js';

const SESSION_NAME = /^(phpsessid|jsessionid|sid|session(_?id)?|auth|jwt)$/i;
const CSRF_NAME = /[cx]srf|antiforgery|requestverification/i;
/** These belong to one form or one sign-in, and so to one agent. */
const TRANSIENT_NAME = /nonce|verifi|correlation|flash|(^|[._-])state([._-]|$)/i;
const CHUNK_SUFFIX = /([._-]+|C)\d{1,2}$/;
const SIGNATURE_SUFFIX = /[._-]sig(nature)?$/i;

/** The cookies of one name, domain and path. */
export type Family = Cookie[];

/** Families by their keys. */
export type Families = Map<string, Family>;

/** Cookies that replace those in some places. */
export interface Change {
  entries: Entries;
  places: string[];
}

const familiesByList = new WeakMap<Cookie[], Families>();

/** The name under which a cookie's family is stored and shown. */
export function familyName({ name }: Cookie): string {
  return name.replace(SIGNATURE_SUFFIX, '').replace(CHUNK_SUFFIX, '');
}

/** Identifies a cookie's family within a state. */
export function familyKey(cookie: Cookie): string {
  return cookieKey({ ...cookie, name: familyName(cookie) });
}

/** All families of a list, which must not change afterwards. */
export function familiesOf(cookies: Cookie[]): Families {
  const known = familiesByList.get(cookies);
  if (known) return known;
  const families: Families = new Map();
  for (const cookie of cookies) {
    const key = familyKey(cookie);
    families.set(key, [...(families.get(key) ?? []), cookie]);
  }
  familiesByList.set(cookies, families);
  return families;
}

/** A family's unexpired names and values, for comparisons. It is empty if there are none. */
export function textOf(family: Family = []): string {
  const pairs = family.filter(isLive).map(({ name, value }) => `${name}=${value}`);
  return pairs.sort().join('; ');
}

/** Whether a cookie only signs another one. */
export function isSignature({ name }: Cookie): boolean {
  return SIGNATURE_SUFFIX.test(name);
}

/** Whether a name is that of a CSRF token. */
export function isCsrfName(name: string): boolean {
  return CSRF_NAME.test(name);
}

/** Whether a name is that of a value for one form or one sign-in. */
export function isTransientName(name: string): boolean {
  return TRANSIENT_NAME.test(name) && !isCsrfName(name);
}

/** Whether a name is that of a session or a token. */
export function isLoginName(name: string): boolean {
  return SESSION_NAME.test(name) || isTokenName(name);
}

/** Whether a cookie is a credential, whose changes the engine judges. */
export function isFollowed(cookie: Cookie): boolean {
  const isNamed = isLoginName(cookie.name) && isOpaque(cookie.value);
  return (isCredentialCookie(cookie) || isNamed) && !isCsrfName(cookie.name) && !isTransientName(cookie.name);
}

/** Whether a family has such a cookie. */
export function isCredentialFamily(family: Family): boolean {
  return family.some(isFollowed);
}

/** Whether a browser sends a cookie to an address. */
export function isSentTo({ domain, path }: Cookie, { hostname, pathname }: URL): boolean {
  const hasHost = domain.startsWith('.') ? `.${hostname}`.endsWith(domain) : hostname === domain;
  return hasHost && `${pathname}/`.startsWith(path.endsWith('/') ? path : `${path}/`);
}

/** Whether a request's `Cookie` header has all unexpired cookies of a family, and at least one. */
export function isInHeader(family: Family, header: string): boolean {
  const pairs = header.split('; ');
  const live = family.filter(isLive);
  return live.length > 0 && live.every(({ name, value }) => pairs.includes(`${name}=${value}`));
}

/** A family with the values that it has in a `Cookie` header. */
export function sentAs(family: Family, header: string): Family {
  const pairs = header.split('; ');
  return family.flatMap((cookie) => {
    const pair = pairs.find((it) => it.startsWith(`${cookie.name}=`));
    return pair === undefined ? [] : [{ ...cookie, expires: -1, value: pair.slice(cookie.name.length + 1) }];
  });
}

/** The cookies of some families. */
export function cookiesOf(families: Families, keys: string[]): Cookie[] {
  return [...new Set(keys)].flatMap((key) => families.get(key) ?? []);
}

/** What a browser must set to have `newest` in the place of `own`. */
export function replacement(own: Family = [], newest: Family = []): Cookie[] {
  if (textOf(own) === textOf(newest) && prolonged(newest, own).length === 0) return [];
  const surplus = own.filter((cookie) => !newest.some((it) => cookieKey(it) === cookieKey(cookie)));
  return [...surplus.map((cookie) => ({ ...cookie, expires: 1 })), ...newest];
}

/** The change from some cookies to others. */
export function changeOf(old: Cookie[], cookies: Cookie[]): Change {
  const entries = new Map(cookies.map((cookie) => [cookieKey(cookie), cookieEntry(cookie)]));
  return { entries, places: [...new Set([...old, ...cookies].map(cookieKey))] };
}
