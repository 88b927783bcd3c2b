// One `use` from its start to its end: it gets a login that works, serves refreshes during the work, and saves.

import { NotLoggedInError, PSPError, invalid } from '../errors.js';
import { identityOf } from '../identity.js';
import type { StorageState } from '../types.js';
import type { Snapshot } from './api.js';
import type { Capture, Generations, HeldRequest, Interceptor, UnsharedRequest } from './driver.js';
import { GoodVersions } from './good-versions.js';
import { LatePatterns } from './late-patterns.js';
import { Logins, type Parts } from './logins.js';
import { type Kind, kindOf } from './operations.js';
import { Parking } from './parking.js';
import { PassedRequests } from './passed.js';
import { Queue } from './queue.js';
import { ADVICE, REASONS, notLoggedIn, redacted } from './reasons.js';
import { Rotations } from './rotations.js';
import { changedSites, saveChanges } from './saves.js';
import { isSame } from './states.js';
import { keepsLogin, mayLoseLogin, seemsLoggedOut } from './tokens.js';
import { containUnshared } from './unshared.js';

/** Tries without the lock, so that many agents check at once. Later tries hold it, so the login cannot change. */
const UNLOCKED_TRIES = 3;
/** Refresh requests of one context that wait. Further ones fail. */
const MAX_HELD_REQUESTS = 256;

/** A stored login that does not work. */
interface Failed {
  snapshot: Snapshot;
  reason: string;
}

export class Agent implements Interceptor {
  readonly #parts: Parts;
  readonly #logins: Logins;
  readonly #rotations: Rotations;
  readonly #good: GoodVersions;
  readonly #late: LatePatterns;
  readonly #passed: PassedRequests;
  /** Refreshes, restores and the last save of a context never overlap. */
  readonly #queue = new Queue();
  readonly #parking = new Parking();
  /** The stored identity that the context was made with, as JSON. */
  #openedAs?: string;
  #isWorking = false;
  #isSealed = false;
  /** Why a refresh request could not be served. Nothing is saved after that. */
  #failure?: Error;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#logins = new Logins(parts);
    this.#good = new GoodVersions(parts, this.#logins);
    this.#late = new LatePatterns(parts);
    this.#passed = new PassedRequests(parts);
    this.#rotations = new Rotations(parts, this.#logins);
    if (parts.settings.isExclusive) {
      parts.lock.onSave = (captured) => this.#followSave(captured);
      parts.lock.onRefresh = (site, refresh) => this.#handOver(site, refresh);
    }
  }

  /** Returns what the work returns. */
  async run<T>(work: () => T | Promise<T>): Promise<T> {
    const { lock, settings } = this.#parts;
    const end = performance.now() + settings.waitForLogin * 1000;
    const attempt = async () => (await this.#open()) ?? { result: await this.#work(work) };
    try {
      for (;;) {
        const outcome = await (settings.isExclusive ? lock.holdThroughout(attempt) : attempt());
        if ('result' in outcome) return outcome.result;
        await this.#logins.awaitOther(outcome.snapshot, outcome.reason, () => end);
      }
    } finally {
      await this.#seal();
    }
  }

  get isExclusive(): boolean {
    return this.#parts.settings.isExclusive;
  }

  patterns(): string[] {
    return [...new Set([...this.#logins.patterns, ...this.#late.patterns])];
  }

  expectsPattern(): boolean {
    return this.#late.isExpected;
  }

  learn(method: string, hosts: string[]): Promise<void> {
    return this.#late.learn(method, hosts);
  }

  generations(): Generations {
    return new Map(this.#parts.copy.generations);
  }

  warn(warning: string): void {
    this.#parts.api.warn(warning);
  }

  drain(): Promise<void> {
    return this.#queue.run(() => undefined);
  }

  async handle(request: HeldRequest): Promise<void> {
    const kind = kindOf(request, this.patterns(), this.#parts.copy.evidence());
    if (kind === 'other' || kind === 'batched') {
      await request.pass();
      return this.#warnIfBatched(kind, request.url);
    }
    if (this.#queue.length >= MAX_HELD_REQUESTS) return request.abort();
    // An exclusive agent is alone, and saves before the next one loads.
    if (this.isExclusive && 'redirect' in request && !this.#parking.isActive) {
      this.#passed.expect();
      return request.pass();
    }
    await this.#parking.enter(request);
    await this.#serve(async () => {
      // The request stays unanswered: an error could make the page log out, also at the site.
      if (this.#isSealed) return;
      this.#requireGuards();
      await this.#rotations.handle(request, kind);
      if (this.#isWorking) await this.#note();
    });
    this.#parking.leave(request);
  }

  /** Runs the callback of `refresh` inside shared work. It has the lock, for which a page's refresh would wait. */
  async renew<T>(callback: () => T | Promise<T>): Promise<T> {
    try {
      return await this.#parking.run(() => this.#parking.explain(callback));
    } finally {
      this.#parking.resume();
    }
  }

  async contain(request: UnsharedRequest): Promise<void> {
    const kind = kindOf(request.content, this.patterns(), this.#parts.copy.evidence());
    if (kind === 'other' || kind === 'batched') return this.#warnIfBatched(kind, request.content.url);
    // An exclusive agent is alone, and saves before the next one loads.
    if (this.isExclusive) return this.#passed.add(request);
    if (this.#queue.length >= MAX_HELD_REQUESTS) return;
    const generations = this.generations();
    await this.#serve(() => containUnshared(this.#parts, request, generations));
  }

  async #warnIfBatched(kind: Kind, url: string): Promise<void> {
    if (kind !== 'batched' || this.isExclusive) return;
    await this.#serve(() => this.warn(`A request to ${redacted(url)} combines the refresh with other operations, so ` +
      `it was not shared. That can log out the other agents. ${ADVICE.takeTurns}`));
  }

  /** Saves in the middle of long, shared work. A site that may have logged out is left to the last save. */
  checkpoint(): Promise<void> {
    return this.#queue.run(async () => {
      if (this.#isSealed || this.#failure) return;
      await this.#rotations.saveLate();
      const { baseline } = this.#parts.copy;
      const state = await this.#saveUnlessLost();
      // The save of a new site raises its generation.
      if (this.#parts.copy.baseline !== baseline) await this.#adopt(state);
    });
  }

  /** Restores the sites whose login another writer has replaced, and returns them. New ones may join `sites`. */
  takeNewLogins({ addsSites }: { addsSites: boolean }): Promise<string[]> {
    const { copy, driver, settings } = this.#parts;
    return this.#queue.run(async () => {
      const sites = this.#isSealed || this.#failure ? [] : await copy.replacedSites();
      if (sites.length === 0) return sites;
      const snapshot = await copy.load();
      await driver.restore(snapshot.state, copy.within(sites), () => copy.restored(snapshot, sites));
      for (const site of sites) this.#rotations.unshown.delete(site);
      if (addsSites) settings.sites &&= [...new Set([...settings.sites, ...sites])];
      return sites;
    });
  }

  /** Runs the task of a refresh request in its turn. Its failure ends the work. */
  #serve(task: () => Promise<void> | void): Promise<void> {
    return this.#queue.run(async () => {
      if (this.#failure) return;
      try {
        if (this.patterns().length > this.#logins.patterns.length) await this.#parts.copy.inspect();
        await task();
      } catch (error) {
        this.#failure = error instanceof Error ? error : new Error(String(error));
        await this.#parts.driver.close();
      }
    });
  }

  /** Without CDP, a redirect or the browser of a dead agent could send a spent token. */
  #requireGuards(): void {
    const { api, driver } = this.#parts;
    const [pattern] = this.patterns();
    if (this.isExclusive || pattern === undefined || driver.browserType === 'chromium') return;
    throw invalid(`Session "${api.name}" cannot share the refresh "${pattern}" in ${driver.browserType}: ` +
      'that browser could send a spent token. Use Chromium, or pass `exclusive`.');
  }

  /** Leaves the context logged in, or returns why an agent without `login` is not. */
  async #open(): Promise<Failed | undefined> {
    const { lock } = this.#parts;
    for (let tries = 1; ; tries++) {
      const isLast = tries > UNLOCKED_TRIES;
      const attempt = async () => {
        const failed = await this.#try();
        return failed && this.#queue.run(() => this.#recover(failed, isLast));
      };
      const outcome = await (isLast ? lock.hold(attempt) : attempt());
      if (outcome !== 'again') return outcome;
    }
  }

  /** Puts the stored login into the context, and checks it. */
  async #try(): Promise<Failed | undefined> {
    const { api, copy, driver, settings } = this.#parts;
    api.id = undefined;
    const snapshot = await this.#logins.load();
    this.#requireGuards();
    const reason = this.#logins.problemOf(snapshot);
    if (reason !== undefined && !(reason === REASONS.missing && settings.mayStartEmpty)) return { snapshot, reason };
    if (reason === undefined && settings.isUnverified && seemsLoggedOut(snapshot.state)) {
      api.warn(`No stored cookie looks like a credential, so the work may begin logged out. ${ADVICE.verify}`);
    }
    api.id = snapshot.sites.body.id;
    for (const host of snapshot.sites.body.id ? (settings.sites ?? []) : []) {
      if (snapshot.sites.anyInGroup(copy.siteOf(host), ({ stored }) => stored)) continue;
      api.warn(`\`sites\` has ${host}, but the session has nothing of that site. Check its spelling.`);
    }
    for (const warning of snapshot.warnings) api.warn(warning);
    await this.#queue.run(async () => {
      const identity = JSON.stringify(identityOf(snapshot.state) ?? {});
      if (this.#openedAs === identity) return driver.restore(snapshot.state, () => true, () => copy.restored(snapshot));
      copy.restored(snapshot);
      await driver.open(snapshot.state, this);
      this.#openedAs = identity;
    });
    this.#rotations.unshown.clear();
    await this.#configure();
    await this.#note();
    const refusal = await this.#check();
    if (refusal !== undefined) {
      await this.#removeUnspentNotes();
      if (copy.doubtful.size > 0 && !settings.hasLogin) {
        const message = `Session "${api.name}" cannot be checked: ${REASONS.turnedAway}. Try again later.`;
        throw new PSPError(message, { code: 'site_failed' });
      }
      api.id = undefined;
      return { snapshot, reason: refusal };
    }
    await this.#good.report();
    return undefined;
  }

  /** Logs in or reports, unless another agent has stored a login meanwhile. */
  async #recover(failed: Failed, isLast: boolean): Promise<Failed | 'again'> {
    const { api, lock, copy, settings } = this.#parts;
    const confirm = async () => {
      const snapshot = await this.#logins.load();
      const isUnchanged = failed.reason.startsWith(REASONS.check) && !copy.isOutdatedBy(snapshot, this.#logins.home);
      const reason = this.#logins.problemOf(snapshot) ?? (isUnchanged || isLast ? failed.reason : undefined);
      return reason === undefined ? undefined : { snapshot, reason };
    };
    if (!settings.hasLogin) {
      const confirmed = await confirm();
      if (confirmed) await this.#logins.report('needs_login', confirmed.snapshot.version);
      return confirmed ?? 'again';
    }
    await lock.hold(async ({ token }) => {
      const confirmed = await confirm();
      if (!confirmed) return;
      const { snapshot, reason } = confirmed;
      // Another agent's death can interrupt even a new login. Any other failure would only repeat.
      if (this.#logins.count >= (reason === REASONS.interrupted ? UNLOCKED_TRIES : 1)) {
        await this.#logins.report('needs_login', snapshot.version);
        throw notLoggedIn(api.name, this.#logins.home, `${REASONS.notRestored}: ${reason}`, ADVICE.mendSites);
      }
      await this.#logins.logIn(token, snapshot);
    });
    return 'again';
  }

  /** Stores the given pattern and group, so that they also hold for agents that name none. */
  async #configure(): Promise<void> {
    const { api, copy, settings: { refresh, group } } = this.#parts;
    const { home } = this.#logins;
    if (!copy.sites.body.id) return;
    if (refresh !== undefined && home !== undefined && !copy.sites.status(home).refresh.includes(refresh)) {
      copy.sites = await api.configure(home, { refresh: [refresh] });
    }
    const [first, ...others] = group.map((host) => copy.siteOf(host));
    if (first !== undefined && !others.every((site) => copy.groupOf(first).includes(site))) {
      copy.sites = await api.configure(first, { group });
    }
  }

  /** Any page of an exclusive agent may spend the token. With the note, its death leads to a login, not to a reuse. */
  async #note(): Promise<void> {
    const { api, lock: { token }, copy, settings } = this.#parts;
    const { home } = this.#logins;
    if (!settings.isExclusive || !copy.sites.body.id || token === undefined) return;
    if (home === undefined) {
      if (this.#isWorking) api.warn('If this agent dies, the next one may send a spent token. Pass `sites` or `url`.');
      return;
    }
    const { generation, refreshState } = copy.sites.status(home);
    if (refreshState !== 'idle' || !copy.has(home)) return;
    copy.sites = await api.beginRefresh(token, home, generation);
    copy.noted.add(home);
  }

  /** Whether a call of the user can wait for the queue. Inside `login` or `refresh`, it would wait for itself. */
  get #canFollow(): boolean {
    return this.#isWorking && !this.#isSealed && !this.#logins.isRunning && !this.#parking.isActive;
  }

  /** The user's `refresh` sends the stored token. So the context is saved before it, and restored after it. */
  async #handOver(site: string | undefined, refresh: () => Promise<StorageState>): Promise<StorageState> {
    if (!this.#canFollow) return refresh();
    const { copy, driver } = this.#parts;
    let renewal: Promise<StorageState> | undefined;
    const lend = async () => {
      await this.#passed.settle(site);
      await this.#rotations.saveLate();
      await this.#adopt(await this.#saveUnlessLost());
      const isHome = site !== undefined && copy.groupOf(site).some((it) => it === this.#logins.home);
      // `refresh` makes its own note, which stays if it fails.
      await (isHome ? this.#removeNotes() : this.#note());
      await Promise.allSettled([(renewal = this.#parking.explain(refresh))]);
      const snapshot = await copy.load();
      const sites = snapshot.sites.names.filter((it) => copy.isOutdatedBy(snapshot, it));
      if (sites.length > 0) {
        await driver.restore(snapshot.state, copy.within(sites), () => copy.restored(snapshot, sites));
      }
      for (const restored of sites) this.#rotations.unshown.delete(restored);
    };
    await this.#serve(async () => {
      // Parking could unload a tab that awaits its answer. `lend` waits for requests that pass meanwhile.
      await this.#passed.settle(site);
      // From the save to the restore, a redirect that passed would send the same token as the callback.
      await this.#parking.run(lend);
      await this.#note();
      this.#parking.resume();
    });
    if (this.#failure) throw this.#failure;
    return renewal as Promise<StorageState>;
  }

  /** A save by exclusive work raises the generation and removes the note, but the pages go on. */
  async #followSave(captured?: Capture): Promise<void> {
    const { driver } = this.#parts;
    if (!this.#canFollow) return;
    await this.#serve(async () => {
      // A page may have written since the capture.
      await this.#adopt(captured && captured.context === driver.context ? captured.state : await driver.read());
      await this.#note();
    });
  }

  /** Takes the generation of each site that is stored as in `state`, a present or earlier state of the context. */
  async #adopt(state: StorageState): Promise<void> {
    const { copy } = this.#parts;
    const snapshot = await copy.load();
    const saved = snapshot.sites.names.filter((it) => isSame(copy.part(state, it), copy.part(snapshot.state, it)));
    copy.restored(snapshot, saved.filter((it) => snapshot.sites.status(it).savedGeneration > copy.generation(it)));
  }

  /** A false `check` may be the user's mistake. Without `login`, the note would end a login that still works. */
  async #removeUnspentNotes(): Promise<void> {
    const { copy, driver, settings } = this.#parts;
    if (settings.hasLogin || copy.noted.size === 0) return;
    const state = await driver.read();
    const isUnspent = (site: string) =>
      copy.doubtful.has(site) || keepsLogin(copy.part(copy.baseline, site), copy.part(state, site));
    if ([...copy.noted].every(isUnspent)) await this.#removeNotes();
  }

  async #removeNotes(): Promise<void> {
    const { api, lock: { token }, copy } = this.#parts;
    if (token === undefined) return;
    for (const site of copy.noted) {
      if ((await copy.inspect()).status(site).refreshState === 'refreshing') await api.cancelRefresh(token, site);
    }
    copy.noted.clear();
  }

  async #check(): Promise<string | undefined> {
    try {
      return await this.#unlessFailed(() => this.#logins.check());
    } catch (error) {
      await this.#saveUnchecked().catch((failure: Error) => {
        this.warn(`The login was not saved after \`check\` had failed: ${failure.message}`);
      });
      throw error;
    }
  }

  /** After `check` has thrown, an exclusive agent may have the only cookie that still works. */
  async #saveUnchecked(): Promise<void> {
    await this.#seal();
    if (!this.isExclusive || this.#failure) return;
    await this.#saveUnlessLost();
    await this.#removeNotes();
  }

  /** Saves without `check`, so it leaves out the sites that may have logged out. Returns the context's state. */
  async #saveUnlessLost(): Promise<StorageState> {
    const { copy, driver } = this.#parts;
    const state = await driver.read();
    const changed = changedSites(this.#parts, this.#logins, state);
    const lost = changed.filter((site) => mayLoseLogin(copy.part(copy.baseline, site), copy.part(state, site)));
    // Their notes stay on the server: the stored token may be spent.
    for (const site of lost) copy.noted.delete(site);
    await saveChanges(this.#parts, this.#logins, state, [...this.#rotations.unshown.keys(), ...copy.doubtful, ...lost]);
    return state;
  }

  /** A failure closes the context. The user needs its cause, and not the errors that follow from it. */
  async #unlessFailed<T>(task: () => T | Promise<T>): Promise<T> {
    let result: T;
    try {
      result = await task();
    } catch (error) {
      throw this.#failure ?? error;
    }
    if (this.#failure) throw this.#failure;
    return result;
  }

  async #work<T>(work: () => T | Promise<T>): Promise<T> {
    this.#isWorking = true;
    await this.#queue.run(() => this.#note());
    let result: T;
    try {
      result = await this.#unlessFailed(work);
    } catch (error) {
      if (!this.#failure) {
        await this.#finish(this.#parts.settings.isExclusive).catch((failure: Error) => {
          this.warn(`The login was not saved after the work had failed: ${failure.message}`);
        });
      }
      throw error;
    }
    await this.#finish(true);
    return result;
  }

  /** Lets a running refresh end, and saves. A login that ends after the work does not undo the work. */
  async #finish(savesChanges: boolean): Promise<void> {
    this.#rotations.isEnding = true;
    try {
      await this.#unlessFailed(() => this.#save(savesChanges));
    } catch (error) {
      if (!(error instanceof NotLoggedInError)) throw error;
      this.warn(`The work is done, but its state was not saved. ${error.message}`);
    }
  }

  async #save(savesChanges: boolean): Promise<void> {
    const { api, copy, driver, settings } = this.#parts;
    await (savesChanges ? this.drain() : this.#seal());
    // A page that goes on running could rotate an exclusive agent's cookie after the save.
    if (settings.isExclusive || this.#rotations.unshown.size > 0) await driver.unload();
    const hasChanges = await this.#queue.run(async () => {
      await this.#rotations.saveLate();
      if (savesChanges && this.#good.isUnchecked) return true;
      return savesChanges && changedSites(this.#parts, this.#logins, await driver.read()).length > 0;
    });
    const refusal = hasChanges ? await this.#check() : undefined;
    await this.#seal();
    if (this.#failure) return;
    if (refusal !== undefined) {
      await this.#removeUnspentNotes();
      const snapshot = await this.#logins.load();
      const mayWork = copy.doubtful.size > 0 || copy.isOutdatedBy(snapshot, this.#logins.home);
      if (!mayWork) await this.#logins.report('needs_login', snapshot.version);
      throw notLoggedIn(api.name, this.#logins.home, refusal, 'The stored login stays as it was.');
    }
    if (hasChanges) {
      const unsafe = [...this.#rotations.unshown.keys(), ...(settings.hasCheck ? [] : copy.doubtful)];
      const state = await driver.read();
      await saveChanges(this.#parts, this.#logins, state, unsafe);
      await this.#good.reportIfSaved(state);
    }
    await this.#removeNotes();
  }

  /** Waits for the refresh that has begun. No other one begins. */
  async #seal(): Promise<void> {
    this.#isSealed = true;
    await this.#late.close();
    await this.drain();
  }
}
