// Stores what an agent has found out about a login's credentials, and settles its suspicions against the store.

import { ignore } from '../tabs.js';
import type { StorageState } from '../types.js';
import type { SessionApi } from './api.js';
import { isRefreshToken, stateFields } from './credentials.js';
import type { CookieOptions, Credential } from './protocol/credential-table.js';
import { familiesOf, familyName, isFollowed, isSentTo } from './protocol/families.js';
import { shapeOf } from './protocol/shapes.js';
import {
  type Named,
  type Refusal,
  digestOf,
  isTelling,
  traceEntry,
  tracesOf,
  wasSpent,
} from './protocol/suspicions.js';
import { Queue } from './queue.js';
import { nowShared } from './reasons.js';
import { ownerOf } from './states.js';
import { type Lists, type Reason, entryOf, nameIn, storedReasons } from './treatments.js';
import type { Updates } from './updates.js';

/** These change no agent's requests, or only spare a few turns. So they wait for the end of the work. */
const UNHURRIED: Reason[] = ['token', 'framework', 'sealed', 'short', 'storage', 'unchanged'];
const OPTIONS: Reason[] = ['separate', 'rotating'];
/** A second trace of a value shows that it works twice, and a third shows no more. */
const MAX_TRACES = 2;

interface Lesson extends Named {
  reason: Reason;
}

/** An entry for a list of a site. */
type Addition = ReturnType<typeof entryOf> & { site: string };

/** Removes all that is stored about a credential. The server can only empty a list, so this takes two calls. */
export async function forget(api: SessionApi, { site, name }: Named, lists: Lists): Promise<void> {
  const others = (entries: string[] = []) => entries.filter((entry) => nameIn(entry) !== name);
  await api.configure(site, { rotating: [], steady: [] });
  const kept = Object.entries({ rotating: others(lists.rotating), steady: others(lists.steady) });
  const filled = kept.filter(([, entries]) => entries.length > 0);
  if (filled.length > 0) await api.configure(site, Object.fromEntries(filled));
}

/** Marks the opaque cookies of a new login whose server has received an authorization code at one of these URLs. */
export async function noteRedeemed(api: SessionApi, state: StorageState, urls: string[]): Promise<void> {
  for (const family of familiesOf(state.cookies).values()) {
    const cookie = family.find(
      (it) => isFollowed(it) && urls.some((url) => isSentTo({ ...it, path: '/' }, new URL(url))),
    );
    if (!cookie || shapeOf(family) !== 'opaque') continue;
    const { list, entry } = entryOf(familyName(cookie), 'code');
    await api.configure(ownerOf(cookie), { [list]: [entry] }).catch(ignore);
  }
}

/**
 * What one agent tells the store.
 *
 * An older server refuses the lists, and so does any server for a reader's key. Each agent then learns by itself.
 */
export class Lessons {
  readonly #api: SessionApi;
  readonly #updates: Updates;
  readonly #queue = new Queue();
  /** Each lesson is told once, so a running agent does not bring back what a user has removed. */
  readonly #told = new Set<string>();

  constructor(api: SessionApi, updates: Updates) {
    this.#api = api;
    this.#updates = updates;
  }

  /** Stores the options that name cookies, so that they also hold for agents without them. */
  tellOptions(options: CookieOptions): Promise<void> {
    const { copy } = this.#updates;
    const lessons = (['separate', 'rotating'] as const).flatMap((reason) =>
      copy.base.cookies
        .filter((cookie) => [cookie.name, familyName(cookie)].some((name) => options[reason].includes(name)))
        .map((cookie) => ({ site: copy.siteOf(ownerOf(cookie)), name: familyName(cookie), reason })),
    );
    return this.#tell(lessons);
  }

  /** Stores what other agents must know now. */
  tellUrgent(): Promise<void> {
    return this.#tell(this.#learned().filter(({ reason }) => !UNHURRIED.includes(reason)));
  }

  /** Stores the rest, after the work. */
  tellAll(): Promise<void> {
    return this.#tell([...this.#learned(), ...this.#storageTokens()]);
  }

  /** Marks the cookies that refusals show to be spent. At the `ended` sites, the login no longer works. */
  async conclude(ended: string[]): Promise<void> {
    const { cookies, copy } = this.#updates;
    const { suspicions } = cookies;
    // A site can refuse a value with an ordinary page, which only `check` or the page's content shows.
    const unwitnessed = ended
      .flatMap((site) => cookies.suspectsAt(site))
      .map(({ credential: { key, site, name }, text }): Refusal => {
        return { key, site, name, value: digestOf(text), endpoint: '', atMs: Date.now(), stage: 'final' };
      });
    const refusals = [...suspicions.refusals, ...unwitnessed].filter(({ value }) => !suspicions.hasReplaced(value));
    if (refusals.length === 0) return;
    // A trace makes no version, so no watch has brought it.
    const sites = await this.#api.inspect().catch(() => copy.sites);
    for (const refusal of refusals) {
      const traces = tracesOf(sites.status(refusal.site), refusal.name, refusal.value);
      const isAboutLogin = sites.withGroups(ended).includes(refusal.site) || isTelling(refusal, traces);
      if (!isAboutLogin || !wasSpent(refusal, traces)) continue;
      cookies.table.get(refusal.key)?.learned.add('refused');
    }
    await this.tellUrgent();
  }

  #learned(): Lesson[] {
    return this.#updates.cookies.table.all.flatMap((credential) =>
      this.#reasonsOf(credential).map((reason) => ({ site: credential.site, name: credential.name, reason })),
    );
  }

  #reasonsOf({ site, name, learned }: Credential): Reason[] {
    const stored = storedReasons(this.#updates.copy.sites.status(site), name);
    const found = [...learned].filter((reason) => reason !== 'unchanged');
    // Older agents read only the plain name.
    if (learned.has('refused')) return [...found, 'replaced'];
    return found.length + stored.length > 0 ? found : [...learned];
  }

  #storageTokens(): Lesson[] {
    const { copy } = this.#updates;
    return copy.base.origins.flatMap((origin) => {
      const site = copy.siteOf(new URL(origin.origin).hostname);
      const tokens = stateFields({ cookies: [], origins: [origin] }).filter(isRefreshToken);
      // A longer name is a key with ids of the user.
      return tokens
        .filter(({ name }) => /^[\w.-]{1,32}$/.test(name))
        .map(({ name }) => ({ site, name, reason: 'storage' }));
    });
  }

  #tell(lessons: Lesson[]): Promise<void> {
    return this.#queue.run(async () => {
      const { copy } = this.#updates;
      const additions = this.#newTraces();
      const warnings: string[] = [];
      for (const lesson of copy.sites.body.id ? lessons : []) {
        const { site, name, reason } = lesson;
        const lists = copy.sites.status(site);
        const stored = storedReasons(lists, name);
        const id = JSON.stringify([site, name, reason]);
        if (this.#told.has(id)) continue;
        this.#told.add(id);
        if (reason === 'refused') warnings.push(nowShared(this.#api.name, lesson));
        // The newer option replaces the older one.
        const isOverruled = OPTIONS.includes(reason) && stored.some((it) => it !== reason && OPTIONS.includes(it));
        if (isOverruled) await forget(this.#api, lesson, lists).catch(ignore);
        else if (stored.includes(reason)) continue;
        additions.push({ site, ...entryOf(name, reason) });
      }
      await this.#add(additions);
      // They come last, because the user may turn a warning into an error.
      for (const warning of warnings) this.#api.warn(warning);
    });
  }

  #newTraces(): Addition[] {
    const { copy, cookies } = this.#updates;
    return cookies.suspicions
      .takeTraces()
      .filter(({ site, name, value }) => tracesOf(copy.sites.status(site), name, value).length < MAX_TRACES)
      .map((trace) => ({ site: trace.site, list: 'steady', entry: traceEntry(trace.name, trace) }));
  }

  async #add(additions: Addition[]): Promise<void> {
    const { copy } = this.#updates;
    for (const site of new Set(additions.map((it) => it.site))) {
      // A list that is sent empty would clear the stored one.
      const lists: Lists = {};
      for (const { list, entry } of additions.filter((it) => it.site === site)) (lists[list] ??= []).push(entry);
      copy.sites = (await this.#api.configure(site, lists).catch(ignore)) ?? copy.sites;
    }
  }
}
