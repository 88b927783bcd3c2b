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
export function ownerOf(cookie: Cookie & { partitionKey?: string }): string {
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

/** The origins of a state and the domains of its cookies, those of HttpOnly cookies first. */
export function addressesIn({ cookies, origins }: StorageState): string[] {
  const domains = [...cookies.filter(({ httpOnly }) => httpOnly), ...cookies].map(({ domain }) => domain);
  return [...new Set([...origins.map(({ origin }) => origin), ...domains])];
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

/** A new login, with what `stored` has of other hosts: staging and production are one site, but not one login. */
export function withUnvisited(state: StorageState, stored: StorageState, visited: string[]): StorageState {
  const hosts = [...visited, ...state.origins.map(({ origin }) => hostOf(origin))];
  const domains = new Set([...hosts, ...state.cookies.map(({ domain }) => domain)]);
  const isVisited = ({ domain }: Cookie) =>
    domains.has(domain) || (domain.startsWith('.') && hosts.some((host) => `.${host}`.endsWith(domain)));
  return {
    ...state,
    cookies: [...state.cookies, ...stored.cookies.filter((cookie) => !isVisited(cookie))],
    origins: [...state.origins, ...stored.origins.filter(({ origin }) => !domains.has(hostOf(origin)))],
  };
}

/** One cookie, item of storage or database. */
export interface Entry {
  /** Identifies it within a state. */
  place: string;
  host: string;
  name: string;
  /** Its value, for comparisons. */
  text: string;
  kind: 'cookies' | 'localStorage' | 'sessionStorage' | 'indexedDB';
  origin?: string;
  /** The object that the state has. */
  item: object;
}

export type Entries = Map<string, Entry>;

const KINDS = ['localStorage', 'sessionStorage', 'indexedDB'] as const;
const databaseTexts = new WeakMap<object, string>();

export function cookieKey(cookie: Cookie): string {
  return JSON.stringify([ownerOf(cookie), cookie.domain, cookie.path, cookie.name]);
}

export function isLive({ expires }: Cookie): boolean {
  return !(expires >= 0 && expires * 1000 < Date.now());
}

function sortedMembers(_: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}

function databaseText(database: object): string {
  if (!databaseTexts.has(database)) databaseTexts.set(database, JSON.stringify(database, sortedMembers));
  return databaseTexts.get(database) as string;
}

export function cookieEntry(item: Cookie): Entry {
  return { place: cookieKey(item), host: ownerOf(item), name: item.name, text: item.value, kind: 'cookies', item };
}

/** The entries of a state by their places. A browser drops expired cookies, so they do not count. */
export function entriesOf(state: StorageState): Entries {
  const entries = state.cookies.filter(isLive).map(cookieEntry);
  for (const { origin, ...stores } of state.origins) {
    for (const kind of KINDS) {
      for (const item of (stores[kind] ?? []) as { name: string; value: string }[]) {
        const [{ name }, text] = [item, kind === 'indexedDB' ? databaseText(item) : item.value];
        entries.push({ place: `${origin}/${kind} ${name}`, host: hostOf(origin), name, text, kind, origin, item });
      }
    }
  }
  return new Map(entries.map((entry) => [entry.place, entry]));
}

/** A state with the entries of `source` in these places. A place that `source` lacks becomes empty. */
export function withEntries(state: StorageState, source: Entries, places: Iterable<string>): StorageState {
  const taken = new Set(places);
  const added = [...taken].flatMap((place) => source.get(place) ?? []);
  const itemsOf = (kind: Entry['kind'], origin?: string) =>
    added.filter((it) => it.kind === kind && it.origin === origin).map(({ item }) => item);
  const cookies = [...state.cookies.filter((it) => !taken.has(cookieKey(it))), ...(itemsOf('cookies') as Cookie[])];
  const origins = new Map(state.origins.map((it) => [it.origin, it]));
  for (const origin of new Set([...origins.keys(), ...added.flatMap((it) => it.origin ?? [])])) {
    const changed: Record<string, unknown> = { origin, localStorage: [], ...origins.get(origin) };
    for (const kind of KINDS) {
      const kept = ((changed[kind] ?? []) as { name: string }[])
        .filter(({ name }) => !taken.has(`${origin}/${kind} ${name}`));
      const items = [...kept, ...itemsOf(kind, origin)];
      if (items.length > 0 || changed[kind]) changed[kind] = items;
    }
    origins.set(origin, changed as unknown as StorageState['origins'][number]);
  }
  return { ...state, cookies, origins: [...origins.values()] };
}

/** The places in which two states differ. */
export function differingPlaces(one: Entries, other: Entries): string[] {
  return [...new Set([...one.keys(), ...other.keys()])].filter((it) => one.get(it)?.text !== other.get(it)?.text);
}

/** The values of a state by their places. */
export function contentOf(state: StorageState): Map<string, string> {
  return new Map([...entriesOf(state)].map(([place, { text }]) => [place, text]));
}

export function isEmpty(state: StorageState): boolean {
  return contentOf(state).size === 0;
}

/** Whether two states have the same names and values. */
export function isSame(one: StorageState, other: StorageState): boolean {
  return differingPlaces(entriesOf(one), entriesOf(other)).length === 0;
}

/** Whether `state` has a value in each place in which `earlier` has one. */
export function supersedes(state: StorageState, earlier: StorageState): boolean {
  const content = contentOf(state);
  return [...contentOf(earlier).keys()].every((place) => content.has(place));
}

/** The cookies that now last a tenth longer. A sliding expiry must reach the store, but not after each visit. */
export function prolonged(cookies: Cookie[], earlier: Cookie[]): Cookie[] {
  const now = Date.now() / 1000;
  const ends = new Map(earlier.map((cookie) => [cookieKey(cookie), cookie.expires]));
  return cookies.filter((cookie) => {
    const end = ends.get(cookieKey(cookie)) ?? -1;
    return end > 0 && cookie.expires - now > 1.1 * (end - now);
  });
}
