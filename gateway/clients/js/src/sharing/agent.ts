// One `use` from its start to its end: it gets a login that works, follows it during the work, and saves.

import { debug } from '../debug.js';
import { NotLoggedInError, PSPError } from '../errors.js';
import { identityOf } from '../identity.js';
import { isOlder } from '../playwright.js';
import { ignore } from '../tabs.js';
import type { Adapter, Engine, Handle } from './adapter.js';
import type { Snapshot } from './api.js';
import { carryOut } from './calls.js';
import { newMark } from './chromium/frames.js';
import { Network, type Tap } from './chromium/network.js';
import { ENCODING_SINCE } from './chromium/origin-script.js';
import { Clearing } from './clearing.js';
import { Driver } from './driver.js';
import type { Exchange } from './exchange.js';
import { Follower } from './follower.js';
import { type Finding, Health } from './health.js';
import { warnOfDropped } from './isolation.js';
import { Lessons } from './lessons.js';
import type { Lock } from './lock.js';
import { Logins, type Parts } from './logins.js';
import { checkBrowserType, storeOptions, warnAbout } from './preparations.js';
import { Queue } from './queue.js';
import { ADVICE, REASONS, notLoggedIn } from './reasons.js';
import { Repairs } from './repairs.js';
import { Reports } from './reports.js';
import { noteWorking } from './rivals.js';
import { type Trust, changedSites, saveChanges } from './saves.js';
import type { HostFilter } from './states.js';
import { TurnLock } from './turn-lock.js';
import { Updates } from './updates.js';

/** Tries without the lock, so that many agents check at once. Later tries hold it, so the login cannot change. */
const UNLOCKED_TRIES = 3;

/** A stored login that does not work. */
interface Failed {
  snapshot: Snapshot;
  reason: string;
}

/** What the context has shown after the work. */
interface Examination {
  findings: Finding[];
  /** Whether `check` has run. */
  isChecked: boolean;
  /** Why it was false. */
  refusal?: string;
}

export class Agent {
  /** The callbacks of `refresh` that run inside the work. They have the lock, and send the token themselves. */
  renewals = 0;
  readonly health: Health;
  readonly clearing: Clearing;
  readonly #parts: Parts;
  readonly #logins: Logins;
  readonly #repairs: Repairs;
  /** Turns, restores and saves of a context never overlap. */
  readonly #queue = new Queue();
  readonly #follower: Follower;
  readonly #watch = new AbortController();
  #tap?: Tap;
  /** Whether the work begins without a login, to make one. */
  #creates = false;
  /** The stored identity that the context was made with, as JSON. */
  #openedAs?: string;
  /** The sites that were stored when the work began. */
  #firstSites: string[] = [];
  /** Why a request could not be served. Nothing is saved after that. */
  #failure?: Error;
  /** It begins after the work, or when the work closes its context. */
  #examination?: Promise<Examination>;

  constructor(
    readonly adapter: Adapter,
    { api, lock, settings }: Pick<Parts, 'api' | 'lock' | 'settings'>,
  ) {
    adapter.engine = this.#engine;
    if (settings.isHosted) api.repeatsWarnings = true;
    const driver = new Driver(adapter, settings);
    const updates = new Updates(api, settings);
    const reports = new Reports(api, updates.copy, lock.holder);
    const lessons = new Lessons(api, updates);
    const turnLock = new TurnLock(lock);
    this.#parts = { api, lock, turnLock, driver, settings, updates, reports, lessons, copy: updates.copy };
    this.#logins = new Logins(this.#parts);
    this.#repairs = new Repairs(this.#parts, this.#logins, this.#queue);
    this.#follower = new Follower(this.#parts, { queue: this.#queue, logins: this.#logins, repairs: this.#repairs });
    this.health = new Health(this.#parts, this.#follower);
    this.clearing = new Clearing(updates.copy, updates.witness, this.#repairs, this.#queue);
    updates.onChange = async () => this.#tap?.widen(updates.cookies.busyDomains);
  }

  get context(): Handle {
    return this.#parts.driver.context;
  }

  get isExclusive(): boolean {
    return this.#parts.settings.isExclusive;
  }

  /** The hosts whose changes are saved. */
  get savedHosts(): HostFilter {
    return this.#logins.savedHosts;
  }

  /** Returns what the work returns. */
  async run<T>(work: () => T | Promise<T>): Promise<T> {
    const { lock, turnLock, driver, settings } = this.#parts;
    const waitMs = Math.ceil(settings.waitForLogin * 1000);
    const patience = waitMs > 0 ? AbortSignal.timeout(waitMs) : AbortSignal.abort();
    const attempt = async () => (await this.#open()) ?? { result: await this.#work(work) };
    try {
      for (;;) {
        const outcome = await (settings.isExclusive ? lock.holdThroughout(attempt) : attempt());
        if ('result' in outcome) return outcome.result;
        await this.#logins.awaitOther(outcome.snapshot, outcome.reason, patience);
      }
    } finally {
      this.#repairs.end();
      await this.#follower.seal();
      this.#watch.abort();
      // Without the tap, the browser would send the requests that are still held.
      const untap = () => this.#tap?.close();
      if (this.adapter.closed) void this.adapter.closed.then(untap);
      await Promise.all([turnLock.close(), this.adapter.closed ? undefined : driver.close().finally(untap)]);
    }
  }

  /** Lets the turns and saves of this agent use a lock that its work holds. */
  borrow(lender: Lock): void {
    const { lock, turnLock } = this.#parts;
    turnLock.borrowFrom(lender);
    if (!lock.token) lock.borrowFrom(lender);
  }

  /** Saves in the middle of long work. A site that may have logged out is left to the last save, and returned. */
  async checkpoint(): Promise<string[]> {
    await this.#follower.flush();
    const findings = await this.#judge();
    const skipped = await this.#queue.run(() => this.#save('cautious'));
    const settled = findings.filter(({ verdict }) => verdict?.status !== 'unknown');
    await this.health.tell(settled, skipped);
    return this.#parts.copy.sites.withGroups(skipped).filter((site) => this.#hadLogin(site));
  }

  /** A third party, or a site that the work has merely visited, has no login to lose. */
  #hadLogin(site: string): boolean {
    const { cause, isThirdParty } = this.#logins.logoutAt(site);
    const hasWorked = this.#parts.copy.sites.status(site).hosts.some(({ worked }) => worked);
    return hasWorked || cause === 'logout' || (!isThirdParty && this.#firstSites.includes(site));
  }

  /** Runs `close` when these tabs have no rotation under way, and lets them begin none. */
  async closeTabs(tabs: string[], close: () => Promise<void>): Promise<void> {
    const { closing } = this.#follower;
    for (const tab of tabs) closing.add(tab);
    await this.#follower.settled();
    // The request of an inner frame does not tell its tab, so no turn may run meanwhile.
    await this.#queue.run(close).finally(() => tabs.forEach((tab) => closing.delete(tab)));
  }

  /** Restores the sites whose login another writer has replaced, and returns them. New ones may join `sites`. */
  takeNewLogins({ addsSites }: { addsSites: boolean }): Promise<string[]> {
    const { settings } = this.#parts;
    return this.#queue.run(async () => {
      const sites = this.#failure ? [] : await this.#restoreReplaced();
      if (addsSites) settings.sites &&= [...new Set([...settings.sites, ...sites])];
      return sites;
    });
  }

  /** The user's `refresh` sends the stored token. So an exclusive context is saved before it, and restored after it. */
  async handOver<T>(refresh: () => Promise<T>): Promise<T> {
    if (this.#logins.isRunning) return refresh();
    await this.checkpoint();
    return this.#queue.run(async () => {
      const result = await refresh();
      await this.#restoreReplaced();
      return result;
    });
  }

  async #restoreReplaced(): Promise<string[]> {
    const { copy } = this.#parts;
    const { sites } = await this.#logins.load();
    const works = (site: string) => sites.status(site).stored && sites.status(site).health !== 'needs_login';
    const replaced = sites.withGroups([...copy.superseded].filter(works));
    if (replaced.length > 0) await this.#repairs.restore(replaced);
    return replaced;
  }

  /** Serves a request of the context. Its failure ends the work. */
  async #handle(exchange: Exchange): Promise<void> {
    if (exchange.kind === 'document') this.#parts.driver.origins.touch(exchange.request.url);
    try {
      await this.#repairs.pause;
      if (!this.#failure) await this.#follower.handle(exchange);
      // This context stays open, so only an error ends the work's wait.
      else if (this.#parts.settings.isExisting) await exchange.abort();
    } catch (error) {
      // A hosted browser that ends while one site waits for a person still saves the others.
      const isWaitOver = this.#parts.settings.isHosted && !this.#repairs.isWorking && error instanceof NotLoggedInError;
      if (this.#failure || isWaitOver) return;
      this.#failure = error instanceof Error ? error : new Error(String(error));
      await this.#parts.driver.close();
    }
  }

  get #engine(): Engine {
    return {
      begun: (request) => this.#parts.driver.begun(request),
      ended: (what) => this.#parts.driver.traffic.ended(what),
      settled: async () => {
        // The work is about to close a tab.
        if (this.#repairs.isWorking && !this.#parts.settings.hasCheck) await this.health.look();
        await this.#follower.settled();
      },
      closing: () => this.#beforeClose(),
      cancelled: (url, body) => this.#tap?.cancelled(url, body),
      changeCookies: async (change) => {
        if (this.#parts.driver.isWriting) return change();
        // The turn of the last response may still have to read the cookies.
        if (this.renewals === 0) await this.#queue.run(() => undefined);
        await this.#parts.updates.changeCookies(change);
      },
      replacing: () => {
        if (!this.#parts.driver.isWriting) this.#parts.driver.tap = undefined;
      },
      warn: (warning) => this.#parts.api.warn(warning),
      call: async (call) => {
        if (!this.#tap || this.renewals > 0) return void (await call.send());
        if (await carryOut(call, await this.#tap.cookies(), (it) => this.#handle(it))) return;
        const message = 'The request was not sent, because the login has been replaced or has ended. Repeat it.';
        throw this.#failure ?? new PSPError(message, { code: 'needs_login' });
      },
    };
  }

  /** Leaves the context logged in, or returns why an agent without `login` is not. */
  async #open(): Promise<Failed | undefined> {
    const { api, lock, settings } = this.#parts;
    for (let tries = 1; ; tries++) {
      const isLast = tries > UNLOCKED_TRIES;
      const attempt = async () => {
        const failed = await this.#try();
        if (failed && this.#parts.copy.doubtful.size > 0 && failed.reason.startsWith(REASONS.check)) {
          // The site has failed a refresh, which says nothing about the login.
          if (tries === 1) return 'again';
          const message = `Session "${api.name}" cannot be checked: ${REASONS.turnedAway}. Try again later.`;
          if (!settings.hasLogin) throw new PSPError(message, { code: 'site_failed' });
        }
        return failed && this.#queue.run(() => this.#recover(failed, isLast));
      };
      const outcome = await (isLast ? lock.hold(attempt) : attempt());
      if (outcome !== 'again') return outcome;
    }
  }

  /** Puts the stored login into the context, and checks it. */
  async #try(): Promise<Failed | undefined> {
    const { api, settings } = this.#parts;
    api.id = undefined;
    const snapshot = await this.#logins.loadResumed();
    checkBrowserType(this.#parts, this.#logins);
    const reason = settings.isHosted ? undefined : this.#logins.problemOf(snapshot);
    debug?.(`"${api.name}": loaded version ${snapshot.version}${reason ? `, but ${reason}` : ''}`);
    this.#creates = reason !== undefined;
    if (reason !== undefined && !(reason === REASONS.missing && settings.mayStartEmpty)) return { snapshot, reason };
    api.id = snapshot.sites.body.id;
    await this.#queue.run(() => this.#fill());
    // The type of a wrapped browser is known only now.
    checkBrowserType(this.#parts, this.#logins);
    warnAbout(this.#parts, this.#logins, { snapshot, isStored: reason === undefined });
    await storeOptions(this.#parts, this.#logins);
    const refusal = await (settings.hasCheck ? this.#check() : this.#probeBeforeTest());
    if (refusal === undefined) return void (await this.#logins.reportGood());
    api.id = undefined;
    return { snapshot, reason: refusal };
  }

  /** A test that logs out at the site saves nothing. So the next one must find out that `login` has to run. */
  async #probeBeforeTest(): Promise<string | undefined> {
    const [{ settings }, { ownCheck, count }] = [this.#parts, this.#logins];
    if (!settings.isIsolated || !settings.hasLogin || !ownCheck || count > 0) return undefined;
    const finding = await this.#unlessFailed(() => this.health.probe(ownCheck));
    return finding?.verdict?.status === 'needs_login' ? REASONS.probe : undefined;
  }

  /** Gives the context the stored login, and begins to follow it. */
  async #fill(): Promise<void> {
    const { api, copy, driver, settings, updates } = this.#parts;
    const isFirst = this.#openedAs === undefined;
    await updates.alone(async () => {
      if (settings.isTest && settings.isIsolated && copy.sites.body.id) copy.only = this.#logins.wanted;
      const state = copy.given;
      const identity = JSON.stringify(identityOf(state) ?? {});
      if (this.#openedAs === identity) await driver.restore(state);
      else {
        const [earlier, mark] = [this.#tap, this.adapter.browserType === 'chromium' && newMark()];
        await driver.open(state, mark ? [mark] : []);
        // A wrapped browser was taken for Chromium, and only a tap removes the mark.
        if (mark && this.adapter.browserType !== 'chromium') await driver.open(state, []);
        else if (mark) this.#tap = await Network.tap(this.adapter, mark, (it) => this.#handle(it));
        await earlier?.close();
      }
      [this.#openedAs, updates.jar] = [identity, this.#tap];
      if (!isOlder(api.connection.playwrightVersion(), ENCODING_SINCE)) driver.tap = this.#tap;
      updates.restored();
      await updates.pull();
    });
    if (isFirst && this.#tap && copy.sites.body.id) void updates.follow(this.#watch.signal);
  }

  /** Logs in or reports, unless another agent has stored a login meanwhile. */
  async #recover(failed: Failed, isLast: boolean): Promise<Failed | 'again'> {
    const { api, lock, copy, settings } = this.#parts;
    const cause = failed.reason.startsWith(REASONS.check) || failed.reason === REASONS.probe ? 'check' : undefined;
    if (cause) await this.#noteEnded();
    const confirm = async () => {
      const snapshot = await this.#logins.load();
      const isUnchanged = cause !== undefined && !copy.isOutdated(this.#logins.home);
      const reason = this.#logins.problemOf(snapshot) ?? (isUnchanged || isLast ? failed.reason : undefined);
      return reason === undefined ? undefined : { snapshot, reason };
    };
    if (!settings.hasLogin) {
      const confirmed = await confirm();
      if (confirmed) await this.#logins.reportBroken(cause, confirmed.snapshot.version);
      return confirmed ?? 'again';
    }
    await lock.hold(async (held) => {
      const confirmed = await confirm();
      if (!confirmed) return;
      const { snapshot, reason } = confirmed;
      // A second login would only fail in the same way.
      if (this.#logins.count > 0) {
        await this.#logins.reportBroken('login_failed', snapshot.version);
        throw notLoggedIn(api.name, this.#logins.home, `${REASONS.notRestored}: ${reason}`, ADVICE.mendSites);
      }
      await this.#logins.logIn(held, snapshot);
    });
    return 'again';
  }

  async #check(): Promise<string | undefined> {
    try {
      return await this.#unlessFailed(() => this.#logins.check());
    } catch (error) {
      // Outside Chromium, an exclusive agent may have the only cookie that still works.
      await (this.isExclusive ? this.checkpoint() : undefined)?.catch((failure: Error) => {
        this.#parts.api.warn(`The login was not saved after \`check\` had failed: ${failure.message}`);
      });
      throw error;
    }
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
    const { copy, settings } = this.#parts;
    // Outside Chromium, only a save of everything keeps an exclusive agent's rotations.
    if (settings.isIsolated && !this.#creates && (this.#tap ?? !settings.isExclusive)) {
      await this.#follower.flush();
      copy.isIsolated = true;
    }
    this.#firstSites = copy.sites.names;
    noteWorking(this.#parts);
    this.health.begin();
    this.#repairs.isWorking = true;
    let result: T;
    try {
      result = await this.#unlessFailed(work);
    } catch (error) {
      if (this.#failure) throw error;
      const ending = this.isExclusive || copy.isIsolated ? this.#finish() : this.#diagnose().catch(ignore);
      await ending.catch((failure: Error) => {
        this.#parts.api.warn(`The login was not saved after the work had failed: ${failure.message}`);
      });
      throw error;
    }
    await this.#finish();
    return result;
  }

  /** Without a `check`, the site's behavior shows the health. */
  async #judge(beforeProbe?: (site: string) => unknown) {
    const { api, copy, settings } = this.#parts;
    if (settings.hasCheck || this.#creates || this.#failure) return [];
    const mayProbe = !copy.isIsolated && !api.signal?.aborted;
    // The browser may be gone, which the save reports better.
    return this.health.judge(mayProbe ? beforeProbe : undefined).catch(() => []);
  }

  /** `check` is false, perhaps because another agent has spent a cookie that was kept separate. */
  #noteEnded(): Promise<void> {
    const { home } = this.#logins;
    return this.#parts.lessons.conclude(home === undefined ? this.#parts.copy.sites.names : [home]);
  }

  /** Failed work may have been logged out. Its state is not saved, so a probe can try the stored one. */
  async #diagnose(): Promise<void> {
    this.#repairs.end();
    if (this.#examination) return this.health.tell((await this.#examination).findings);
    await this.#follower.flush();
    const findings = await this.#judge(async (site) => {
      await this.#parts.driver.unload();
      await this.#queue.run(() => this.#repairs.restore([site]));
    });
    await this.#follower.seal();
    await this.health.tell(findings);
  }

  /** Saves after the work. A login that ends then does not undo the work. */
  async #finish(): Promise<void> {
    this.#repairs.end();
    try {
      await this.#unlessFailed(() => this.#checkAndSave());
    } catch (error) {
      if (!(error instanceof NotLoggedInError)) throw error;
      this.#parts.api.warn(`The work is done, but its state was not saved. ${error.message}`);
    }
  }

  /** Does all that needs the browser. Whether anything is saved still depends on the end of the work. */
  async #beforeClose(): Promise<boolean> {
    const { copy, driver, updates } = this.#parts;
    // `check` could get no turn while a callback of `refresh` has the lock.
    if (!this.#repairs.isWorking || this.renewals > 0) return false;
    this.#repairs.end();
    await (this.#examination ??= this.#examine()).catch(ignore);
    await updates.alone(async () => {
      if (!copy.isIsolated) await driver.freeze(this.#logins.savedHosts);
      updates.jar = undefined;
    });
    return true;
  }

  async #examine(): Promise<Examination> {
    const { copy, driver, settings, updates } = this.#parts;
    await this.#follower.flush();
    const findings = await this.#judge(ignore);
    if (copy.isIsolated) {
      await this.#follower.seal();
      await warnOfDropped(this.#parts);
      return { findings, isChecked: false };
    }
    // Outside Chromium, a page that goes on running could rotate an exclusive agent's cookie after the save.
    if (settings.isExclusive) await driver.unload();
    const logins = this.#logins;
    const hasChanges = () =>
      updates.alone(async () => changedSites(this.#parts, logins, await driver.read(logins.savedHosts)).length > 0);
    const isUnsure = logins.isUnchecked || this.#follower.rotations.hasNewCookie;
    const isChecked = settings.hasCheck && (isUnsure || (await hasChanges()));
    const refusal = isChecked ? await this.#check() : undefined;
    await this.#follower.seal();
    return { findings, isChecked, refusal };
  }

  async #checkAndSave(): Promise<void> {
    const { api, copy, lessons, settings } = this.#parts;
    const logins = this.#logins;
    const { findings, isChecked, refusal } = await (this.#examination ??= this.#examine());
    if (copy.isIsolated) return this.health.tell(findings);
    if (this.#failure) return;
    if (refusal !== undefined) {
      await this.#noteEnded();
      const { version } = await logins.load();
      if (copy.doubtful.size === 0 && !copy.isOutdated(logins.home)) await logins.reportBroken('check', version);
      const advice = this.#follower.rotations.hasNewCookie ? ADVICE.undo : ADVICE.stays;
      throw notLoggedIn(api.name, logins.home, refusal, advice);
    }
    const save = () => this.#save(isChecked ? 'checked' : 'unchecked');
    const unsaved = isChecked || !settings.hasCheck ? await this.#queue.run(save) : [];
    if (isChecked) await logins.reportGood();
    await Promise.all([this.health.tell(findings, unsaved), lessons.tellAll()]);
  }

  async #save(trust: Trust): Promise<string[]> {
    return this.#failure || this.#parts.copy.isIsolated ? [] : saveChanges(this.#parts, this.#logins, trust);
  }
}
