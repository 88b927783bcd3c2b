// One refresh for all: decides what becomes of a page's refresh request, as docs/design/sharing.md describes.
//
// A request leaves only under the lock, after its note, and at most once. The caller passes one request at a time.

import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError, hasCode } from '../errors.js';
import type { StorageState } from '../types.js';
import { type SiteAnswer, bridge, portable } from './answers.js';
import { hasHiddenSpent, hasNewestToken, isOtherCall, isSpentByGuess, spentAt, stamped } from './chain.js';
import type { HeldRequest } from './driver.js';
import type { Logins, Parts } from './logins.js';
import { type Kind, callOf } from './operations.js';
import { endpointOf, matches } from './patterns.js';
import { ADVICE, REASONS, notLoggedIn, notSent, redacted } from './reasons.js';
import { divergence, dropsChanges } from './replayed.js';
import { hostOf, isSame, partOf } from './states.js';
import {
  NO_GENERATION, SHORT_GRACE_MS, Step, dateOf, hasExpired, hasValues, isRefreshToken, keepsLogin, newSecrets,
  replacedTokens, spendsNothing,
} from './tokens.js';
import { containUnshared } from './unshared.js';

/** How long a page may take to store an answer. After that, other agents go on with the stored answer. */
const STORE_TIMEOUT_MS = 5_000;
const MAX_POLL_MS = 250;
/** How often a request may lose its lock or find its plan outdated. */
const MAX_ROUNDS = 5;
/** Logins, or restores of one version, with no good refresh between them. More would repeat without end. */
const MAX_REPAIRS = 3;
/** A repair that has lasted so long no longer counts. */
const REPAIR_WINDOW_MS = 600_000;
const OVERTAKEN = ['lock_lost', 'outdated_generation', 'refresh_interrupted', 'refresh_in_progress'];

/** A request on its way through the protocol. */
interface Refresh {
  request: HeldRequest;
  site: string;
  generation: number;
  /** Whether its page belongs to the site. */
  isOwnSite: boolean;
  kind: Kind;
  /** Set if its URL may serve other calls, too. */
  call?: string[];
  isSent: boolean;
  isAnswered?: boolean;
  /** Whether its token is older than its page seemed to be. The saved state may hide the same token. */
  isMisjudged?: boolean;
  /** It comes last, because the user may turn a warning into an error. */
  warning?: string;
}

interface Replay {
  kind: 'replay';
  answer: SiteAnswer;
  to: number;
  isExpired: boolean;
  /** Whether the request's token may have stayed valid. Then the page has no other one to send. */
  isGuess: boolean;
}

type Plan =
  | { kind: 'send' | 'pass' | 'restore' | 'done' }
  | Replay
  | { kind: 'login'; reason: string };

export class Rotations {
  /** Set when the work is over: a new login would serve no purpose. */
  isEnding = false;
  /** The newest answer of each site that a page has got, and that the storage does not show yet. */
  readonly unshown = new Map<string, { step: Step; to: number }>();
  readonly #parts: Parts;
  readonly #logins: Logins;
  /** The baseline of each site before a page first got its newest answer. */
  readonly #priors = new Map<string, StorageState>();
  /** The state of each site's group just before its pages got the last answer. */
  readonly #befores = new Map<string, StorageState>();
  /** Warnings that come last, because the user may turn one into an error. */
  readonly #overwrites: string[] = [];
  /** The values of the last answer that each site's pages have got. */
  readonly #answered = new Map<string, string[]>();
  /** The generation of each site's expired answer that was replayed for a token that is spent by a guess. */
  readonly #tried = new Map<string, number>();
  /** The times of the last repairs. */
  #repairs: number[] = [];

  constructor(parts: Parts, logins: Logins) {
    this.#parts = parts;
    this.#logins = logins;
  }

  /** Ends a request, or replaces its page. Throws if the agent cannot go on. */
  async handle(request: HeldRequest, kind: Kind): Promise<void> {
    const refresh = await this.#identify(request, kind);
    if (!refresh) return request.pass();
    if (request.isUnguarded && !this.#parts.settings.isExclusive) {
      refresh.warning = `If this process dies, its browser may still send the token to ${redacted(request.url)}. ` +
        `The package prevents that only for fetch and XMLHttpRequest in Chromium. ${ADVICE.takeTurns}`;
    }
    for (let round = 1; ; round++) {
      try {
        await this.#decide(refresh);
        break;
      } catch (error) {
        if (!hasCode(error, ...OVERTAKEN) || round === MAX_ROUNDS) throw error;
      }
    }
    if (refresh.warning) this.#parts.api.warn(refresh.warning);
    this.#warnOfOverwrites();
  }

  /** Saves the answers that pages have stored late, as some do when they unload. */
  async saveLate(): Promise<void> {
    const { copy, driver } = this.#parts;
    for (const [site, { step, to }] of this.unshown) {
      const state = copy.part(await driver.read(), site);
      if (!step.isShownBy(state, 0, false) || copy.history(site).hasSpent(state)) continue;
      this.unshown.delete(site);
      copy.generations.set(site, to);
      await this.#saveIfMissing(site, state);
    }
    this.#warnOfOverwrites();
  }

  /** The warning, if any, for a refresh's save of `state`. Call it before the save: older versions may not be kept. */
  async #overwritesBy(site: string, state: StorageState): Promise<string[]> {
    const { api, copy } = this.#parts;
    const { version } = copy.sites.body;
    if (version === copy.base(site)) return [];
    // A failed read must not prevent the save.
    const stored = await api.loadState().catch(() => undefined);
    const states = { baseline: copy.part(copy.baseline, site), theirs: state, before: this.#befores.get(site) };
    const answered = this.#answered.get(site) ?? [];
    if (stored && !dropsChanges({ ...states, ours: copy.part(stored, site) }, answered)) return [];
    return [`The save of a refresh ${stored ? 'has' : 'may have'} replaced another agent's changes to ${site}. ` +
      `Version ${version} has them if it is kept (see \`history\`), but a \`rollback\` would restore its spent ` +
      `token, so repeat them. ${ADVICE.keepAll}`];
  }

  #warnOfOverwrites(): void {
    for (const warning of this.#overwrites.splice(0)) this.#parts.api.warn(warning);
  }

  /** Finds a request's site, and stores pattern and group. Returns nothing if it spends no token of the session. */
  async #identify(request: HeldRequest, kind: Kind): Promise<Refresh | undefined> {
    const { api, copy, settings } = this.#parts;
    if (spendsNothing(request) || !copy.sites.body.id) return undefined;
    const site = await copy.resolve(hostOf(request.url));
    const pageSite = request.pageHost ? await copy.resolve(request.pageHost) : site;
    const involved = copy.sites.withGroups([site, pageSite].filter((it) => copy.has(it)));
    const isWanted = (it: string) => this.#logins.wanted?.includes(it) ?? true;
    const stored = involved.flatMap((it) => copy.sites.status(it).refresh);
    const given = settings.refresh !== undefined && involved.some(isWanted) ? [settings.refresh] : [];
    const pattern = [...stored, ...given].find((it) => matches(it, request.url));
    if (pattern === undefined) return undefined;
    copy.matched.add(site);
    if (!stored.includes(pattern)) copy.sites = await api.configure(site, { refresh: [pattern] });
    const isGrouped = copy.groupOf(site).includes(pageSite);
    if (!isGrouped && copy.has(pageSite)) copy.sites = await api.configure(site, { group: [site, pageSite] });
    const generation = copy.history(site).generationOf(request, request.generations.get(site) ?? 0);
    const call = kind === 'dedicated' ? undefined : callOf(request, copy.evidence());
    return { request, site, generation, kind, call, isOwnSite: site === pageSite, isSent: false };
  }

  async #decide(refresh: Refresh): Promise<void> {
    const { lock, copy } = this.#parts;
    const { site } = refresh;
    let plan = await this.#plan(refresh);
    // Only the lock's holder can tell a running refresh from an interrupted one.
    if (plan.kind === 'send' || plan.kind === 'login') {
      plan = await lock.hold(({ token }) => this.#decideLocked(refresh, token));
    }
    if (plan.kind === 'replay') await this.#replay(refresh, plan);
    else if (plan.kind === 'pass') await refresh.request.pass();
    else if (plan.kind === 'login') await this.#awaitLogin(site, plan.reason);
    else if (plan.kind === 'restore') {
      const isTabBehind = copy.groupOf(site).some((it) =>
        (refresh.request.generations.get(it) ?? 0) < copy.generation(it));
      const isContextBehind = copy.sites.anyInGroup(site, (status, it) => status.generation !== copy.generation(it));
      if (isTabBehind && !isContextBehind && !refresh.isSent) await refresh.request.reload();
      else await this.#restore(site);
    }
  }

  /** Returns what is left to do without the lock. */
  async #decideLocked(refresh: Refresh, token: string): Promise<Plan> {
    let plan = await this.#plan(refresh);
    if (plan.kind === 'send') plan = await this.#send(refresh, token);
    if (plan.kind !== 'login' || this.isEnding || !this.#logins.canLogIn(refresh.site)) return plan;
    if (refresh.isSent) this.#countRepair(refresh.site, plan.reason);
    await this.#logins.logIn(token, await this.#logins.load(), refresh.site);
    const { generation, savedGeneration } = (await this.#parts.copy.inspect()).status(refresh.site);
    // `login` may have been for another site.
    return this.#parts.copy.isBlocked(refresh.site) || savedGeneration < generation ? plan : { kind: 'restore' };
  }

  async #plan(refresh: Refresh): Promise<Plan> {
    const { api, copy } = this.#parts;
    const { request, site, isSent } = refresh;
    if (!request.isAlive() && !isSent) {
      await request.abort();
      return { kind: 'done' };
    }
    const sites = (copy.sites = await api.answers(site, 0));
    const { answers = [] } = sites.body;
    const generation = Math.min(refresh.generation, spentAt(answers, request) ?? Infinity);
    refresh.isMisjudged ||= generation < refresh.generation;
    refresh.generation = generation;
    const { generation: to, savedGeneration } = sites.status(site);
    if (copy.isBlocked(site)) return { kind: 'login', reason: REASONS.interrupted };
    if (!sites.anyInGroup(site, ({ stored }) => stored)) return { kind: 'login', reason: REASONS.missing };
    const isGroupAhead = sites.anyInGroup(site, (status, member) =>
      member !== site && status.savedGeneration > (request.generations.get(member) ?? 0));
    if (isGroupAhead || generation > to || generation === NO_GENERATION) return { kind: 'restore' };
    if (generation === to && hasHiddenSpent(answers, request)) return { kind: 'login', reason: REASONS.unsaved };
    if (generation === to) return isSent ? { kind: 'login', reason: REASONS.interrupted } : { kind: 'send' };
    const missed = answers.filter((it) => it.generation > generation);
    const here = answers.filter(({ url }) => endpointOf(url) === endpointOf(request.url));
    if (refresh.kind === 'possible' && !isSent && isOtherCall(here, refresh.call)) {
      refresh.warning = `A request to ${redacted(request.url)} differs from the refresh, so it went to the site with ` +
        'an outdated login. If that logs agents out, use `exclusive` in every agent.';
      return { kind: 'pass' };
    }
    const own = missed.filter((it) => !isOtherCall([it], refresh.call));
    const answer = bridge(own, request.url, { from: generation, to });
    // A page that refreshes only once would log out with an expired token. After a restore, its own request goes out.
    const isGuess = isSpentByGuess(missed, request);
    const isExpired = (isGuess || !refresh.isMisjudged) && missed.slice(-1).some((it) => hasExpired(it, Date.now()));
    if (isExpired && savedGeneration === to && !refresh.isMisjudged) return { kind: 'restore' };
    const isTried = isGuess && this.#tried.get(site) === to;
    if (isTried || (isGuess && refresh.isMisjudged)) refresh.warning = `At ${site}, ${REASONS.repeated}.`;
    if (isTried) return { kind: 'login', reason: REASONS.repeated };
    if (answer && hasNewestToken(answer, missed) && request.accepts(answer)) {
      return { kind: 'replay', answer, to, isExpired, isGuess };
    }
    return savedGeneration > generation ? { kind: 'restore' } : { kind: 'login', reason: REASONS.unsaved };
  }

  async #send(refresh: Refresh, token: string): Promise<Plan> {
    const { api, lock, copy, settings } = this.#parts;
    const { request, site, generation, call } = refresh;
    if ('redirect' in request) {
      refresh.isSent = true;
      await containUnshared(this.#parts, request.redirect, new Map([...copy.generations, [site, generation]]));
      return { kind: 'done' };
    }
    const { answers: stored = [] } = copy.sites.body;
    const before = await this.#read(site);
    if (copy.sites.status(site).refreshState === 'idle') await api.beginRefresh(token, site, generation);
    // From here on, the note stands for this request, and stays if the request fails.
    copy.noted.delete(site);
    lock.noteRequest(site);
    refresh.isSent = true;
    const sent = await request.send();
    if (sent === 'unknown') return { kind: 'login', reason: REASONS.unanswered };
    if (sent === 'not_sent' || sent.status === 429) {
      copy.sites = await api.cancelRefresh(token, site);
      copy.doubtful.add(site);
      if (sent === 'not_sent') refresh.warning = notSent(request.url, request.whyNotSent());
      await (sent === 'not_sent' ? request.abort() : request.answer(portable(sent), refresh.isOwnSite));
      return { kind: 'done' };
    }
    const [answer, nowMs, isRefused] = [portable(sent), Date.now(), sent.status < 200 || sent.status > 299];
    const isOther = refresh.kind === 'possible' && isOtherCall(stored, call);
    if (call && (!isRefused || isOther) && !(await this.#hasRotated(refresh, answer, before))) {
      // The page has its answer, so the request must not be decided again.
      copy.sites = (await api.cancelRefresh(token, site).catch(unlessLockLost)) ?? copy.sites;
      return { kind: 'done' };
    }
    if (isRefused) return { kind: 'login', reason: REASONS.refused(sent.status) };
    const isStored = await this.#store(token, site, stamped(answer, request, { stored, before, nowMs, call }));
    const state = await this.#deliver(refresh, answer, generation + 1, before);
    const isRecognizable = isStored && replacedTokens(request, answer, before).length > 0;
    if (state && !isRecognizable && !settings.isExclusive && new Step(request, answer, before).isHiddenIn(state)) {
      refresh.warning =
        `A page of ${site} seems to encrypt its token, so a spent one may be saved. ${ADVICE.takeTurns}`;
    }
    if (isStored) {
      // The page has its answer, so the request must not be decided again. Another agent can save in its place.
      if (state) await this.#save(token, site, state).catch(unlessLockLost);
      return { kind: 'done' };
    }
    if (!state) return { kind: 'login', reason: REASONS.interrupted };
    // Without a stored answer, the other agents restore this state as a new login.
    const group = copy.groupOf(site);
    const overwrites = await this.#overwritesBy(site, state);
    const { version } = await api.save(token, state, { sites: group, isNewLogin: true });
    this.#overwrites.push(...overwrites);
    copy.rebase(group, state, version);
    const sites = await copy.inspect();
    for (const member of group) {
      copy.generations.set(member, sites.status(member).savedGeneration);
      request.advance(member, copy.generation(member));
    }
    return { kind: 'done' };
  }

  /** Whether an answer replaces a credential. Unless its fields show that, the page gets it, and the storage tells. */
  async #hasRotated(refresh: Refresh, answer: SiteAnswer, before: StorageState): Promise<boolean> {
    const { request, site } = refresh;
    const secrets = newSecrets(request, answer, before);
    if (secrets.some(isRefreshToken) || replacedTokens(request, answer, before).length > 0) return true;
    // Its page may store the token late, or encrypted.
    if (refresh.kind === 'named' && new Step(request, answer, before).proofs.length > 0) return true;
    await request.answer(answer, refresh.isOwnSite);
    refresh.isAnswered = true;
    if (secrets.length === 0) return false;
    await sleep(SHORT_GRACE_MS);
    const state = await this.#read(site);
    return !keepsLogin(before, state) && secrets.some(({ value }) => hasValues(state, [value]));
  }

  /** Returns false for an answer that is above the server's limits. */
  async #store(token: string, site: string, answer: SiteAnswer): Promise<boolean> {
    try {
      this.#parts.copy.sites = await this.#parts.api.storeAnswer(token, site, answer);
      return true;
    } catch (error) {
      if (error instanceof PSPError && (error.status === 400 || error.status === 413)) return false;
      throw error;
    }
  }

  async #replay(refresh: Refresh, { answer, to, isExpired, isGuess }: Replay): Promise<void> {
    const { copy, driver } = this.#parts;
    const { site } = refresh;
    const before = await this.#read(site);
    copy.replayed.add(site);
    if (isExpired && isGuess) this.#tried.set(site, to);
    let state: StorageState | undefined;
    const deliver = async () => {
      state = await this.#deliver(refresh, answer, to, before);
      if (isExpired && (state || isGuess)) await refresh.request.reload();
    };
    // Only a page can turn an answer into a state. It must not try an expired token meanwhile, and log out.
    await (isExpired ? driver.paused(deliver) : deliver());
    if (!state) return;
    await this.#saveIfMissing(site, state);
    await this.#rebase(refresh, answer, before, state);
  }

  /** Leaves to the last save only what the stored state lacks. If both have changes of their own, that save warns. */
  async #rebase({ request, site }: Refresh, answer: SiteAnswer, before: StorageState, ours: StorageState) {
    const { copy } = this.#parts;
    const baseline = copy.part(copy.baseline, site);
    if (isSame(ours, baseline)) return;
    const { state, version, sites } = await copy.load();
    const [theirs, prior, nowMs] = [copy.part(state, site), this.#priors.get(site) ?? baseline, Date.now()];
    const isOvertaken = sites.status(site).savedGeneration > copy.generation(site);
    const outdated = isOvertaken ? new Step(request, answer, before).answered : new Set<string>();
    const ageMs = nowMs - (dateOf(answer) ?? nowMs);
    const { isOursAhead, isTheirsAhead } = divergence({ baseline, prior, before, ours, theirs, ageMs, outdated });
    if (!isTheirsAhead && !isOvertaken) copy.rebase(copy.groupOf(site), isOursAhead ? theirs : ours, version);
    else if (!isOursAhead) copy.rebase(copy.groupOf(site), ours);
  }

  /** Gives the page an answer. Returns the state of the site's group once it shows the answer, or else nothing. */
  async #deliver(refresh: Refresh, answer: SiteAnswer, to: number, before: StorageState) {
    const { api, copy } = this.#parts;
    const { request, site, generation: from } = refresh;
    const [step, history] = [new Step(request, answer, before), copy.history(site)];
    history.record(step, { from, to });
    if (copy.generation(site) < to) {
      this.unshown.set(site, { step, to });
      this.#priors.set(site, copy.part(copy.baseline, site));
    }
    this.#befores.set(site, before);
    this.#answered.set(site, [...step.answered]);
    this.#repairs = [];
    if (!refresh.isAnswered) await request.answer(answer, refresh.isOwnSite);
    const start = performance.now();
    for (let pause = 10; ; pause = Math.min(2 * pause, MAX_POLL_MS)) {
      await sleep(pause);
      const [elapsed, wasAlive] = [performance.now() - start, request.isAlive()];
      const state = await this.#read(site);
      if (step.isShownBy(state, elapsed, request.isAlive()) && !history.hasSpent(state)) {
        history.spendDropped(before, state, from);
        history.spend(step.droppedBy(state), from);
        this.#answered.set(site, step.valuesIn(state));
        request.advance(site, to);
        copy.generations.set(site, to);
        copy.doubtful.delete(site);
        this.unshown.delete(site);
        return state;
      }
      if (!wasAlive) return undefined;
      if (elapsed > STORE_TIMEOUT_MS) {
        api.warn(`A page of ${site} has not stored the answer to its refresh. Eight such answers cost a new login.`);
        return undefined;
      }
    }
  }

  /** The agent that stored an answer may have died before it saved. */
  async #saveIfMissing(site: string, state: StorageState): Promise<void> {
    const { lock, copy } = this.#parts;
    const isMissing = () => copy.sites.status(site).savedGeneration < copy.generation(site);
    if (isMissing()) await copy.inspect();
    if (!isMissing()) return;
    await lock.hold(async ({ token }) => {
      await copy.inspect();
      if (isMissing() && !copy.isBlocked(site)) await this.#save(token, site, state).catch(unlessLockLost);
    });
  }

  async #save(token: string, site: string, state: StorageState): Promise<void> {
    const { api, copy } = this.#parts;
    const sites = copy.groupOf(site);
    // The higher generation wins over any base, and the present version cannot be too old.
    const save = { sites, base: copy.sites.body.version, generations: copy.claims(sites) };
    const overwrites = await this.#overwritesBy(site, state);
    const { version, kept } = await api.save(token, state, save);
    if (kept.length > 0) return;
    this.#overwrites.push(...overwrites);
    copy.rebase(sites, state, version);
  }

  async #awaitLogin(site: string, reason: string): Promise<void> {
    const { copy, settings } = this.#parts;
    const { generation } = copy.sites.status(site);
    // No other agent can save a login while an exclusive one has the lock.
    const end = performance.now() + (settings.isExclusive ? 0 : settings.waitForLogin * 1000);
    await this.#logins.report('needs_login', copy.sites.body.version, site);
    for (;;) {
      const snapshot = await this.#logins.load();
      if (snapshot.sites.status(site).generation !== generation) return this.#restore(site);
      await this.#logins.awaitOther(snapshot, reason, () => (this.isEnding ? 0 : end), site);
    }
  }

  async #restore(site: string): Promise<void> {
    const { api, copy, driver } = this.#parts;
    const snapshot = await this.#logins.load();
    if (snapshot.version === copy.base(site)) this.#countRepair(site, REASONS.notRestored);
    // A new login may have replaced sites that are in no group with this one.
    const replaced = (this.#logins.wanted ?? snapshot.sites.names).filter((it) =>
      snapshot.sites.status(it).savedGeneration > copy.generation(it));
    const sites = copy.sites.withGroups([site, ...replaced]);
    const lost = await this.#withOwnChanges(sites, snapshot.state);
    await driver.restore(snapshot.state, copy.within(sites), () => copy.restored(snapshot, sites));
    for (const member of sites) this.unshown.delete(member);
    for (const member of lost) {
      api.warn(`The work's unsaved changes to ${member} are lost: a page needed a newer login, so the stored cookies ` +
        `and storage were restored. Repeat the changes. ${ADVICE.takeTurns}`);
    }
  }

  /** The sites of which the work has changes that it would save, and that `stored` lacks. */
  async #withOwnChanges(sites: string[], stored: StorageState): Promise<string[]> {
    const { copy, driver } = this.#parts;
    // A `check` before the end of the work precedes the work.
    if (this.#logins.isChecking && !this.isEnding) return [];
    const [state, answered] = [await driver.read(), [...this.#answered.values()].flat()];
    return sites.filter((site) => {
      const part = (whole: StorageState) => partOf(whole, copy.within([site]));
      const states = { baseline: part(copy.baseline), ours: part(state), theirs: part(stored) };
      return (this.#logins.wanted?.includes(site) ?? true) && dropsChanges(states, answered);
    });
  }

  #countRepair(site: string, reason: string): void {
    const now = performance.now();
    this.#repairs = [...this.#repairs.filter((time) => now - time < REPAIR_WINDOW_MS), now];
    if (this.#repairs.length <= MAX_REPAIRS) return;
    const advice = `Check that \`refresh\` matches only the refresh request. ${ADVICE.mendSites}`;
    throw notLoggedIn(this.#parts.api.name, site, `${reason}, also after ${MAX_REPAIRS} attempts`, advice);
  }

  async #read(site: string): Promise<StorageState> {
    return this.#parts.copy.part(await this.#parts.driver.read(), site);
  }
}

function unlessLockLost(error: unknown): undefined {
  if (!hasCode(error, 'lock_lost')) throw error;
}
