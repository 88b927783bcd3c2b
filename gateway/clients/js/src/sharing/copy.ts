// The working copy: what one context has of a session. For each site, it knows the base and the generation.

import type { StorageState } from '../types.js';
import { NO_VERSION, type SessionApi, Sites, type Snapshot } from './api.js';
import type { Generations } from './driver.js';
import { EMPTY_STATE, type HostFilter, isEmpty, isSame, partOf, siteOf, splice, within } from './states.js';
import { type Evidence, TokenHistory } from './tokens.js';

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
  sites = new Sites();
  /** The state that needs no save. */
  baseline: StorageState = EMPTY_STATE;
  /** The generations that the context's storage shows. */
  readonly generations: Generations = new Map();
  /** Sites whose page has seen a refresh fail. It may have logged out, so only `check` can permit a save. */
  readonly doubtful = new Set<string>();
  /** Sites that an exclusive agent has noted as refreshing for its whole work. */
  readonly noted = new Set<string>();
  /** Sites with a request that a pattern has matched. */
  readonly matched = new Set<string>();
  /** Sites whose page has got a stored answer. If it logs out, the stored login may still be good. */
  readonly replayed = new Set<string>();
  readonly #api: SessionApi;
  readonly #bases = new Map<string, string>();
  readonly #histories = new Map<string, TokenHistory>();
  readonly #sitesByHost = new Map<string, string>();
  #loadedVersion = NO_VERSION;

  constructor(api: SessionApi) {
    this.#api = api;
  }

  get known(): string[] {
    return [...this.sites.names, ...this.#sitesByHost.values()];
  }

  async load(): Promise<Snapshot> {
    const snapshot = await this.#api.load();
    this.sites = snapshot.sites;
    return snapshot;
  }

  async inspect(): Promise<Sites> {
    return (this.sites = await this.#api.inspect());
  }

  /** The site of a host, as the server names it. For a free name, the host stands for its site. */
  async resolve(host: string): Promise<string> {
    if (host && this.sites.body.id && !this.sites.names.includes(host) && !this.#sitesByHost.has(host)) {
      this.#sitesByHost.set(host, await this.#api.siteOf(host));
    }
    return this.siteOf(host);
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
    return !isEmpty(this.part(this.baseline, site));
  }

  generation(site: string): number {
    return this.generations.get(site) ?? 0;
  }

  base(site: string): string {
    return this.#bases.get(site) ?? this.#loadedVersion;
  }

  history(site: string): TokenHistory {
    const history = this.#histories.get(site) ?? new TokenHistory();
    this.#histories.set(site, history);
    return history;
  }

  evidence(): Evidence {
    return { state: this.baseline, histories: [...this.#histories.values()] };
  }

  /** Whether a note other than the agent's own stands for the site's group. Under the lock, it is interrupted. */
  isBlocked(site: string): boolean {
    return this.sites.anyInGroup(site, ({ refreshState }, member) =>
      refreshState === 'interrupted' || (refreshState === 'refreshing' && !this.noted.has(member)));
  }

  /** Whether a snapshot has another login for the site, or for any site, than the context got. */
  isOutdatedBy({ state, version, sites }: Snapshot, site: string | undefined): boolean {
    return (site === undefined ? sites.names : this.groupOf(site)).some((member) =>
      sites.status(member).savedGeneration > this.generation(member) ||
      (version !== this.base(member) && !isSame(this.part(state, member), this.part(this.baseline, member))));
  }

  /** The sites, with their groups, that have a newer login to which no stored answer leads. */
  async replacedSites(): Promise<string[]> {
    const replaced = [];
    for (const site of (await this.inspect()).names) {
      const [{ stored, savedGeneration, health }, own] = [this.sites.status(site), this.generation(site)];
      if (!stored || savedGeneration <= own || health === 'needs_login') continue;
      const { answers = [] } = (await this.#api.answers(site, own)).body;
      if (answers[0]?.generation !== own + 1) replaced.push(site);
    }
    return this.sites.withGroups(replaced);
  }

  /** Notes that the context has got a snapshot: these sites of it, or all. */
  restored(snapshot: Snapshot, only?: string[]): void {
    const sites = only ?? [...new Set([...snapshot.sites.names, ...this.generations.keys()])];
    for (const site of sites) {
      this.history(site).restore(this.part(this.baseline, site), this.part(snapshot.state, site));
      this.generations.set(site, snapshot.sites.status(site).savedGeneration);
      this.doubtful.delete(site);
    }
    this.rebase(sites, snapshot.state, snapshot.version);
    if (!only) [this.baseline, this.#loadedVersion] = [snapshot.state, snapshot.version];
  }

  /** Notes that these sites of a state need no save, and the version that has them if it is known. */
  rebase(sites: string[], state: StorageState, version?: string): void {
    this.baseline = splice(this.baseline, state, this.within(sites));
    if (version !== undefined) for (const site of sites) this.#bases.set(site, version);
  }

  /** The generations that a save of these sites claims. */
  claims(sites: string[]): Generations {
    return new Map([...this.generations].filter(([site]) => sites.includes(site)));
  }
}
