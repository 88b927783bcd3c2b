// Brings a running context up to date when no rotation leads from its login to the stored one.

import { debug } from '../debug.js';
import { ignore } from '../tabs.js';
import { keepsLogin } from './credentials.js';
import type { Logins, Parts } from './logins.js';
import { changedPlaces, ownChanges } from './protocol/merge.js';
import type { Queue } from './queue.js';
import { ADVICE, notLoggedIn, onlyStorage } from './reasons.js';
import { isSame, partOf } from './states.js';

/** Logins or restores with no good refresh between them. More would repeat without end. */
const MAX_REPAIRS = 3;
/** A repair that has lasted so long no longer counts. */
const REPAIR_WINDOW_MS = 600_000;

export class Repairs {
  /** Set while the context has half a login. Its requests wait for it. */
  pause?: Promise<unknown>;
  /** Set while the user's callback runs. A restore then loses its changes. */
  isWorking = false;
  readonly #parts: Parts;
  readonly #logins: Logins;
  readonly #queue: Queue;
  /** The new logins that are awaited, by their sites. */
  readonly #replacing = new Map<string, Promise<void>>();
  /** Aborts when the work is over: a new login would serve no purpose. */
  readonly #ending = new AbortController();
  /** How often each site was restored. */
  readonly #restores = new Map<string, number>();
  /** The times of the last repairs. */
  #times: number[] = [];

  constructor(parts: Parts, logins: Logins, queue: Queue) {
    this.#queue = queue;
    this.#parts = parts;
    this.#logins = logins;
  }

  end(): void {
    this.isWorking = false;
    this.#ending.abort();
  }

  /** A refresh has worked. */
  succeed(): void {
    this.#times = [];
  }

  /**
   * Gives the context the stored login of some sites, and of all others whose login is replaced. With `sparesTabs`, it
   * only replaces cookies if that is enough. Returns whether tabs are being loaded again. Call it in the agent's queue.
   */
  restore(wanted: string[], sparesTabs = false): Promise<boolean> {
    const restoring = this.#parts.updates.alone(() => this.#restore(wanted, sparesTabs));
    this.pause = restoring.catch(ignore).finally(() => (this.pause = undefined));
    return restoring;
  }

  /** Gets a new login for one that the site has refused, by `login` or from another agent, and restores it. */
  replace(site: string, reason: string): Promise<void> {
    const replacing = this.#replacing.get(site) ??
      this.#replace(site, reason).finally(() => this.#replacing.delete(site));
    this.#replacing.set(site, replacing);
    return replacing;
  }

  /** Other sites go on while it waits for a person. */
  async #replace(site: string, reason: string): Promise<void> {
    const { api, lock, copy, settings } = this.#parts;
    const logins = this.#logins;
    const restores = this.#restores.get(site);
    const isReplaced = () => copy.isIn(copy.superseded, site) || this.#restores.get(site) !== restores;
    this.#count(site, reason);
    if (logins.canLogIn(site) && !this.#ending.signal.aborted) {
      await this.#queue.run(() => lock.hold(async (held) => {
        const snapshot = await logins.load();
        if (!isReplaced()) await logins.logIn(held, snapshot, site);
      }));
    }
    await logins.load();
    if (!isReplaced()) {
      await logins.reportBroken('refresh_refused', copy.stored.version, site);
      // No other agent can save a login while an exclusive one has the lock.
      const seconds = settings.isExclusive ? 0 : settings.waitForLogin;
      const signal = AbortSignal.any([this.#ending.signal, AbortSignal.timeout(Math.ceil(seconds * 1000))]);
      if (seconds === 0) throw notLoggedIn(api.name, site, reason, ADVICE.wait);
      while (!isReplaced()) await logins.awaitOther(copy.stored, reason, signal, site);
    }
    await this.#queue.run(() => copy.isIn(copy.superseded, site) && this.restore([site]));
  }

  async #restore(wanted: string[], sparesTabs: boolean): Promise<boolean> {
    const { api, driver, updates } = this.#parts;
    const { copy, tokens, jar } = updates;
    // A new login may have replaced sites that are in no group with this one.
    const replaced = (this.#logins.wanted ?? copy.sites.names).filter((it) => copy.superseded.has(it));
    const sites = copy.sites.withGroups([...wanted, ...(sparesTabs ? [] : replaced)]);
    for (const site of sites) this.#restores.set(site, (this.#restores.get(site) ?? 0) + 1);
    debug?.(`"${api.name}": restores the stored login of ${sites.join(', ')}`);
    const has = copy.within(sites);
    const [stored, base] = [partOf(copy.given, has), partOf(copy.base, has)];
    if (sparesTabs && jar && isSame({ ...stored, cookies: [] }, { ...base, cookies: [] })) {
      const old = partOf({ cookies: await jar.cookies(), origins: [] }, has).cookies;
      await jar.setCookies([...old.map((cookie) => ({ ...cookie, expires: 1 })), ...stored.cookies]);
      updates.restored(sites);
      return false;
    }
    const state = await driver.read(has);
    const isSaved = (site: string) => !copy.cleared.has(site) && (this.#logins.wanted?.includes(site) ?? true);
    const saved = this.isWorking ? sites.filter(isSaved) : [];
    const lost = saved.map((site) => ({ site, entries: ownChanges(site, state, copy, tokens) }))
      .filter(({ entries }) => entries.length > 0);
    // The work has saved this login itself.
    const isOwn = changedPlaces(partOf(state, has), base).length > 0 && !keepsLogin(stored, base) &&
      keepsLogin(stored, partOf(state, has));
    if (!isOwn) await driver.restore(copy.given, { sites, known: copy.known });
    updates.restored(sites);
    for (const { site, entries } of isOwn ? [] : lost) {
      api.warn(`The work's unsaved changes to ${site} are lost: a page needed a newer login, so the stored cookies ` +
        `and storage were restored. ${onlyStorage(entries)}`);
    }
    return !isOwn;
  }

  #count(site: string, reason: string): void {
    const now = performance.now();
    this.#times = [...this.#times.filter((time) => now - time < REPAIR_WINDOW_MS), now];
    if (this.#times.length <= MAX_REPAIRS) return;
    throw notLoggedIn(this.#parts.api.name, site, `${reason}, also after ${MAX_REPAIRS} attempts`, ADVICE.mendSites);
  }
}
