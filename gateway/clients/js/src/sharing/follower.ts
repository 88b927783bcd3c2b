// Follows the login through the requests of one context. `protocol/request-rules.ts` decides which of them take a turn.
//
// The browser sends every request itself, at most once. Only a value in it may be replaced by its successor.

import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { masked } from '../debug.js';
import { PSPError, hasCode } from '../errors.js';
import { ignore } from '../tabs.js';
import { hasPortableKey, isCredential, isCredentialCookie, isRefreshToken } from './credentials.js';
import type { Exchange, Reply } from './exchange.js';
import type { Logins, Parts } from './logins.js';
import { type SiteAnswer, answerFields, answerOf } from './protocol/answers.js';
import type { Need } from './protocol/cookie-rules.js';
import type { Observation } from './protocol/cookies.js';
import * as rules from './protocol/request-rules.js';
import { type Purpose, leavesOrigin, purposeOf } from './protocol/requests.js';
import type { Plan, Refresh } from './protocol/tokens.js';
import { isOutage } from './protocol/witness.js';
import type { Queue } from './queue.js';
import { NOT_PORTABLE, REASONS, notSent } from './reasons.js';
import type { Repairs } from './repairs.js';
import { Rotations, type Served, endsTurns } from './rotations.js';
import { type Completed, Sender } from './sender.js';
import { hostOf, partOf } from './states.js';
import { type Job, Turns } from './turns.js';

/** How long a refusal waits for the look at its cookies. */
const REFUSAL_MS = 1_000;
const PLANS = {
  send: 'leaves as it is',
  replay: 'gets the response that another agent has stored',
  private: 'has no credential of the stored login',
  restore: 'has a credential of a replaced login',
};

/** The other parts of the agent. */
interface Peers {
  queue: Queue;
  logins: Logins;
  repairs: Repairs;
}

/** How a request's wait for a turn has ended. */
interface Taken {
  /** If not, the request must go without a turn. */
  hasRun: boolean;
  /** A new login that is on its way. */
  repair?: Promise<void>;
}

/** Serves the requests of one context. */
export class Follower {
  readonly turns: Turns;
  readonly rotations: Rotations;
  /** The tabs that are about to close. They get no further turn. */
  readonly closing = new Set<string>();
  readonly #parts: Parts;
  readonly #peers: Peers;
  readonly #sender: Sender;
  /** The requests that may rotate a credential, and the save of what they have rotated. */
  readonly #running = new Set<Promise<unknown>>();
  readonly #refreshes = new Set<Promise<unknown>>();
  #hasWaitedInVain = false;
  /** Why no turn can be had, if that will not change. */
  #refusal?: unknown;
  #isSealed = false;

  constructor(parts: Parts, peers: Peers) {
    const { api, turnLock, updates } = parts;
    this.#parts = parts;
    this.#peers = peers;
    this.#sender = new Sender(parts, () => this.turns.start());
    this.rotations = new Rotations(parts);
    this.turns = new Turns(turnLock, peers.queue, {
      version: () => updates.copy.stored.version,
      begin: async (held) => {
        this.#hasWaitedInVain = false;
        await updates.sync(held);
        if (updates.copy.isIsolated) await updates.alone(() => this.#noteMocked());
      },
      hasUnsaved: () => this.rotations.hasUnsaved,
      end: (held, isAwaited) => this.#track(this.rotations.store(held, isAwaited)),
      fail: (error) => {
        if (endsTurns(error)) this.#refusal = error;
        const { message } = error as Error;
        if (this.rotations.hasUnsavedCredential) api.warn(`A rotated credential may not be saved. ${message}`);
        this.rotations.drop();
      },
    });
  }

  /** For how long no request to the login's sites has been running. */
  get quietMs(): number {
    return this.#running.size > 0 ? 0 : this.#sender.quietMs;
  }

  /** Waits for the requests that may rotate a credential, and then for the end of their turn. */
  async settled(): Promise<void> {
    const ended = Promise.all(this.#running)
      .then(() => setImmediate())
      .then(() => Promise.all(this.#running));
    await within(rules.RESPONSE_MS.alone, ended);
  }

  /** Lets no further request spend a credential, and stores what earlier ones have rotated. */
  async seal(): Promise<void> {
    this.#isSealed = true;
    await this.flush();
    await this.turns.idle();
  }

  /** Waits for what has been rotated so far. A busy page does not prolong that. */
  async flush(): Promise<void> {
    await this.settled();
    this.rotations.retryUnshown();
    this.turns.start();
    await this.#peers.queue.run(ignore);
  }

  /** Ends an exchange, or leaves it for good if its page is replaced or closed. Throws if the agent cannot go on. */
  async handle(exchange: Exchange): Promise<void> {
    const { request, kind } = exchange;
    const purpose = purposeOf(request, this.#peers.logins.patterns);
    if (request.method === 'OPTIONS') return this.#preflight(exchange, purpose);
    this.#notePurpose(exchange, purpose);
    const { need, refresh } = this.#stakesOf(exchange, purpose);
    const isClosing = this.#isSealed || this.closing.has(exchange.frame ?? '');
    const route = rules.routeOf({ isRefresh: refresh !== undefined, need, isClosing });
    if (route === 'direct') return this.#withoutTurn(exchange, purpose);
    if (route === 'held') return;

    this.#sender.log(request, `takes a turn for ${refresh ? 'a refresh' : `a cookie (${need})`}`);
    const work = refresh ? this.#refresh(exchange, refresh, need) : this.#withCookie(exchange, purpose, need as Need);
    const { hasRun, repair } = await this.#track(work, refresh !== undefined && kind === 'script');
    await repair;
    if (!hasRun) await this.#withoutTurn(exchange, purpose);
  }

  /** A preflight has no credential. If it fails, its request never gets here, so the witness must see that. */
  async #preflight(exchange: Exchange, purpose: Purpose): Promise<void> {
    if (!this.#parts.updates.witness.watches(exchange.request)) return exchange.pass();
    const { reply } = await this.#sender.send(exchange, purpose);
    await reply?.pass();
  }

  #notePurpose(exchange: Exchange, purpose: Purpose): void {
    const { api, copy, settings, updates } = this.#parts;
    const { request } = exchange;
    if (request.headers.dpop && !hasPortableKey(copy.base)) api.warn(NOT_PORTABLE);
    if (purpose.changesUser) exchange.changesUser = true;
    settings.newSites?.note(exchange, purpose);
    if (!purpose.changesUser) return;
    updates.witness.changingUser(request, purpose);
    const urls = [request.url, request.headers.origin ?? request.headers.referer ?? request.url];
    const sites = urls.map((url) => copy.siteOf(hostOf(url)));
    copy.noteSignIn(sites, purpose);
    if (purpose.isSilent && exchange.kind === 'document') copy.redeemers.add(new URL(request.url).origin);
    this.#sender.log(request, 'signs in or out, so its response is no rotation');
  }

  /** What a request may spend: a cookie, a refresh token, or both. */
  #stakesOf({ request, kind }: Exchange, purpose: Purpose): { need?: Need; refresh?: Refresh } {
    const { cookies, tokens } = this.#parts.updates;
    const hasCookie = cookies.sitesAt(request.url).length > 0;
    const need = rules.cookieNeedOf({
      need: cookies.need(request.url, kind),
      isEarly: (this.#running.size > 0 || this.rotations.hasUnsaved) && cookies.isAhead(request),
      isNamed: hasCookie && purpose.pattern !== undefined,
    });
    if (kind === 'other') return { need };
    const plainCookie = hasCookie ? 'some' : 'none';
    return { need, refresh: tokens.identify(request, purpose, need === 'rotating' ? 'rolling' : plainCookie) };
  }

  /** With no response on its way or unsaved, any change of a test's cookies is its own. */
  async #noteMocked(): Promise<void> {
    const { updates } = this.#parts;
    const jar = await updates.jar?.cookies().catch(ignore);
    if (jar && !this.#sender.hasLate && !this.rotations.hasUnsaved) updates.cookies.noteMocked(jar);
  }

  #track<T>(work: Promise<T>, isRefresh = false): Promise<T> {
    const ended = work.catch(ignore);
    this.#running.add(ended);
    if (isRefresh) this.#refreshes.add(ended);
    return work.finally(() => {
      this.#running.delete(ended);
      this.#refreshes.delete(ended);
    });
  }

  /** Returns false if the request must go without a turn. */
  async #take(company: Pick<Job, 'isAlone' | 'source'>, need: Need, run: () => Promise<void>): Promise<boolean> {
    if (this.#refusal) return false;
    const patienceMs = rules.patienceOf(need, this.#hasWaitedInVain);
    const hasRun = await this.turns.take({ ...company, run, patienceMs }).catch((error: unknown) => {
      // Any request that asks for a turn may rotate a credential, which could not be saved after these errors.
      if (hasCode(error, 'spending_cap', 'payment_overdue', 'account_closing')) throw error;
      if (need === 'rotating' && !endsTurns(error)) throw error;
      return false;
    });
    this.#hasWaitedInVain ||= !hasRun;
    return hasRun;
  }

  async #withoutTurn(exchange: Exchange, purpose: Purpose): Promise<void> {
    const { lessons, updates } = this.#parts;
    const { cookies, tokens, witness } = updates;
    const { request, kind } = exchange;
    const isUpdated = await updates.arrived();
    if (isUpdated && !this.#refusal && cookies.need(request.url, kind) === 'rotating') return this.handle(exchange);
    const changed = tokens.withNewest(request, purpose.fields);
    const isWatched = kind === 'document' || witness.watches(request) || cookies.carried(request.url).size > 0;
    if (!isWatched) return exchange.pass(changed);

    const { reply, observation } = await this.#sender.send(exchange, purpose, changed);
    const look = this.#track(updates.alone(() => this.#lookAfter(observation)).then(() => this.turns.start()));
    const lesson = this.#track(look.then(() => lessons.tellUrgent()));
    // A page that tries again must have the newer cookie by then.
    if (observation.result === 'refused') await within(REFUSAL_MS, look.catch(ignore));
    void this.#deliver(exchange, reply);
    await lesson;
  }

  /** Looks at the cookies after a response that had no turn. What must be saved gets one. */
  async #lookAfter(observation: Observation): Promise<void> {
    const { updates } = this.#parts;
    const jar = observation.carried.size > 0 ? await updates.jar?.cookies().catch(ignore) : undefined;
    if (jar) {
      const casual = { ...observation, isCasual: true };
      const isOrdinary = this.#refreshes.size === 0 && !this.rotations.hasUnsavedRefresh;
      const { places, hasRotated } = updates.cookies.observe(jar, [casual], isOrdinary);
      if (places.length > 0) this.rotations.add({ ...casual, isMinor: !hasRotated });
      else updates.cookies.judge(jar, casual, Date.now());
    }
    await updates.pull();
  }

  async #withCookie(exchange: Exchange, purpose: Purpose, need: Need): Promise<Taken> {
    const { api, settings, updates } = this.#parts;
    const { copy, cookies, tokens } = updates;
    const { request, kind } = exchange;
    const isAlone = kind === 'document' || exchange.changesUser === true;
    // A site expects concurrent requests from one page, but not from independent agents in one browser.
    const source = settings.isHosted ? exchange.frame : undefined;
    const hasRun = await this.#take({ isAlone, source }, need, async () => {
      if (need !== 'untried') updates.busyAt = performance.now();
      const replaced = cookies.sitesAt(request.url).find((site) => copy.isIn(copy.superseded, site));
      const isRotating = cookies.need(request.url, kind) === 'rotating';
      // What a page has prepared for one login must not be sent with another.
      const sparesTabs = request.method === 'GET';
      if (replaced && isRotating && (await this.#peers.repairs.restore([replaced], sparesTabs))) {
        if (!sparesTabs) api.warn(notSent(request));
        return exchange.abort();
      }
      const sending = this.#sender.send(exchange, purpose, tokens.withNewest(request, purpose.fields));
      const taken = sending.then(({ reply, observation }) => {
        if (reply && reply.status < 400) cookies.noteTried(request.url, kind);
        this.rotations.add(observation);
        void this.#deliver(exchange, reply);
      });
      await this.#sender.holdTurn(request, kind === 'document', taken);
    });
    if (!hasRun && need === 'untried') cookies.skip(request.url);
    return { hasRun };
  }

  async #refresh(exchange: Exchange, refresh: Refresh, cookieNeed: Need | undefined): Promise<Taken> {
    const { api, settings } = this.#parts;
    const { purpose, token, holder } = refresh;
    const need = rules.refreshNeedOf(purpose, token !== undefined, cookieNeed);
    let rejection: number | undefined;
    const hasRun = await this.#take({ isAlone: true }, need, async () => {
      const plan = await this.#plan(exchange, refresh, need);
      if (!plan) return exchange.abort();
      if (plan.kind === 'replay') return this.#replay(exchange, refresh, plan);
      const sent = plan.kind === 'send' ? plan : undefined;
      const taken = this.#sender.send(exchange, purpose, sent?.request).then(async (completed) => {
        rejection = await this.#takeRefreshed(exchange, refresh, sent, completed);
      });
      await this.#sender.holdTurn(refresh.request, purpose.mayRefresh || exchange.kind === 'document', taken);
    });
    if (!hasRun && need === 'rotating' && this.#refusal instanceof PSPError) {
      if (purpose.pattern) throw this.#refusal;
      api.warn(`A refresh was not shared, which can log out other agents. ${this.#refusal.message}`);
    }
    if (rejection === undefined) return { hasRun };
    const repair = this.#peers.repairs.replace(holder, REASONS.refused(rejection));
    // The saves of a hosted browser must not wait for a person.
    if (!settings.isHosted) await repair;
    return { hasRun, repair };
  }

  /** Decides in a refresh's turn what becomes of it. Returns nothing if its page is being loaded again. */
  async #plan(exchange: Exchange, refresh: Refresh, need: Need): Promise<Plan | undefined> {
    const { api, updates } = this.#parts;
    const { request, purpose, token, site, holder } = refresh;
    const decide = () => updates.tokens.plan(refresh, { canReplay: Boolean(exchange.replay), nowMs: Date.now() });
    if (token) await updates.readAnswers(site);
    const sparesTabs = !token && exchange.kind === 'document';
    const mustRestore = need === 'rotating' && decide().kind === 'restore';
    if (mustRestore && (await this.#peers.repairs.restore([holder], sparesTabs))) {
      if (!purpose.mayRefresh) api.warn(notSent(request));
      return undefined;
    }
    const plan = decide();
    const isSwapped = plan.kind === 'send' && plan.token !== token?.value;
    this.#sender.log(request, isSwapped ? 'leaves with the successor of its token' : PLANS[plan.kind]);
    return plan;
  }

  async #replay(exchange: Exchange, refresh: Refresh, plan: Extract<Plan, { kind: 'replay' }>): Promise<void> {
    const { copy, witness } = this.#parts.updates;
    witness.refreshed(refresh.request, refresh.holder, 'served');
    copy.shown.set(refresh.site, plan.generation);
    await exchange.replay?.(plan.answer);
  }

  /** Takes the response to a refresh. If it calls for a new login, returns its status and withholds it. */
  async #takeRefreshed(
    exchange: Exchange,
    refresh: Refresh,
    sent: { token?: string } | undefined,
    { reply, observation }: Completed,
  ): Promise<number | undefined> {
    const { request, purpose, token, holder } = refresh;
    const served = sent && (await this.#served(refresh, sent.token, reply));
    this.rotations.add(observation, served);
    if (sent && reply && !this.#isAltered(refresh)) {
      const { status } = reply;
      this.#witness(refresh, status, served?.answer);
      const canLogIn = this.#peers.logins.canLogIn(holder);
      if (rules.endsLogin({ ...purpose, status, canLogIn, hasToken: token !== undefined })) return status;
    }
    if (sent && reply && sent.token !== token?.value && leavesOrigin(request, reply)) {
      this.#parts.api.warn(`A refresh at ${masked(request.url)} was redirected to another origin, so it was ended.`);
      await reply.abort();
    } else {
      void this.#deliver(exchange, reply);
    }
    return undefined;
  }

  /** A token that the storage hides could come from a test's mock. The site may also need a cleared cookie. */
  #isAltered({ token, holder }: Refresh): boolean {
    const { copy, cookies, tokens } = this.#parts.updates;
    return copy.isIsolated && (cookies.isAltered(holder) || (token !== undefined && !tokens.isOfLogin(token.value)));
  }

  /** Reads the response to a refresh of the stored login. Returns nothing unless the site has served it. */
  async #served(refresh: Refresh, sent: string | undefined, reply?: Reply): Promise<Served | undefined> {
    const { copy, tokens } = this.#parts.updates;
    if (!reply || isOutage(reply.status)) copy.doubtful.add(refresh.holder);
    if (!reply || reply.status >= 400) return undefined;
    const hasBody = reply.status < 300 && !/event-stream/.test(reply.headers['content-type'] ?? '');
    const answer = answerOf(refresh.request, reply, hasBody ? await reply.body() : '');
    tokens.expect(answer);
    copy.doubtful.delete(refresh.holder);
    this.#peers.repairs.succeed();
    return { refresh, answer, sent, atMs: Date.now() };
  }

  #witness({ request, purpose, token, site, holder }: Refresh, status: number, answer?: SiteAnswer): void {
    const { copy, tokens, witness } = this.#parts.updates;
    const isNamed = purpose.onlyRefreshes || (token !== undefined && isRefreshToken(token));
    if (!purpose.mayRefresh || !(isNamed || (token && tokens.isOfLogin(token.value)))) return;
    const fields = answer ? answerFields(answer) : [];
    const outcome = rules.refreshOutcomeOf({
      status,
      hasToken: token !== undefined,
      spendsToken: isNamed && token !== undefined && token.part !== 'headers',
      isAside: site !== holder && partOf(copy.base, copy.within([holder])).cookies.some(isCredentialCookie),
      issuesCredential: fields.some(isCredential),
      namesError: fields.some(({ path }) => /error/.test(path)),
    });
    if (outcome) witness.refreshed(request, holder, outcome);
  }

  /** A new document would end the requests of the old one, and with them a refresh whose token is spent. */
  async #deliver({ kind }: Exchange, reply: Reply | undefined): Promise<void> {
    if (kind === 'document' && reply && !reply.headers.location && this.#refreshes.size > 0) {
      await within(rules.RESPONSE_MS.alone, Promise.all(this.#refreshes));
    }
    await reply?.pass();
  }
}

/** Waits for a promise, but no longer than this. */
async function within(boundMs: number, promise: Promise<unknown>): Promise<void> {
  await Promise.race([promise, sleep(boundMs, undefined, { ref: false })]);
}
