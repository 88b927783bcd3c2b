// Follows the login through the requests of one context: decides which of them take a turn, and carries that out.
//
// The browser sends every request itself, at most once. Only a value in it may be replaced by its successor.

import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { debug, masked } from '../debug.js';
import { PSPError, hasCode } from '../errors.js';
import { ignore } from '../tabs.js';
import { hasPortableKey, isCredential, isCredentialCookie, isRefreshToken } from './credentials.js';
import type { SiteRequest, SiteResponse } from './adapter.js';
import type { Logins, Parts } from './logins.js';
import { endpointOf } from './patterns.js';
import { type SiteAnswer, answerFields, answerOf } from './protocol/answers.js';
import type { Carried, Need } from './protocol/cookies.js';
import { type Purpose, leadsToSignIn, leavesOrigin, purposeOf } from './protocol/requests.js';
import type { Refresh } from './protocol/tokens.js';
import { type Seen, isOutage } from './protocol/witness.js';
import type { Queue } from './queue.js';
import { ADVICE, REASONS, notSent } from './reasons.js';
import type { Repairs } from './repairs.js';
import { Rotations, type Served, endsTurns } from './rotations.js';
import { hostOf, partOf } from './states.js';
import { type Job, Turns } from './turns.js';

/** How long a turn waits for a response: to a refresh or a navigation, to any other request, and to a long poll. */
const RESPONSE_MS = { alone: 30_000, other: 5_000, poll: 200 };
/** How long a request waits for a turn that it takes only as a precaution, and once such a wait has been in vain. */
const PATIENCE_MS = { large: 20_000, untried: 5_000, again: 1_000 };
const MAX_POLLS = 256;
const PLANS = {
  send: 'leaves as it is',
  replay: 'gets the response that another agent has stored',
  private: 'has no credential of the stored login',
  restore: 'has a credential of a replaced login',
};

/** A response that waits in the browser. */
export interface Reply extends SiteResponse {
  /** In Base64. */
  body(): Promise<string>;
  pass(): Promise<void>;
  abort(): Promise<void>;
}

/** A request that waits in the browser, until one of the methods ends it. None of them throws. */
export interface Exchange extends Seen {
  /** A navigation, a request of a script, or any other, such as for an image. */
  kind: 'document' | 'script' | 'other';
  /** The frame or worker that has made it. */
  frame?: string;
  /** Set by the follower. A redirect inherits it. */
  changesUser?: boolean;
  /** Sends it, and gives the page the response. */
  pass(changed?: SiteRequest): Promise<void>;
  /** Sends it, and waits for the response's headers. The result is undefined if it has failed. */
  send(changed?: SiteRequest): Promise<Reply | undefined>;
  replay?: (answer: SiteAnswer) => Promise<void>;
  abort(): Promise<void>;
}

/** The other parts of the agent. */
interface Peers {
  queue: Queue;
  logins: Logins;
  repairs: Repairs;
}

export class Follower {
  readonly turns: Turns;
  readonly rotations: Rotations;
  /** The tabs that are about to close. They get no further turn. */
  readonly closing = new Set<string>();
  readonly #parts: Parts;
  readonly #queue: Queue;
  readonly #logins: Logins;
  readonly #repairs: Repairs;
  /** The requests that may rotate a credential, and the save of what they have rotated. */
  readonly #running = new Set<Promise<unknown>>();
  readonly #refreshes = new Set<Promise<unknown>>();
  /** The endpoints that have not responded within a turn. */
  readonly #polls = new Set<string>();
  /** The requests in flight that sign in or out. */
  readonly #signIns = new Set<SiteRequest>();
  /** How many responses are awaited, and when the last one came. */
  #awaited = 0;
  #repliedAt = 0;
  #hasWaitedInVain = false;
  /** Why no turn can be had, if that will not change. */
  #refusal?: unknown;
  /** How many responses have outlasted their turns, and are still awaited. */
  #late = 0;
  #isSealed = false;

  constructor(parts: Parts, { queue, logins, repairs }: Peers) {
    const { api, turnLock, updates } = parts;
    [this.#parts, this.#queue, this.#logins, this.#repairs] = [parts, queue, logins, repairs];
    this.rotations = new Rotations(parts);
    this.turns = new Turns(turnLock, queue, {
      version: () => updates.copy.stored.version,
      begin: async (held) => {
        this.#hasWaitedInVain = false;
        await updates.sync(held);
        if (!updates.copy.isIsolated) return;
        await updates.alone(async () => {
          const jar = await updates.jar?.cookies().catch(ignore);
          // With no response on its way or unsaved, any change is the test's own, as by a mock.
          const isStill = this.#late === 0 && !this.rotations.hasUnsaved;
          if (jar && isStill) updates.cookies.noteOwn(updates.copy.base.cookies, jar);
        });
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
    return this.#awaited + this.#running.size > 0 ? 0 : performance.now() - this.#repliedAt;
  }

  /** Waits for the requests that may rotate a credential, and then for the end of their turn. */
  async settled(): Promise<void> {
    const ended = Promise.all(this.#running).then(() => setImmediate()).then(() => Promise.all(this.#running));
    await Promise.race([ended, sleep(RESPONSE_MS.alone, undefined, { ref: false })]);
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
    await this.#queue.run(ignore);
  }

  /** Ends an exchange, or leaves it for good if its page is replaced or closed. Throws if the agent cannot go on. */
  async handle(exchange: Exchange): Promise<void> {
    const { api, updates: { copy, cookies, tokens, witness } } = this.#parts;
    const { request, kind } = exchange;
    // A preflight has no credential. If it fails, its request never gets here.
    if (request.method === 'OPTIONS') {
      return witness.watches(request) ? (await this.#send(exchange))?.pass() : exchange.pass();
    }
    const purpose = purposeOf(request, this.#logins.patterns);
    exchange.changesUser ||= purpose.changesUser;
    if (purpose.changesUser) {
      witness.changingUser(request, purpose.signsIn);
      const urls = [request.url, request.headers.origin ?? request.headers.referer ?? request.url];
      copy.noteSignIn(urls.map((url) => copy.siteOf(hostOf(url))), purpose.isSilent);
    }
    if (request.headers.dpop && !hasPortableKey(copy.base)) api.warn(`${REASONS.notPortable}. ${ADVICE.ownLogin}`);
    const hasCookie = cookies.sitesAt(request.url).length > 0;
    // A redirect can leave before its predecessor's rotation is known.
    const isEarly = (this.#running.size > 0 || this.rotations.hasUnsaved) && cookies.isAhead(request);
    const need = cookies.need(request.url, kind) ?? (isEarly || (purpose.pattern && hasCookie) ? 'large' : undefined);
    const cookie = need === 'rotating' ? 'rolling' : hasCookie ? 'some' : 'none';
    const refresh = kind === 'other' ? undefined : tokens.identify(request, purpose, cookie);
    if (purpose.changesUser) this.#log(request, 'signs in or out, so its response is no rotation');
    if (refresh ?? need) this.#log(request, `takes a turn for ${refresh ? 'a refresh' : `its ${need} cookie`}`);
    if (!refresh && !need) return this.#withoutTurn(exchange, purpose);
    // The request stays unanswered: an error could make the page log out, also at the site.
    if (this.#isSealed || this.closing.has(exchange.frame ?? '')) return;
    let repair: Promise<void> | undefined;
    const replace = async (site: string, reason: string) => {
      repair = this.#repairs.replace(site, reason);
      // The saves of a hosted browser must not wait for a person.
      if (!this.#parts.settings.isHosted) await repair;
    };
    const work = refresh
      ? this.#refresh(exchange, refresh, need, replace)
      : this.#withCookie(exchange, purpose, need ?? 'untried');
    const isServed = await this.#track(work, ...(refresh && kind === 'script' ? [this.#refreshes] : []));
    await repair;
    if (!isServed) await this.#withoutTurn(exchange, purpose);
  }

  #log({ method, url }: SiteRequest, text: string): void {
    debug?.(`"${this.#parts.api.name}": ${method} ${masked(url)} ${text}`);
  }

  #track<T>(work: Promise<T>, ...others: Set<Promise<unknown>>[]): Promise<T> {
    const [ended, sets] = [work.catch(ignore), [this.#running, ...others]];
    for (const set of sets) set.add(ended);
    return work.finally(() => sets.forEach((set) => set.delete(ended)));
  }

  /** Returns false if the request must go without a turn. */
  async #take(company: Pick<Job, 'isAlone' | 'source'>, need: Need, run: () => Promise<void>): Promise<boolean> {
    if (this.#refusal) return false;
    const patienceMs = need === 'rotating' ? undefined : PATIENCE_MS[this.#hasWaitedInVain ? 'again' : need];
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
    const { updates } = this.#parts;
    const { cookies, tokens } = updates;
    const isUpdated = await updates.arrived();
    if (isUpdated && !this.#refusal && cookies.need(exchange.request.url, exchange.kind) === 'rotating') {
      return this.handle(exchange);
    }
    const carried = cookies.carried(exchange.request.url);
    const changed = tokens.withNewest(exchange.request, purpose.fields);
    const isWatched = exchange.kind === 'document' || updates.witness.watches(exchange.request);
    if (carried.size === 0 && !isWatched) return exchange.pass(changed);
    const reply = await this.#send(exchange, changed);
    const observation = { ...this.#observation(exchange, carried, reply), isCasual: true };
    const look = updates.alone(async () => {
      const jar = carried.size > 0 ? await updates.jar?.cookies().catch(ignore) : undefined;
      const change = jar && cookies.observe(jar, [observation], this.#refreshes.size === 0);
      if (change?.places.length) this.rotations.add({ ...observation, isMinor: !change.hasRotated });
      await updates.pull();
    });
    void this.#deliver(exchange, reply);
    await this.#track(look);
    this.turns.start();
  }

  /** Returns false if it has got no turn, and must go without. */
  async #withCookie(exchange: Exchange, purpose: Purpose, need: Need): Promise<boolean> {
    const { api, updates } = this.#parts;
    const { copy, cookies, tokens } = updates;
    const { request, kind } = exchange;
    const isAlone = kind === 'document' || exchange.changesUser === true;
    // A site expects concurrent requests from one page, but not from independent agents in one browser.
    const source = this.#parts.settings.isHosted ? exchange.frame : undefined;
    const hasRun = await this.#take({ isAlone, source }, need, async () => {
      if (need !== 'untried') updates.busyAt = performance.now();
      const replaced = cookies.sitesAt(request.url).find((site) => copy.isIn(copy.superseded, site));
      const isRotating = cookies.need(request.url, kind) === 'rotating';
      // What a page has prepared for one login must not be sent with another.
      const sparesTabs = request.method === 'GET';
      if (replaced && isRotating && (await this.#repairs.restore([replaced], sparesTabs))) {
        if (!sparesTabs) api.warn(notSent(request));
        return exchange.abort();
      }
      const [carried, changed] = [cookies.carried(request.url), tokens.withNewest(request, purpose.fields)];
      await this.#await(request, kind === 'document', this.#send(exchange, changed), (reply) => {
        if (reply && reply.status < 400) cookies.noteTried(request.url, kind);
        this.rotations.add(this.#observation(exchange, carried, reply));
        void this.#deliver(exchange, reply);
      });
    });
    if (!hasRun && need === 'untried') cookies.skip(request.url);
    return hasRun;
  }

  /** The same for a refresh. */
  async #refresh(
    exchange: Exchange,
    refresh: Refresh,
    need: Need | undefined,
    replace: Repairs['replace'],
  ): Promise<boolean> {
    const { api, updates } = this.#parts;
    const [{ request, purpose, token, site, holder }, isDocument] = [refresh, exchange.kind === 'document'];
    const isRequired = Boolean(token ?? purpose.pattern) || purpose.onlyRefreshes || need === 'rotating';
    const decide = () => updates.tokens.plan(refresh, { canReplay: Boolean(exchange.replay), nowMs: Date.now() });
    let refusal: number | undefined;
    const hasRun = await this.#take({ isAlone: true }, isRequired ? 'rotating' : 'large', async () => {
      if (token) await updates.readAnswers(site);
      if (decide().kind === 'restore' && isRequired && (await this.#repairs.restore([holder], !token && isDocument))) {
        if (!purpose.mayRefresh) api.warn(notSent(request));
        return exchange.abort();
      }
      const plan = decide();
      const isSwapped = plan.kind === 'send' && plan.token !== token?.value;
      this.#log(request, isSwapped ? 'leaves with the successor of its token' : PLANS[plan.kind]);
      if (plan.kind === 'replay') {
        updates.witness.refreshed(request, holder, 'served');
        updates.copy.shown.set(site, plan.generation);
        return exchange.replay?.(plan.answer);
      }
      const [sent, carried] = [plan.kind === 'send' ? plan : undefined, updates.cookies.carried(request.url)];
      const sending = this.#send(exchange, sent?.request);
      await this.#await(request, purpose.mayRefresh || isDocument, sending, async (reply) => {
        const observation = this.#observation(exchange, carried, reply);
        const served = sent && (await this.#served(refresh, sent.token, reply));
        this.rotations.add(observation, served);
        // A token that the storage hides could come from a test's mock. The site may also need a cleared cookie.
        const { copy, cookies, tokens } = updates;
        const isAltered = copy.isIsolated && (cookies.isAltered(holder) || (token && !tokens.isOfLogin(token.value)));
        const counts = sent && reply && !isAltered;
        if (counts) this.#witness(refresh, reply.status, served?.answer);
        if (counts && this.#endsLogin(refresh, reply.status)) refusal = reply.status;
        else if (sent && reply && sent.token !== token?.value && leavesOrigin(request, reply)) {
          api.warn(`A refresh at ${masked(request.url)} was redirected to another origin, so it was ended.`);
          await reply.abort();
        } else void this.#deliver(exchange, reply);
      });
    });
    if (refusal !== undefined) await replace(holder, REASONS.refused(refusal));
    if (!hasRun && isRequired && this.#refusal instanceof PSPError) {
      if (purpose.pattern) throw this.#refusal;
      api.warn(`A refresh was not shared, which can log out other agents. ${this.#refusal.message}`);
    }
    return hasRun;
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
    this.#repairs.succeed();
    return { refresh, answer, sent, atMs: Date.now() };
  }

  #witness({ request, purpose, token, site, holder }: Refresh, status: number, answer?: SiteAnswer): void {
    const { copy, tokens, witness } = this.#parts.updates;
    const isNamed = purpose.onlyRefreshes || (token && isRefreshToken(token));
    if (!purpose.mayRefresh || !(isNamed || (token && tokens.isOfLogin(token.value)))) return;
    const fields = answer ? answerFields(answer) : [];
    // An access token at a URL such as `/feed/refresh` is refused whenever it has expired.
    const isSpent = isNamed && token && token.part !== 'headers';
    // Beside a session cookie, a token for another site may be that of a widget.
    const isAside = site !== holder && partOf(copy.base, copy.within([holder])).cookies.some(isCredentialCookie);
    const isRefused = isSpent && !isAside && [400, 401].includes(status);
    const isDeclined = status === 401 ||
      (isSpent && ([400, 403].includes(status) || fields.some(({ path }) => /error/.test(path))));
    if (token && !isAside && fields.some(isCredential)) witness.refreshed(request, holder, 'served');
    else if (isRefused || isDeclined) witness.refreshed(request, holder, isRefused ? 'refused' : 'declined');
  }

  /** Whether a refusal calls for a new login. Without an option that says how, the page may find a way itself. */
  #endsLogin({ purpose, token, holder }: Refresh, status: number): boolean {
    if (purpose.pattern === 'own') return [400, 401, 403].includes(status);
    return purpose.onlyRefreshes && this.#logins.canLogIn(holder) && (token ? [400, 401, 403] : [401]).includes(status);
  }

  async #send(exchange: Exchange, changed?: SiteRequest): Promise<Reply | undefined> {
    const [{ request }, { copy, cookies, tokens, witness }] = [exchange, this.#parts.updates];
    const token = request.headers.authorization?.split(' ').at(-1);
    const hasCookie = copy.isIsolated ? cookies.isIntact(request) : cookies.sitesAt(request.url).length > 0;
    const credential = token && tokens.isOfLogin(token) ? 'token' : hasCookie ? 'cookie' : undefined;
    const note = witness.sending(exchange, credential);
    if (exchange.changesUser) this.#signIns.add(request);
    this.#awaited++;
    const reply = await exchange.send(changed);
    this.#awaited--;
    this.#repliedAt = performance.now();
    this.#signIns.delete(request);
    this.#log(request, `-> ${reply?.status ?? 'no response'}`);
    note(reply);
    return reply;
  }

  /** Holds the turn until the response has come, within a bound. A later one is stored in a turn of its own. */
  async #await(
    request: SiteRequest,
    isSlow: boolean,
    sending: Promise<Reply | undefined>,
    take: (reply: Reply | undefined) => void | Promise<void>,
  ): Promise<void> {
    const endpoint = endpointOf(request.url);
    const boundMs = RESPONSE_MS[isSlow ? 'alone' : this.#polls.has(endpoint) ? 'poll' : 'other'];
    const taken = sending.then(take).then(() => true);
    if (await Promise.race([taken, sleep(boundMs, false, { ref: false })])) return void this.#polls.delete(endpoint);
    if (!isSlow && this.#polls.size < MAX_POLLS) this.#polls.add(endpoint);
    this.#late++;
    taken.finally(() => this.#late--).then(() => this.turns.start(), ignore);
  }

  #observation({ request, changesUser }: Exchange, carried: Carried, reply: Reply | undefined) {
    const { copy } = this.#parts.updates;
    const siteOf = ({ url }: SiteRequest) => copy.siteOf(hostOf(url));
    const isRefusal = reply !== undefined && (reply.status === 401 || leadsToSignIn(reply));
    const isBesideSignIn = [...this.#signIns].map(siteOf).includes(siteOf(request));
    return { carried, isRefusal, changesUser: changesUser === true || isBesideSignIn };
  }

  /** A new document would end the requests of the old one, and with them a refresh whose token is spent. */
  async #deliver({ kind }: Exchange, reply: Reply | undefined): Promise<void> {
    if (kind === 'document' && reply && !reply.headers.location && this.#refreshes.size > 0) {
      await Promise.race([Promise.all(this.#refreshes), sleep(RESPONSE_MS.alone, undefined, { ref: false })]);
    }
    await reply?.pass();
  }
}
