// Stores what responses have rotated, at the end of a turn: the cookies, the response to a refresh, and the entries in
// which the page has kept its tokens. No other change of the work is saved here.

import { setTimeout as sleep } from 'node:timers/promises';
import { hasCode } from '../errors.js';
import { unfolded } from '../session-storage.js';
import { ignore } from '../tabs.js';
import type { Cookie, StorageState } from '../types.js';
import type { Held } from './lease.js';
import type { Parts } from './logins.js';
import { type SiteAnswer, stamped, successorIn } from './protocol/answers.js';
import type { Observation, Observed } from './protocol/cookies.js';
import type { Change } from './protocol/families.js';
import type { Refresh } from './protocol/tokens.js';
import { type Entries, cookieEntry, entriesOf, hostOf, withEntries } from './states.js';

/** How long a page may take to store a response, and how long if another of its requests waits for a turn. */
const [STORE_MS, HURRIED_STORE_MS] = [2_000, 200];
const MAX_POLL_MS = 200;
/** The server keeps eight responses that the stored state lacks. */
const MAX_UNSAVED = 7;

/** A refresh that the site has served. */
export interface Served {
  refresh: Refresh;
  /** The token that the site got. */
  sent?: string;
  answer: SiteAnswer;
  /** When the response came, in milliseconds since 1970. */
  atMs: number;
  /** Set once the response is stored. */
  generation?: number;
}

const NO_CHANGE: Change = { entries: new Map(), places: [] };

export class Rotations {
  /** Whether a response has replaced a cookie. That may have been a logout, which only `check` can tell. */
  hasNewCookie = false;
  readonly #parts: Parts;
  #observations: Observation[] = [];
  #served?: Served;
  /** The last stored response, while no page has been seen to store it. */
  #unshown?: Served;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  get hasUnsaved(): boolean {
    return this.#observations.length > 0 || this.#served !== undefined;
  }

  /** Whether that includes a refresh. */
  get hasUnsavedRefresh(): boolean {
    return this.#served !== undefined;
  }

  /** Whether that is more than the longer life of a cookie. */
  get hasUnsavedCredential(): boolean {
    return this.#observations.some(({ isMinor }) => !isMinor) || this.#served !== undefined;
  }

  /** Notes a response for the end of the turn, or for the next one. */
  add(observation: Observation, served?: Served): void {
    this.#observations.push(observation);
    this.#served = served ?? this.#served;
  }

  /** Has the next turn look once more for a response that a page may have stored late. */
  retryUnshown(): void {
    this.#served ??= this.#unshown;
  }

  /** Gives up what could not be stored. The last save of the work has another try. */
  drop(): void {
    [this.#observations, this.#served] = [[], undefined];
  }

  /** Stores everything that is noted. After an error, it is still noted. */
  async store(held: Held, isAwaited: () => boolean): Promise<void> {
    const { lessons, updates } = this.#parts;
    const [observations, served] = [[...this.#observations], this.#served];
    if (!this.hasUnsaved) return;
    await updates.alone(async () => {
      const jar = (await updates.jar?.cookies().catch(ignore)) ?? updates.copy.base.cookies;
      const cookies = updates.cookies.observe(jar, observations, !served?.refresh.purpose.mayRefresh);
      this.hasNewCookie ||= cookies.hasRotated;
      for (const observation of observations) updates.cookies.judge(jar, observation, Date.now());
      await lessons.tellUrgent();
      const isLate = served?.generation !== undefined;
      if (served && !isLate) await this.#storeAnswer(held, served, cookies);
      await this.#save(held, cookies, served, () => isLate || isAwaited());
      await updates.pull();
    });
    this.#observations.splice(0, observations.length);
    if (this.#served === served) this.#served = undefined;
  }

  async #storeAnswer({ token }: Held, served: Served, cookies: Observed): Promise<void> {
    const { api, settings, updates } = this.#parts;
    const { copy, tokens } = updates;
    const { refresh, sent, answer, atMs } = served;
    const notes = tokens.notesFor(refresh, sent, answer, cookies.hasRotated);
    if (!notes || copy.isIn(copy.superseded, refresh.holder)) return;
    const site = (refresh.site = await updates.resolve(hostOf(refresh.request.url)));
    const isNewPattern = refresh.purpose.pattern && settings.refresh && copy.sites.status(site).refresh.length === 0;
    if (isNewPattern) copy.sites = await api.configure(site, { refresh: [settings.refresh as string] });
    if (!copy.groupOf(site).includes(refresh.holder)) {
      copy.sites = await api.configure(site, { group: [site, refresh.holder] });
    }
    if (copy.sites.anyInGroup(site, ({ refreshState }) => refreshState === 'interrupted')) {
      await api.resume(token, site);
    }
    const set = [...cookies.entries.values()].map(({ item }) => item as Cookie);
    // A replay would leave another agent without the token that stays with this one.
    const call = cookies.hasKeptToken ? undefined : notes.call;
    const stored = stamped(answer, { ...notes, call, at: String(atMs) }, set);
    const { generation } = copy.sites.status(site);
    const sites = await api.storeAnswer(token, site, generation, stored);
    // A move to another region changes the version, also under a lock.
    if (sites.body.version !== copy.stored.version) await updates.load();
    served.generation = copy.answered(site, sites);
    tokens.learn(site, [{ ...stored, generation: served.generation }]);
  }

  /** What the context has of a refresh's login. Only the driver reads databases, and origins that no tab shows. */
  async #read({ holder, request }: Refresh, isLate: boolean): Promise<StorageState | undefined> {
    const {
      driver,
      updates: { copy, jar },
    } = this.#parts;
    const { origins } = copy.part(copy.base, holder);
    if (!jar || isLate || origins.some(({ indexedDB }) => indexedDB?.length)) {
      return driver.read(copy.within(copy.groupOf(holder)));
    }
    const wanted = new Set([
      ...origins.map(({ origin }) => origin),
      request.headers.origin ?? new URL(request.url).origin,
    ]);
    const [cookies, shown] = await Promise.all([jar.cookies(), jar.storage([...wanted])]);
    return { cookies, origins: shown.map(unfolded) };
  }

  /** The entries in which the page has stored a response; none if it has not within the time. */
  async #awaitPage(served: Served, isAwaited: () => boolean): Promise<Change | undefined> {
    const [{ refresh, answer }, { copy, tokens }] = [served, this.#parts.updates];
    if (!tokens.expectsEntries(refresh, answer)) return NO_CHANGE;
    const start = performance.now();
    for (let pause = 5; ; pause = Math.min(2 * pause, MAX_POLL_MS)) {
      // Synchronous Python reads the context only during its next call of Playwright.
      const reading = this.#read(refresh, served === this.#unshown).catch(ignore);
      const state = await Promise.race([reading, sleep(STORE_MS, undefined, { ref: false })]);
      if (!state) return undefined;
      const entries = entriesOf(copy.part(state, refresh.holder));
      const places = tokens.placesOf(refresh, answer, entries);
      if (places.length > 0) return { entries, places };
      if (performance.now() - start > (isAwaited() ? HURRIED_STORE_MS : STORE_MS)) return undefined;
      await sleep(pause);
    }
  }

  /** The storage after a refresh, and whether a plain load then gets a token that works. */
  async #storageAfter(served: Served, isAwaited: () => boolean) {
    const { copy, tokens } = this.#parts.updates;
    const { refresh, sent, answer } = served;
    const shown = await this.#awaitPage(served, isAwaited);
    this.#unshown = shown ? undefined : served;
    if (shown) return { ...shown, isShown: true, isCurrent: true };
    const entries = tokens.substituted(refresh, sent, answer);
    const { generation, savedGeneration } = copy.sites.status(refresh.site);
    const isCurrent =
      entries.size > 0 || successorIn(answer) === undefined || generation - savedGeneration >= MAX_UNSAVED;
    return { entries, places: [...entries.keys()], isShown: false, isCurrent };
  }

  async #save(held: Held, cookies: Change, served: Served | undefined, isAwaited: () => boolean): Promise<void> {
    const {
      api,
      updates: { copy, tokens },
    } = this.#parts;
    const site = served?.refresh.site ?? '';
    const isNewest = served && served.generation === copy.sites.status(site).generation;
    const storage = isNewest ? await this.#storageAfter(served, isAwaited) : undefined;
    const entries: Entries = new Map([...(storage?.entries ?? []), ...cookies.entries]);
    const places = [...(storage?.places ?? []), ...cookies.places];
    const isBehind = storage?.isCurrent && copy.sites.status(site).savedGeneration < (served?.generation ?? 0);
    if (places.length === 0 && !isBehind) return;

    const removed = new Map(copy.stored.state.cookies.map(cookieEntry).map((it) => [it.place, it]));
    const hosts = places.flatMap((place) => (entries.get(place) ?? removed.get(place))?.host ?? []);
    const sites = copy.sites.withGroups([...hosts.map((host) => copy.siteOf(host)), ...(storage ? [site] : [])]);
    const generations = new Map(
      sites.map((it) => [
        it,
        copy.sites.status(it)[it === site && storage?.isCurrent ? 'generation' : 'savedGeneration'],
      ]),
    );
    const state = withEntries(copy.stored.state, entries, places);
    const fence = { releases: !held.isBorrowed && !held.isKept, isConditional: held.isKept };
    const save = { sites, generations, base: copy.stored.version, isRotation: true, ...fence };
    const { version, kept, isReleased } = await api.save(held.token, state, save);
    held.isReleased = isReleased;
    if (kept.length > 0) {
      held.isKept = false;
      return api.warn(`The server has refused a new credential of ${kept.join(', ')} as spent.`);
    }
    copy.saved(state, version, generations);
    copy.rebase(entries, storage?.isShown === false ? cookies.places : places);
    if (storage) tokens.notePlaces();
  }
}

/** Whether an error means that this agent can take no turns at all. */
export function endsTurns(error: unknown): boolean {
  return hasCode(error, 'forbidden', 'out_of_scope', 'session_not_found', 'session_expired');
}
