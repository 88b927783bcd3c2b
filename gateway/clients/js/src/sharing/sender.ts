// Lets the browser send the requests of one context, and keeps account of those in flight.

import { setTimeout as sleep } from 'node:timers/promises';
import { debug, masked } from '../debug.js';
import { ignore } from '../tabs.js';
import type { SiteRequest } from './adapter.js';
import type { Exchange, Reply } from './exchange.js';
import type { Parts } from './logins.js';
import { endpointOf } from './patterns.js';
import type { Observation } from './protocol/cookies.js';
import { RESPONSE_MS, isMereRefresh, resultOf } from './protocol/request-rules.js';
import type { Purpose } from './protocol/requests.js';
import { hostOf } from './states.js';

const MAX_POLLS = 256;

/** A request that has been sent, and its response unless it has failed. */
export interface Completed {
  reply?: Reply;
  observation: Observation;
}

/** The requests of one context, from when they leave until their responses. */
export class Sender {
  readonly #parts: Parts;
  readonly #onLate: () => void;
  /** The endpoints that have not responded within a turn. */
  readonly #polls = new Set<string>();
  /** The requests in flight that sign in or out. */
  readonly #signIns = new Set<SiteRequest>();
  #awaited = 0;
  #late = 0;
  #repliedAt = 0;

  /** `onLate` is called when a response has come after the end of its turn. */
  constructor(parts: Parts, onLate: () => void) {
    this.#parts = parts;
    this.#onLate = onLate;
  }

  /** For how long no response has been awaited. */
  get quietMs(): number {
    return this.#awaited > 0 ? 0 : performance.now() - this.#repliedAt;
  }

  /** Whether a response has outlasted its turn, and is still awaited. */
  get hasLate(): boolean {
    return this.#late > 0;
  }

  /** Writes a line about a request for `PSP_DEBUG`. */
  log({ method, url }: SiteRequest, text: string): void {
    debug?.(`"${this.#parts.api.name}": ${method} ${masked(url)} ${text}`);
  }

  /** Sends a request, or `changed` in its place, and waits for the response's headers. */
  async send(exchange: Exchange, purpose: Purpose, changed?: SiteRequest): Promise<Completed> {
    const { copy, cookies, witness } = this.#parts.updates;
    const { request } = exchange;
    const carried = cookies.carried(request.url);
    const note = witness.sending(exchange, this.#credentialIn(request));
    if (exchange.changesUser) this.#signIns.add(request);
    this.#awaited++;
    const reply = await exchange.send(changed);
    this.#awaited--;
    this.#repliedAt = performance.now();
    this.#signIns.delete(request);
    this.log(request, `-> ${reply?.status ?? 'no response'}`);
    note(reply);

    const siteOf = ({ url }: SiteRequest) => copy.siteOf(hostOf(url));
    const isBesideSignIn = [...this.#signIns].map(siteOf).includes(siteOf(request));
    const observation = {
      method: request.method,
      url: request.url,
      header: request.headers.cookie ?? '',
      hasBearer: purpose.fields.some(({ part }) => part === 'headers'),
      carried,
      result: resultOf(reply),
      changesUser: exchange.changesUser === true || isBesideSignIn,
      isRefresh: isMereRefresh(purpose),
    };
    return { reply, observation };
  }

  /** Holds a turn until a response is `taken`, within a bound. `isSlow`: the request is a refresh or a navigation. */
  async holdTurn(request: SiteRequest, isSlow: boolean, taken: Promise<void>): Promise<void> {
    // A long poll's address can also take the page's messages, which get a quick response.
    const endpoint = `${request.method} ${endpointOf(request.url)}`;
    const usualMs = this.#polls.has(endpoint) ? RESPONSE_MS.poll : RESPONSE_MS.other;
    const timeout = sleep(isSlow ? RESPONSE_MS.alone : usualMs, false, { ref: false });
    const isInTime = await Promise.race([taken.then(() => true), timeout]);
    if (isInTime) {
      this.#polls.delete(endpoint);
      return;
    }
    if (!isSlow && this.#polls.size < MAX_POLLS) this.#polls.add(endpoint);
    this.#late++;
    taken.finally(() => this.#late--).then(this.#onLate, ignore);
  }

  /** What a request has of the login. */
  #credentialIn(request: SiteRequest): 'token' | 'cookie' | undefined {
    const { copy, cookies, tokens } = this.#parts.updates;
    const token = request.headers.authorization?.split(' ').at(-1);
    if (token && tokens.isOfLogin(token)) return 'token';
    const hasCookie = copy.isIsolated ? cookies.isIntact(request) : cookies.sitesAt(request.url).length > 0;
    return hasCookie ? 'cookie' : undefined;
  }
}
