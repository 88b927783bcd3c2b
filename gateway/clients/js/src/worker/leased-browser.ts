// The life of one browser: a lease joined to a sandbox. The meter and every deadline are kept outside the sandbox.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { aborted } from '../cli/signals.js';
import { say } from '../cli/terminal.js';
import { identityOf } from '../identity.js';
import type { Identity } from '../types.js';
import { AllowedHosts, type HostList } from './allowed-hosts.js';
import type { Cluster } from './cluster.js';
import { Egress } from './egress.js';
import { ask, passOn } from './forward.js';
import { HostReports } from './host-reports.js';
import { type Call, HttpError, readJson } from './http.js';
import { type Grant, Lease } from './lease.js';
import type { Dial, LoginProxy } from './login-proxy.js';
import { ALL_TABS, LAST_GROUP_STATUS, MAX_GROUPS, MAX_WARNINGS, type Purpose } from './messages.js';
import type { Counters, EndReason } from './metrics.js';
import type { Sandbox, Unchecked } from './sandbox.js';
import { storeProxy } from './store.js';

const START_TIMEOUT_MS = 100_000;
const SAVE_TIMEOUT_MS = 30_000;
/** Enough to tell the clients why, when there is nothing to save to. */
const FAREWELL_MS = 500;
const LIFETIME_MS = { agents: 24 * 3_600_000, check: 90_000, login: 17 * 60_000 };
const MAX_LOG_LINES = 100;

/** What a worker's browsers share. */
export interface Shared {
  cluster: Cluster;
  dial: Dial;
  counters: Counters;
}

/** What a gateway has asked for. */
export interface Offer extends Grant {
  id: string;
  purpose: Purpose;
  proxy?: LoginProxy;
  /** Those of the `connect` that starts the browser. */
  options?: unknown;
}

/** One browser, from the gateway's PUT until its lease is released. */
export class LeasedBrowser {
  readonly lease: Lease;
  /** Resolves after the last save and the release of the lease. */
  readonly ended: Promise<void>;
  /** Resolves when the browser is ready or has ended. */
  readonly started: Promise<void>;
  groups: string[] = [];
  /** That of an agents' browser, once it is ready. */
  identity?: Identity;
  /** Set once it is ending. */
  ending?: { reason: EndReason; text: string };
  readonly #ready = new AbortController();
  readonly #timers: NodeJS.Timeout[] = [];
  readonly #logged = new Set<string>();
  readonly #allowedHosts = new AllowedHosts();
  readonly #hostReports: HostReports;
  #egress?: Egress;
  /** For the agent that closes the last group. */
  #warnings: string[] = [];

  constructor(
    private readonly order: Offer,
    private readonly sandbox: Sandbox,
    private readonly shared: Shared,
  ) {
    const { purpose, options } = order;
    const password = randomUUID();
    this.lease = new Lease(shared.cluster, order, (reason, text) => this.end(reason, text));
    this.#hostReports = new HostReports(this.lease);
    const store = storeProxy(this.lease, password);
    sandbox.handlers.store = (socket) => store.emit('connection', socket);
    sandbox.onNotice = (notice) => this.#take(notice);
    sandbox.send({ type: 'begin', purpose, password, options: Object(options) as Record<string, unknown> });
    this.#after(START_TIMEOUT_MS, () => this.#isReady || sandbox.kill('The browser did not start in time.'));
    this.#after(LIFETIME_MS[purpose], () => this.end('lifetime', 'The browser has reached its time limit.'));
    this.ended = sandbox.exited.then(() => this.#finish());
    this.started = Promise.race([aborted(this.#ready.signal), this.ended]);
  }

  get proxy(): LoginProxy | undefined {
    return this.order.proxy;
  }

  /** The error for a request that comes too late. */
  get refusal(): HttpError {
    const { reason, text = '' } = this.ending ?? {};
    const hasFailed = !this.#isReady && (reason === 'failed' || reason === 'memory');
    return hasFailed ? new HttpError(502, text) : new HttpError(404, `The browser has ended. ${text}`);
  }

  /** Saves and ends. Clients get the text as the reason of their close frame. */
  end(reason: EndReason, text: string): void {
    if (this.ending) return;
    this.ending = { reason, text };
    this.lease.stopMeter();
    this.sandbox.send({ type: 'end', text });
    if (reason === 'deleted') this.#after(FAREWELL_MS, () => this.sandbox.kill(text));
    else this.#after(SAVE_TIMEOUT_MS, () => this.sandbox.kill('The last save did not finish in time.'));
  }

  /** Applies the allowed hosts of an offer, unless the browser has a later version of them. */
  allow(list: HostList | undefined): void {
    if (!list || !this.#allowedHosts.update(list)) return;
    this.#egress?.closeDisallowed();
    this.sandbox.send({ type: 'hosts', list });
  }

  /** Ends the browser as soon as it has no client. */
  drain(): void {
    this.sandbox.send({ type: 'drain' });
  }

  /** Serves a request for a path below `/browsers/ID`. */
  async handle(path: string, call: Call): Promise<object | void> {
    const isDeletion = call.request.method === 'DELETE';
    if (isDeletion && path === `/groups/${ALL_TABS}`) return this.#close();
    if (this.order.purpose === 'agents') await this.started;
    // The gateway then finds in the ledger whether the browser has failed.
    if (this.ending && isDeletion) await this.ended;
    if (this.ending) throw this.refusal;
    try {
      const reply = await ask(await this.sandbox.connect(), path, call);
      if (path !== '/check') return await passOn(reply, call);
      const { result, message } = await readJson(reply);
      this.end('done', 'The check is done.');
      await this.ended;
      return { result, message };
    } catch (error) {
      if (isDeletion && error instanceof HttpError && error.status === LAST_GROUP_STATUS) return this.#close();
      // The connection of a dying sandbox breaks before the cause is known.
      if (!(error instanceof HttpError)) await Promise.race([this.ended, sleep(FAREWELL_MS)]);
      // The last group's deletion has overtaken this one, and saves for both.
      if (isDeletion && this.ending) return this.#close();
      throw this.ending && !(error instanceof HttpError) ? this.refusal : error;
    }
  }

  get #isReady(): boolean {
    return this.#ready.signal.aborted;
  }

  async #close(): Promise<object> {
    this.end('closed', 'The browser was closed.');
    await this.ended;
    const { failure } = this.sandbox;
    if (failure) throw new HttpError(502, `The browser has ended, but its last changes may be lost. ${failure}`);
    return { warnings: this.#warnings };
  }

  #take({ type, groups, identity, text }: Unchecked): void {
    if (type === 'groups' && Array.isArray(groups)) {
      this.groups = groups
        .slice(0, MAX_GROUPS)
        .filter((id): id is string => typeof id === 'string' && /^[0-9a-f]{16}$/.test(id));
    } else if (type === 'ready' && !this.#isReady && !this.ending) {
      this.identity = identityOf({ browserContext: identity as Identity }) ?? {};
      this.#begin();
    } else if (type === 'warning' && typeof text === 'string') {
      this.#warnings = [...this.#warnings, text].slice(-MAX_WARNINGS);
    } else if (type === 'idle') this.end('idle', 'The browser had no client.');
    else if (type === 'unsaved') this.#logOnce('a save has failed. The next one includes its changes.');
    else if (type === 'done') this.end('done', 'The login is over.');
    else if (type === 'failed') this.end('failed', this.sandbox.failure ?? '');
  }

  /** The network opens only with the meter, so a sandbox gains nothing by hiding that it is ready. */
  #begin(): void {
    const { counters, dial } = this.shared;
    const onRefusal = (destination: string) => {
      counters.egressRefused++;
      this.#logOnce(`refused a connection to ${destination}. --allow admits a private address.`);
    };
    const onHost = (host: string, isAllowed: boolean) => {
      if (!isAllowed) this.#hostReports.note(host, 'refused');
      // A misled agent must not add to what the console proposes.
      else if (this.order.purpose === 'login') this.#hostReports.note(host, 'contacted');
    };
    const egress = new Egress({ dial, proxy: this.proxy, allowedHosts: this.#allowedHosts, onHost, onRefusal });
    this.#egress = egress;
    this.sandbox.handlers.egress = (socket) => void egress.serve(socket);
    this.lease.startMeter();
    counters.starts.ok++;
    this.#log(`started for session ${this.order.session} (${this.order.purpose}).`);
    this.#ready.abort();
  }

  async #finish(): Promise<void> {
    const [{ failure, isOverLimit }, { counters }] = [this.sandbox, this.shared];
    this.ending ??= { reason: isOverLimit ? 'memory' : 'failed', text: failure ?? 'The browser has quit.' };
    const { reason, text } = this.ending;
    this.#timers.forEach(clearTimeout);
    counters.ends[reason]++;
    if (this.refusal.status === 502) counters.starts.failed++;
    this.#log(`ended (${reason}). ${text}${failure && failure !== text ? ` ${failure}` : ''}`);
    const hasLostWork = failure !== undefined && this.#isReady && reason !== 'deleted';
    const cause = isOverLimit ? 'memory' : 'crash';
    this.lease.stopMeter();
    await this.#hostReports.flush();
    await this.lease.release(hasLostWork ? cause : undefined);
  }

  #after(delayMs: number, task: () => unknown): void {
    this.#timers.push(setTimeout(task, delayMs));
  }

  #logOnce(line: string): void {
    if (this.#logged.size >= MAX_LOG_LINES || this.#logged.has(line)) return;
    this.#logged.add(line);
    this.#log(line);
  }

  #log(text: string): void {
    say(`browser ${this.order.id}: ${text.replaceAll('\n', ' ')}`);
  }
}
