// Which cookies a request gets, and which an answer may set (RFC 6265).
//
// The jar of tough-cookie cannot hold a browser's login: it takes a host's and a domain's cookie of one name for one.

import { isIP } from 'node:net';
import { Cookie as SetCookie, defaultPath, getPublicSuffix, pathMatch } from 'tough-cookie';
import { hostOf } from '../sharing/states.js';
import type { Cookie } from '../types.js';

/** Chromium's limits. */
const MAX_COOKIES = 3_300;
const MAX_COOKIE_BYTES = 4_096;
const MAX_AGE_SECONDS = 400 * 86_400;
const SAME_SITE: Record<string, Cookie['sameSite']> = { strict: 'Strict', none: 'None' };

/** Cookies by `keyOf`, the oldest first. */
export type Cookies = Map<string, Cookie>;

export const keyOf = ({ name, domain, path }: Cookie): string => JSON.stringify([name, domain, path]);
const isLive = ({ expires }: Cookie) => !(expires > 0 && expires <= Date.now() / 1000);

/** A domain with a leading dot includes its subdomains. */
function matches(host: string, domain: string): boolean {
  return domain.startsWith('.') ? `.${host}`.endsWith(domain) : host === domain;
}

function isSecure({ protocol, hostname }: URL): boolean {
  return protocol === 'https:' || /(^|\.)localhost$|^127(\.\d+){3}$|^\[::1\]$/.test(hostname);
}

/** A cookie that a frame has under another site is not for requests of its own. */
export function isFirstParty({ domain, partitionKey }: Cookie & { partitionKey?: string }): boolean {
  return !partitionKey || matches(hostOf(domain), `.${hostOf(partitionKey)}`);
}

/** The cookies for an address, those with the longest path first. */
export function cookiesFor(cookies: Cookies, url: URL): Cookie[] {
  return [...cookies.values()]
    .filter((it) => isLive(it) && matches(url.hostname, it.domain) && pathMatch(url.pathname, it.path))
    .filter((it) => !it.secure || isSecure(url))
    .sort((a, b) => b.path.length - a.path.length);
}

function domainOf(attribute: string | undefined, host: string): string | undefined {
  if (!attribute) return host;
  const isShared = !isIP(host) && attribute.includes('.') &&
    getPublicSuffix(attribute, { allowSpecialUseDomain: true, ignoreError: true });
  if (isShared) return matches(host, `.${attribute}`) ? `.${attribute}` : undefined;
  return attribute === host ? host : undefined;
}

/** Applies a `Set-Cookie` header, unless a browser would refuse it. */
export function receive(cookies: Cookies, url: URL, header: string): void {
  const parsed = SetCookie.parse(header);
  const domain = parsed && domainOf(parsed.domain ?? undefined, url.hostname);
  if (!parsed || !domain) return;
  const { key: name, value, secure, httpOnly } = parsed;
  const path = parsed.path ?? defaultPath(url.pathname);
  if (Buffer.byteLength(name + value) > MAX_COOKIE_BYTES || (/^__(secure|host)-/i.test(name) && !secure)) return;
  if (/^__host-/i.test(name) && (domain !== url.hostname || path !== '/')) return;
  const end = (parsed.expiryTime() ?? Infinity) / 1000;
  const expires = end === Infinity ? -1 : Math.floor(Math.max(1, Math.min(end, Date.now() / 1000 + MAX_AGE_SECONDS)));
  const sameSite = SAME_SITE[parsed.sameSite ?? ''] ?? 'Lax';
  const cookie = { name, value, domain, path, expires, httpOnly, secure, sameSite };
  const earlier = cookies.get(keyOf(cookie));
  if ((secure || earlier?.secure) && !isSecure(url)) return;
  if (!isLive(cookie)) cookies.delete(keyOf(cookie));
  else if (earlier || cookies.size < MAX_COOKIES) cookies.set(keyOf(cookie), { ...earlier, ...cookie });
}
