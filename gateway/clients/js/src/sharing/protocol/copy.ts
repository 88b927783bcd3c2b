// The working copy: what one context has of a login, and how that relates to the stored one.
//
// Rotations continue a login, and a context may take them over. A save that replaces the login may be another user's,
// so from then on the site is `superseded`, and only a restore brings it up to date.

import type { StorageState } from '../../types.js';
import { NO_VERSION, Sites, type Snapshot } from '../api.js';
import { credentialsOf, keepsLogin } from '../credentials.js';
import {
  EMPTY_STATE,
  type Entries,
  type Entry,
  type HostFilter,
  differingPlaces,
  entriesOf,
  isEmpty,
  isSame,
  partOf,
  siteOf,
  splice,
  supersedes,
  withEntries,
  within,
} from '../states.js';
import type { StoredAnswer } from './answers.js';
import type { Purpose } from './requests.js';

/** The site that a session's login is for, if only one group can be meant. */
export function onlySite({ state, sites }: Snapshot): string | undefined {
  const stored = sites.names.filter((site) => sites.status(site).stored);
  const withLogin = stored.filter((site) => {
    const { cookies, origins } = partOf(state, within([site], sites.names));
    return origins.length > 0 || cookies.some(({ httpOnly }) => httpOnly);
  });
  const [first, ...others] = withLogin.length > 0 ? withLogin : stored;
  return first && others.every((site) => sites.status(first).group.includes(site)) ? first : undefined;
}

export class WorkingCopy {
  /** What the server said last. */
  stored: Snapshot = { state: EMPTY_STATE, version: NO_VERSION, sites: new Sites(), warnings: [] };
  /** What the context has got from the store or given to it. Any difference is a change by the work. */
  base: StorageState = EMPTY_STATE;
  /** Sites whose stored login is another one than the context's. */
  readonly superseded = new Set<string>();
  /** Sites at which the work has signed in or out, so that their cookies are its own. */
  readonly own = new Set<string>();
  /** Sites to which the work has sent a request that signs in or out. */
  readonly signedIn = new Set<string>();
  /** Those of them whose last such request was a sign-out. */
  readonly signedOut = new Set<string>();
  /** Sites that have redeemed a code, and so may have got tokens of their own. */
  readonly granted = new Set<string>();
  /** The origins whose servers have received an authorization code. */
  readonly redeemers = new Set<string>();
  /** Sites whose page has seen a refresh fail for a passing reason. A logout there says nothing about the login. */
  readonly doubtful = new Set<string>();
  /** Sites that have refused a cookie which another agent had replaced. The same holds for them. */
  readonly overtaken = new Set<string>();
  /** Sites that have logged the context out. Its state there is a guest's. */
  readonly ended = new Set<string>();
  /** Sites that may have logged the context out. */
  readonly doubted = new Set<string>();
  /** Sites whose last page has met an outage, or was at a host that the login is not for. They count as `doubtful`. */
  readonly excused = new Set<string>();
  /** Sites whose credentials a client has removed, with the time of that. Only the site can end their login. */
  readonly cleared = new Map<string, number>();
  /** Set while a test runs. Only what the site does to the stored credentials is then a rotation. */
  isIsolated = false;
  /** The sites that the context gets, if not all. A test's trace records whatever its context has. */
  only?: string[];
  /** The generation of each site's newest response that the context's pages have got. */
  readonly shown = new Map<string, number>();
  /** The sites of hosts, as the server names them. */
  readonly sitesByHost = new Map<string, string>();
  /** The generation up to which each site's stored responses are known. */
  readonly #followed = new Map<string, number>();
  /** The version that the context was last given as a whole. */
  #version?: string;
  /** The last result of `given`. What is derived from a state is cached by that object. */
  #given?: { state: StorageState; only: string[]; part: StorageState };

  get sites(): Sites {
    return this.stored.sites;
  }

  set sites(sites: Sites) {
    // Newer generations must come through `learn`.
    if (sites.body.version === this.stored.version) this.stored = { ...this.stored, sites };
  }

  /** What the context gets of the stored state. */
  get given(): StorageState {
    const { state } = this.stored;
    const { only } = this;
    if (!only) return state;
    if (this.#given?.state === state && this.#given.only === only) return this.#given.part;
    const has = this.within(only);
    const { credentials } = state as { credentials?: { rpId: string }[] };
    const passkeys = credentials && { credentials: credentials.filter(({ rpId }) => has(rpId)) };
    this.#given = { state, only, part: { ...state, ...partOf(state, has), ...passkeys } };
    return this.#given.part;
  }

  get known(): string[] {
    return [...this.sites.names, ...this.sitesByHost.values()];
  }

  siteOf(host: string): string {
    return siteOf(host, this.known);
  }

  groupOf(site: string): string[] {
    return this.sites.withGroups([site]);
  }

  within(sites: string[]): HostFilter {
    return within(sites, this.known);
  }

  /** What a state has of a site's group. */
  part(state: StorageState, site: string): StorageState {
    return partOf(state, this.within(this.groupOf(site)));
  }

  has(site: string): boolean {
    return !isEmpty(this.part(this.base, site));
  }

  /** Whether a set has a site of this one's group. */
  isIn(set: Set<string> | Map<string, unknown>, site: string): boolean {
    return set.size > 0 && this.groupOf(site).some((member) => set.has(member));
  }

  /** Notes a request that signs in or out. After a person's sign-in anywhere, a code may be another user's. */
  noteSignIn(sites: string[], { isSilent, signsOut }: Pick<Purpose, 'isSilent' | 'signsOut'>): void {
    const continuesLogin = isSilent && this.signedIn.size === 0;
    for (const site of sites) {
      // A cleared site has no login to continue.
      (continuesLogin && !this.isIn(this.cleared, site) ? this.granted : this.signedIn).add(site);
      if (signsOut) this.signedOut.add(site);
      else this.signedOut.delete(site);
    }
  }

  /** Notes that a client removes some entries, and returns the sites whose login may be among them. */
  noteCleared(isRemoved: (entry: Entry) => boolean, nowMs: number): string[] {
    const removed = [...entriesOf(this.base).values()].filter(isRemoved);
    const places = removed.map(({ place }) => place);
    const rest = withEntries(this.base, new Map(), places);
    const sitesOf = (entries: Entry[]) => [...new Set(entries.map(({ host }) => this.siteOf(host)))];
    // After a sign-out, the site has ended the login, and that must be saved.
    const sites = sitesOf(removed).filter((site) => !this.isIn(this.signedOut, site) && !this.#isIntact(site, rest));
    const withoutCookies = sitesOf(removed.filter(({ kind }) => kind === 'cookies'));
    for (const site of sites) {
      this.cleared.set(site, nowMs);
      this.signedIn.delete(site);
      // Cookies that stay are still followed, so that their rotations are saved.
      if (withoutCookies.includes(site)) this.own.add(site);
    }
    return sites;
  }

  /** Follows the sites again that were cleared before a time, and whose login a later state has all the same. */
  noteIntact(state: StorageState, beforeMs: number): void {
    for (const [site, clearedMs] of this.cleared) {
      if (clearedMs >= beforeMs || !this.#isIntact(site, state)) continue;
      for (const set of [this.cleared, this.own, this.signedIn]) set.delete(site);
    }
  }

  /** Whether a state has a site's login. Where no credential is known, any entry may be one. */
  #isIntact(site: string, state: StorageState): boolean {
    const given = this.part(this.base, site);
    const present = this.part(state, site);
    return keepsLogin(given, present) && (credentialsOf(given).length > 0 || supersedes(present, given));
  }

  /** Whether the context may be logged out although the stored login works. Without a site, it asks about any. */
  isOutdated(site: string | undefined): boolean {
    return (site === undefined ? this.sites.names : [site]).some(
      (it) =>
        this.isIn(this.superseded, it) ||
        this.isIn(this.overtaken, it) ||
        !keepsLogin(this.part(this.stored.state, it), this.part(this.base, it)),
    );
  }

  /** The version that has the context's state of a site, apart from rotations. */
  versionOf(site: string): string {
    const isCurrent = isSame(this.part(this.base, site), this.part(this.stored.state, site));
    return isCurrent ? this.stored.version : (this.#version ?? NO_VERSION);
  }

  /** The sites whose responses `learn` needs for these sites. */
  unread(sites: Sites): string[] {
    if (this.#version === undefined) return [];
    return sites.names.filter(
      (site) => !this.superseded.has(site) && sites.status(site).generation > (this.#followed.get(site) ?? 0),
    );
  }

  /** Takes a newer snapshot, and the stored responses of its `unread` sites. */
  learn(snapshot: Snapshot, answers: Map<string, StoredAnswer[]>): void {
    const [earlier, unread] = [this.stored, this.unread(snapshot.sites)];
    this.stored = snapshot;
    if (earlier.sites.body.id !== snapshot.sites.body.id) {
      for (const site of [...earlier.sites.names, ...snapshot.sites.names]) this.superseded.add(site);
    }
    for (const site of unread) {
      const isBridged = answers.get(site)?.some((it) => it.generation === (this.#followed.get(site) ?? 0) + 1);
      const [old, present] = [this.part(earlier.state, site), this.part(snapshot.state, site)];
      const isSameLogin =
        !isEmpty(old) &&
        keepsLogin(old, present) &&
        keepsLogin(present, old) &&
        earlier.sites.status(site).savedGeneration === earlier.sites.status(site).generation;
      if (!isBridged && !isSameLogin) this.superseded.add(site);
      this.#followed.set(site, snapshot.sites.status(site).generation);
    }
  }

  /** Notes that the context has these sites as they are stored, or all. */
  restored(only?: string[]): void {
    const [state, { version, sites }] = [this.given, this.stored];
    const byWork = [this.own, this.signedIn, this.signedOut, this.granted, this.cleared];
    const sets = [...byWork, this.superseded, this.doubtful, this.overtaken];
    if (!only) for (const set of [...sets, this.shown, this.#followed]) set.clear();
    for (const site of only ?? sites.names) {
      for (const set of sets) set.delete(site);
      for (const map of [this.shown, this.#followed]) map.set(site, sites.status(site).savedGeneration);
    }
    this.base = only ? splice(this.base, state, this.within(only)) : state;
    if (!only) this.#version = version;
  }

  /** Notes that the context and the store agree on these places. */
  rebase(entries: Entries, places: Iterable<string>): void {
    this.base = withEntries(this.base, entries, places);
  }

  /** A state that was read when the base was `earlier`, with the cookies that the context has got since. */
  withPulled(state: StorageState, earlier: StorageState): StorageState {
    const [own, old, base] = [entriesOf(state), entriesOf(earlier), entriesOf(this.base)];
    const pulled = differingPlaces(old, base).filter((place) => own.get(place)?.text === old.get(place)?.text);
    return withEntries(state, base, pulled);
  }

  /** Notes this agent's own save, which continues the login. It may catch up with stored responses. */
  saved(state: StorageState, version: string, generations: Map<string, number>): void {
    const sites = { ...this.sites.body.sites };
    for (const [site, status] of Object.entries(sites)) {
      const savedGeneration = generations.get(site) ?? status.savedGeneration;
      // No report has marked the new version yet.
      sites[site] = { ...status, savedGeneration, isLastGood: false };
    }
    this.stored = { ...this.stored, state, version, sites: new Sites({ ...this.sites.body, version, sites }) };
  }

  /** Notes this agent's own stored response. */
  answered(site: string, sites: Sites): number {
    const { generation } = (this.sites = sites).status(site);
    for (const map of [this.shown, this.#followed]) map.set(site, generation);
    return generation;
  }
}
