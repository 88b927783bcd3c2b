// The routes of docs/reference/sharing-api.md for a session. Each write is safe to retry.

import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { debug } from '../debug.js';
import { PSPError, SessionNotFoundError, hasCode, invalid, members, unexpected } from '../errors.js';
import { lostOnRestore } from '../losses.js';
import type { Answer, Request, Transport } from '../transport.js';
import type { StorageState } from '../types.js';
import { WHOLE, withoutIgnored } from '../whole.js';
import type { Check, SiteHost } from './explain.js';
import { withoutSecrets } from './pages.js';
import type { SiteAnswer, StoredAnswer } from './protocol/answers.js';
import { redacted } from './reasons.js';
import { EMPTY_STATE } from './states.js';
import type { Health, Report } from './types.js';

/** How long a call is repeated once the cluster has answered. To give up in the middle of a refresh costs a login. */
const PATIENCE_MS = 60_000;
const PAUSE_MS = 500;
const MAX_LOADS = 3;
/** A person waits for the report of hosts, whose loss costs only a proposal. */
const HOSTS_TIMEOUT_MS = 5_000;
const MAX_URL_CHARACTERS = 512;
/** The server counts a call with this header as coordination, not as one of the tenant's daily calls. */
export const ROTATION = { Prefer: 'rotation' };
const PASSING = new Set([429, 500, 502, 503, 504]);

/** The version of a free name. */
export const NO_VERSION = '0.0';

/** What the server knows of a site. */
export interface SiteStatus {
  stored: boolean;
  generation: number;
  savedGeneration: number;
  refreshState: 'idle' | 'refreshing' | 'interrupted';
  health: Health;
  reason: 'reported' | 'interrupted' | 'end' | 'none';
  isLastGood?: boolean;
  refresh: string[];
  group: string[];
  /** What agents have found out about the site's credentials. `treatments.ts` reads both lists. */
  rotating: string[];
  steady: string[];
  ends?: string;
  reported?: string;
  hosts: SiteHost[];
}

const UNKNOWN_SITE: SiteStatus = {
  stored: false, generation: 0, savedGeneration: 0, refreshState: 'idle', health: 'unknown', reason: 'none',
  refresh: [], group: [], rotating: [], steady: [], hosts: [],
};

interface SitesBody {
  id?: string;
  version: string;
  site?: string;
  encrypted?: boolean;
  ignored?: boolean;
  lock?: { holder: string };
  sites?: Record<string, Partial<SiteStatus>>;
  answers?: StoredAnswer[];
}

/** The sites of a session at one time. A free name has none. */
export class Sites {
  readonly #statuses = new Map<string, SiteStatus>();

  constructor(readonly body: SitesBody = { version: NO_VERSION }) {
    for (const [site, it] of Object.entries(body.sites ?? {})) this.#statuses.set(site, { ...UNKNOWN_SITE, ...it });
  }

  get names(): string[] {
    return Object.keys(this.body.sites ?? {});
  }

  status(site: string): SiteStatus {
    return this.#statuses.get(site) ?? UNKNOWN_SITE;
  }

  /** These sites and all others of their groups. */
  withGroups(sites: string[]): string[] {
    return [...new Set(sites.flatMap((site) => [site, ...this.status(site).group]))];
  }

  /** Whether a site of this one's group meets a condition. */
  anyInGroup(site: string, meets: (status: SiteStatus, member: string) => boolean): boolean {
    return this.withGroups([site]).some((member) => meets(this.status(member), member));
  }
}

/** A stored login, and its sites with `savedGeneration` as of its version. */
export interface Snapshot {
  state: StorageState;
  version: string;
  sites: Sites;
  /** What a browser will not get of it. */
  warnings: string[];
}

/** The parameters of a save by site. */
export interface SiteSave {
  sites: string[];
  base?: string;
  generations?: Map<string, number>;
  keepsOnConflict?: boolean;
  /** The state comes from `login`, so it ends an interruption even with the stored credentials. */
  isNewLogin?: boolean;
  isLogout?: boolean;
  /** It changes only credentials. */
  isRotation?: boolean;
  /** Releases the lock. The retry of a rotation then gets `lock_lost`. */
  releases?: boolean;
  /** It is first sent with `If-Match` instead of an idempotency key. */
  isConditional?: boolean;
  refresh?: string;
  group?: string[];
}

/** The result of a save by site. */
export interface SiteSaved {
  version: string;
  /** The sites that stay as they were stored. */
  kept: string[];
  isReleased: boolean;
}

/** A request for the lock. */
export interface LockRequest {
  ttlSeconds: number;
  waitSeconds: number;
  holder: string;
  /** Makes it a turn, which plain saves wait for. It is the version that the caller has. */
  since?: string;
  /** Offers to keep the turn until another client asks. */
  keeps?: boolean;
}

/** How the renewal of a kept turn waits. */
export type Poll = Required<Pick<Request, 'waitMs' | 'onRetry' | 'signal'>>;

/** A granted lock. An older server tells only the token. */
export interface Granted {
  token: string;
  /** For a turn: the sites, and the state unless the caller has it. */
  sites?: Sites;
  state?: StorageState;
  /** Whether the turn may be kept for later requests. That ends when another client waits. */
  isKept?: boolean;
  /** Set once a kept turn has been used: `sites` and `state` are old, and only this agent has saved since. */
  isContinued?: boolean;
  /** Why an earlier holder's login has failed, and when at the latest, as a time of `performance`. */
  failure?: { message: string; at: number };
}

/** What the engine adds to a report. */
export interface Evidence {
  cause?: string;
  agent?: string;
  inferred?: boolean;
}

/** The name by which other agents and people know this one, unless the user gives another. */
export const processName = () => `${hostname().slice(0, 100)}:${process.pid}`;

function lacksField(error: unknown): boolean {
  return hasCode(error, 'invalid_request') && /unknown field|storage format/.test(String(error));
}

/** What the sessions of one client have in common. */
export interface Connection {
  transport: Transport;
  playwrightVersion: () => string;
  warn: (name: string, warnings: string[]) => void;
}

/** One session: by its name, or by `id` once that is set. */
export class SessionApi {
  id?: string;
  /** Aborts when the caller has given up. */
  signal?: AbortSignal;
  /** A hosted browser outlives its agents, and each of them needs the warnings of its own time. */
  repeatsWarnings = false;
  readonly #warned = new Set<string>();
  #hasAnswered = false;
  /** Whether the server stores a response only after a call that begins the refresh. */
  #needsMarker = false;

  constructor(readonly connection: Connection, readonly name: string) {}

  /** Passes a warning on, by default once. */
  warn(warning: string): void {
    if (!this.#warned.has(warning)) this.connection.warn(this.name, [warning]);
    if (!this.repeatsWarnings) this.#warned.add(warning);
  }

  /** Also shows that the server can save by site: it throws `sharing_unsupported` otherwise. */
  async inspect(asOf?: string): Promise<Sites> {
    try {
      return await this.#sites({ method: 'GET', path: '/sites', query: asOf ? { version: asOf } : {} });
    } catch (error) {
      if (error instanceof SessionNotFoundError && !this.id) return new Sites();
      throw error;
    }
  }

  /** Loads the login. A free name has an empty one. An agent that has an `earlier` one only keeps in step. */
  async load(earlier?: Snapshot): Promise<Snapshot> {
    for (let attempt = 1; ; attempt++) {
      let sites = await this.inspect();
      if (!sites.body.id) return { state: EMPTY_STATE, version: NO_VERSION, sites, warnings: [] };
      if (sites.body.encrypted) {
        throw invalid(`Session "${this.name}" is encrypted by its client, so its sites are hidden: use \`lock\`.`);
      }
      if (sites.body.id === earlier?.sites.body.id && sites.body.version === earlier.version) {
        return { ...earlier, sites };
      }
      const [query, headers] = [this.#format, earlier && ROTATION];
      const answer = await this.#send({ method: 'GET', id: sites.body.id, query, headers, usesCache: true });
      const version = this.#versionIn(answer);
      if (version !== sites.body.version) {
        if (attempt < MAX_LOADS) continue;
        sites = await this.inspect(version);
      }
      // A missing answer is no loss here: the page gets it with its next refresh.
      const told = [answer.headers.get('psp-warning') ?? ''].filter((text) => text && !text.includes('newest answer'));
      const warnings = [...withoutIgnored(told), ...lostOnRestore(answer.text, query.version)];
      return { state: { ...EMPTY_STATE, ...members(answer.text) }, version, sites, warnings };
    }
  }

  /** Saves some sites of a state. */
  save(token: string, state: StorageState, save: SiteSave): Promise<SiteSaved> {
    return this.#save(token, state, save).catch((error: unknown) => {
      if (!save.isConditional || !hasCode(error, 'version_mismatch')) throw error;
      // The session has moved, or a response was lost. The lock must not end before the save is known to be stored.
      return this.#save(token, state, { ...save, isConditional: false });
    });
  }

  async #save(token: string, state: StorageState, save: SiteSave): Promise<SiteSaved> {
    // Without `sites`, the save would replace all of them.
    if (save.sites.length === 0) {
      throw invalid('This state has no site to save: give each cookie a domain, and each origin a host.');
    }
    const parameters = {
      format: 'playwright',
      sites: save.sites.join(),
      base: save.base ?? '',
      generations: [...(save.generations ?? [])].map((entry) => entry.join(':')).join(),
      conflict: save.keepsOnConflict ? 'keep' : '',
      refresh: save.refresh ?? '',
      group: save.group?.join() ?? '',
    };
    const query = Object.fromEntries(Object.entries(parameters).filter(([, value]) => value));
    const wishes = [save.isNewLogin && 'new-login', save.isRotation && 'rotation', save.releases && 'release'];
    const headers: Record<string, string> = { Prefer: ['return=minimal', ...wishes.filter(Boolean)].join(', ') };
    if (save.isConditional) headers['If-Match'] = `"${save.base}"`;
    // A tenant has too few idempotency keys for all rotations. The release or the condition stops a late copy of one.
    const isRepeatable = save.isRotation && (save.releases || save.isConditional);
    const answer = await this.#send({ method: 'PUT', query, headers, token, json: state, isRepeatable });
    const { kept = [], warnings = [] } = members(answer.text) as { kept?: string[]; warnings?: string[] };
    // The engine has its own words for a logout.
    for (const warning of warnings) if (!save.isLogout || !warning.includes('as a logout')) this.warn(warning);
    const what = save.isNewLogin ? 'a new login' : save.isRotation ? 'a rotation' : 'the state';
    debug?.(`"${this.name}": saved ${what} of ${save.sites.join(', ')} as version ${this.#versionIn(answer)}`);
    const isReleased = /\brelease\b/.test(answer.headers.get('preference-applied') ?? '');
    return { version: this.#versionIn(answer), kept, isReleased };
  }

  /** Calls with one `ticket` keep their place in the queue. */
  async acquire(ticket: string, { since, keeps, ...json }: LockRequest): Promise<Granted> {
    const headers = { Prefer: keeps ? 'turn, keep' : 'turn' };
    const turn = since === undefined ? {} : { query: { since, ...this.#format }, headers };
    const answer = await this.#send({ method: 'POST', path: '/lock', idempotencyKey: ticket, json, ...turn });
    const { token, sites, state, failure, kept } = members(answer.text) as GrantedBody;
    if (typeof token !== 'string') throw unexpected(answer.node, answer.status);
    const failed = failure && { message: failure.message, at: performance.now() - failure.ageSeconds * 1000 };
    const login = { sites: sites && new Sites(sites), state: state && { ...EMPTY_STATE, ...state } };
    return { token, failure: failed, isKept: kept === true, ...login };
  }

  /** Returns whether the lock is a turn that may still be kept. With `poll`, it waits for the recall. */
  async renew(token: string, ttlSeconds: number, poll?: Poll): Promise<boolean> {
    const json = poll ? { ttlSeconds, waitSeconds: poll.waitMs / 1000 } : { ttlSeconds };
    const answer = await this.#send({ method: 'PUT', path: '/lock', token, json, ...poll }, 0);
    return members(answer.text).kept === true;
  }

  /** The next holders are told of a `failure`. */
  async release(token: string, failure?: string): Promise<void> {
    await this.#send({ method: 'DELETE', path: '/lock', token, query: failure ? { failure } : {} }, 0);
  }

  configure(site: string, lists: { [list in 'refresh' | 'group' | 'rotating' | 'steady']?: string[] }) {
    return this.#sites({ method: 'PATCH', path: '/sites', json: { site, ...lists } });
  }

  /** Stores the login's own check at a host. An older server drops its query, or stores nothing and returns nothing. */
  storeCheck(site: string, check: Check): Promise<Sites | undefined> {
    const json = { site, check: { ...check, url: withoutSecrets(check.url), keepQuery: true } };
    return this.#sites({ method: 'PATCH', path: '/sites', json, isRepeatable: true }).catch((error: unknown) => {
      if (!lacksField(error)) throw error;
      return undefined;
    });
  }

  /** An older server gets a report without its evidence, and no inferred one: it would take that for a check's. */
  report({ url, cause, inferred, agent = processName(), ...plain }: Report & Evidence): Promise<Sites> {
    const send = (json: object) => this.#sites({ method: 'POST', path: '/health', json });
    const page = url && redacted(url).slice(0, MAX_URL_CHARACTERS);
    return send({ ...plain, url: page, cause, inferred, agent }).catch((error: unknown) => {
      if (!(inferred ? hasCode(error, 'invalid_request') : lacksField(error))) throw error;
      return inferred ? this.inspect() : send(plain);
    });
  }

  /** Has the console propose the hosts that a sign-in has contacted. An older server refuses it. */
  async reportHosts(contacted: string[]): Promise<void> {
    const signal = AbortSignal.timeout(HOSTS_TIMEOUT_MS);
    await this.#send({ method: 'POST', path: '/hosts', json: { contacted }, isRepeatable: true, signal }, 0);
  }

  /** The sites, with the stored answers of one after a generation. */
  answers(site: string, after: number): Promise<Sites> {
    return this.#sites({ method: 'GET', path: '/refresh', query: { site, after: String(after) } });
  }

  /** The site of a host. Only the server has the Public Suffix List. */
  async siteOf(host: string): Promise<string> {
    return (await this.answers(host, Number.MAX_SAFE_INTEGER)).body.site ?? host;
  }

  beginRefresh(token: string, site: string, generation: number): Promise<Sites> {
    return this.#sites({ method: 'POST', path: '/refresh', token, json: { site, generation } });
  }

  /** Stores the response to a refresh that began at this generation. An older server takes two calls for that. */
  async storeAnswer(token: string, site: string, generation: number, answer: SiteAnswer): Promise<Sites> {
    const store = (json: object) => this.#sites({ method: 'PUT', path: '/refresh', token, json });
    if (!this.#needsMarker) {
      try {
        return await store({ site, generation, answer });
      } catch (error) {
        if (!lacksField(error)) throw error;
        this.#needsMarker = true;
      }
    }
    await this.beginRefresh(token, site, generation);
    return store({ site, answer });
  }

  cancelRefresh(token: string, site: string): Promise<Sites> {
    return this.#sites({ method: 'DELETE', path: '/refresh', token, query: { site } });
  }

  /** Ends the interruption of a refresh, so that its token gets one more try. An older server leaves it. */
  async resume(token: string, site: string): Promise<void> {
    await this.#sites({ method: 'DELETE', path: '/refresh', token, query: { site, interrupted: 'true' } })
      .catch((error: unknown) => {
        if (!hasCode(error, 'refresh_interrupted')) throw error;
      });
  }

  get #format() {
    return { format: 'playwright', version: this.connection.playwrightVersion(), ...WHOLE };
  }

  #versionIn(answer: Answer): string {
    const version = /\d+\.\d+/.exec(answer.headers.get('etag') ?? '')?.[0];
    if (version === undefined) throw unexpected(answer.node, answer.status);
    return version;
  }

  async #sites(call: Call): Promise<Sites> {
    const answer = await this.#send(call);
    const body = members(answer.text);
    if (!answer.headers.has('psp-sharing') || typeof body.version !== 'string') {
      throw unexpected(answer.node, answer.status);
    }
    return new Sites({ ...body, version: body.version });
  }

  async #send({ token, json, ...call }: Call, patienceMs = PATIENCE_MS): Promise<Answer> {
    const request: Request = {
      name: this.name,
      id: this.id,
      idempotencyKey: call.method === 'GET' || call.isRepeatable ? undefined : randomUUID(),
      ...call,
      headers: { ...call.headers, ...(token && { 'PSP-Lock': token }), ...(json && JSON_TYPE) },
      body: json && JSON.stringify(json),
    };
    const end = performance.now() + patienceMs;
    let outcomeUnknown = false;
    for (;;) {
      try {
        const answer = await this.connection.transport.send(request);
        this.#hasAnswered = true;
        return answer;
      } catch (error) {
        if (!(error instanceof PSPError)) throw error;
        outcomeUnknown = error.outcomeUnknown ||= outcomeUnknown;
        this.#hasAnswered ||= error.status !== undefined && !hasCode(error, 'unexpected_answer', 'upgrading');
        if (error.status === 429 && call.method === 'PUT' && !call.path && request.idempotencyKey && !outcomeUnknown) {
          // The slot may have no room for another key. The lock fences a save without one.
          request.idempotencyKey = undefined;
          continue;
        }
        const mayPass = hasCode(error, 'unreachable') || PASSING.has(error.status ?? 0);
        const pauseMs = Math.max(PAUSE_MS, (error.retryAfter ?? 0) * 1000);
        if (!mayPass || !this.#hasAnswered || performance.now() + pauseMs >= end) throw error;
        await sleep(pauseMs);
      }
    }
  }
}

type GrantedBody = Pick<Granted, 'token' | 'state'> &
  { sites?: SitesBody; kept?: boolean; failure?: { message: string; ageSeconds: number } };
type Call = Omit<Request, 'name' | 'body'> & { token?: string; json?: object };
const JSON_TYPE = { 'Content-Type': 'application/json' };
