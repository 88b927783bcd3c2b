// Divides storage states by site, and compares the parts. It has no I/O.

import type { Cookie, StorageState } from '../types.js';

export const EMPTY_STATE: StorageState = { cookies: [], origins: [] };

/** Chooses hosts. */
export type HostFilter = (host: string) => boolean;

/** The host of a URL, a cookie's domain or a host with a port. It is empty for anything else. */
export function hostOf(address: string): string {
  const url = address.includes('://') ? address : `http://${address.replace(/^\./, '')}`;
  return URL.canParse(url) ? new URL(url).hostname : '';
}

/** A partitioned cookie belongs to the site of its partition. */
function ownerOf(cookie: Cookie & { partitionKey?: string }): string {
  return hostOf(cookie.partitionKey ?? cookie.domain);
}

/** The longest of the known sites that has a host. An unknown host stands for its site: the server takes either. */
export function siteOf(host: string, known: string[]): string {
  return known.filter((site) => `.${host}`.endsWith(`.${site}`)).sort((a, b) => b.length - a.length)[0] ?? host;
}

/** Chooses the hosts of some of the known sites. */
export function within(sites: string[], known: string[]): HostFilter {
  return (host) => sites.includes(siteOf(host, [...known, ...sites]));
}

/** Chooses some hosts, their parent domains and their subdomains. A name such as `localhost` is no parent. */
export function relatedTo(hosts: string[]): HostFilter {
  const isBelow = (host: string, parent: string) => parent.includes('.') && host.endsWith(`.${parent}`);
  return (host) => hosts.some((it) => it === host || isBelow(host, it) || isBelow(it, host));
}

/** The sites that have anything in a state. */
export function sitesIn(state: StorageState, known: string[]): string[] {
  const hosts = [...state.cookies.map(ownerOf), ...state.origins.map(({ origin }) => hostOf(origin))];
  return [...new Set(hosts.filter(Boolean).map((host) => siteOf(host, known)))];
}

export function partOf(state: StorageState, has: HostFilter): StorageState {
  return {
    cookies: state.cookies.filter((cookie) => has(ownerOf(cookie))),
    origins: state.origins.filter(({ origin }) => has(hostOf(origin))),
  };
}

/** `state`, with some hosts as they are in `source`. */
export function splice(state: StorageState, source: StorageState, takes: HostFilter): StorageState {
  const [kept, taken] = [partOf(state, (host) => !takes(host)), partOf(source, takes)];
  return { cookies: [...kept.cookies, ...taken.cookies], origins: [...kept.origins, ...taken.origins] };
}

function cookieKey(cookie: Cookie): string {
  return JSON.stringify([ownerOf(cookie), cookie.domain, cookie.path, cookie.name]);
}

function sortedMembers(_: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** The values of a state by their places. A browser drops expired cookies, so they do not count. */
export function contentOf(state: StorageState): Map<string, string> {
  const live = state.cookies.filter(({ expires }) => !(expires >= 0 && expires * 1000 < Date.now()));
  const content = new Map(live.map((cookie) => [cookieKey(cookie), cookie.value]));
  for (const { origin, localStorage = [], sessionStorage = [], indexedDB } of state.origins) {
    for (const { name, value } of localStorage) content.set(`${origin} ${name}`, value);
    for (const { name, value } of sessionStorage) content.set(`${origin}/tab ${name}`, value);
    if (indexedDB?.length) content.set(origin, JSON.stringify(indexedDB, sortedMembers));
  }
  return content;
}

export function isEmpty(state: StorageState): boolean {
  return contentOf(state).size === 0;
}

/** Whether two states have the same names and values. */
export function isSame(one: StorageState, other: StorageState): boolean {
  const [ones, others] = [contentOf(one), contentOf(other)];
  return ones.size === others.size && [...ones].every(([place, value]) => others.get(place) === value);
}

/** The values of the entries that `earlier` lacks, or has with another value. */
export function newValues(state: StorageState, earlier: StorageState): string[] {
  const old = contentOf(earlier);
  return [...contentOf(state)].filter(([place, value]) => old.get(place) !== value).map(([, value]) => value);
}

/** Whether `state` has a value in each place in which `earlier` has one. */
export function supersedes(state: StorageState, earlier: StorageState): boolean {
  const content = contentOf(state);
  return [...contentOf(earlier).keys()].every((place) => content.has(place));
}

/** Whether a cookie now lasts a tenth longer. A sliding expiry must reach the store, but not after each visit. */
export function isProlonged(state: StorageState, earlier: StorageState): boolean {
  const now = Date.now() / 1000;
  const ends = new Map(earlier.cookies.map((cookie) => [cookieKey(cookie), cookie.expires]));
  return state.cookies.some((cookie) => {
    const end = ends.get(cookieKey(cookie)) ?? -1;
    return end > 0 && cookie.expires - now > 1.1 * (end - now);
  });
}
