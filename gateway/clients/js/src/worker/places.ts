// The worker's places for browsers, and the routes by which gateways fill and use them.

import { hostListOf } from './allowed-hosts.js';
import { type Call, HttpError, readJson } from './http.js';
import type { Installation } from './installation.js';
import { LeasedBrowser, type Shared } from './leased-browser.js';
import { LoginProxy } from './login-proxy.js';
import { PURPOSES } from './messages.js';
import { Sandbox } from './sandbox.js';
import type { Spares } from './spares.js';

/** Longer than a lease's token lasts, so a delayed request cannot start a second browser for a login. */
const REMEMBER_MS = 600_000;
const MAX_REMEMBERED = 100_000;
/** An older worker ignores these parts of an offer, and lacks these fields. */
const FEATURES = { proxies: true, allowedHosts: true };

/** The browsers of one worker. */
export class Places {
  readonly #browsers = new Map<string, LeasedBrowser>();
  /** The leases that have ended or were refused, the oldest first. */
  readonly #gone = new Map<string, { status: number; message: string; at: number }>();
  #isDraining = false;

  constructor(
    private readonly count: number,
    private readonly parts: Shared & { installation: Installation; spares: Spares },
  ) {}

  /** The response to `GET /status`. */
  get status() {
    return { places: this.count, browsers: this.#browsers.size, draining: this.#isDraining, ...FEATURES };
  }

  /** Serves a request from the tunnel. */
  async handle(call: Call): Promise<object | void> {
    const { method, url = '' } = call.request;
    if (url === '/status') return this.status;
    const [, id, path] = /^\/browsers\/([0-9a-f]{16})(\/[\w/-]+)?(?:\?|$)/.exec(url) ?? [];
    if (!id) throw new HttpError(404, 'The worker has no such route.');
    if (!path && method === 'PUT') return this.#admit(id, await readJson(call.request));
    const browser = this.#browsers.get(id);
    if (browser) return path ? browser.handle(path, call) : { groups: browser.groups };
    const { status = 404, message = 'The browser has ended.' } = this.#gone.get(id) ?? {};
    throw new HttpError(path ? status : 404, message);
  }

  /** A gateway may have replaced leases while the tunnel was down. */
  renewLeases(): void {
    for (const { lease } of this.#browsers.values()) lease.renewNow();
  }

  /** Takes no more browsers, and ends each one when its clients have left, or else at the deadline. */
  async drain(deadline: Promise<unknown>): Promise<void> {
    this.#isDraining = true;
    const browsers = [...this.#browsers.values()];
    for (const browser of browsers) {
      void deadline.then(() => browser.end('drain', 'The worker is stopping. Connect again.'));
      browser.drain();
    }
    await Promise.all([this.parts.spares.close(), ...browsers.map(({ ended }) => ended)]);
  }

  async #admit(id: string, offer: Record<string, unknown>): Promise<object> {
    const { token, session, options } = offer;
    const purpose = PURPOSES.find((it) => it === offer.purpose);
    if (typeof token !== 'string' || typeof session !== 'string' || !/^[\w-]+$/.test(session) || !purpose) {
      throw new HttpError(400, 'A browser needs a token, a session and a known purpose. Update the worker.');
    }
    const proxy = LoginProxy.of(offer.proxy);
    const hosts = hostListOf(offer.allowedHosts);
    if (!this.#browsers.has(id) && !this.#gone.has(id)) await proxy?.verify(this.parts.dial);
    const running = this.#browsers.get(id);
    running?.allow(hosts);
    if (running && !LoginProxy.areEqual(running.proxy, proxy)) {
      running.end('proxy', "The login's proxy has changed. Connect again.");
    }
    if (running && !running.ending) return FEATURES;
    // The login's next browser must load what this one is still saving.
    if (running) await running.ended;
    if (running || this.#gone.has(id)) throw new HttpError(410, 'This lease has ended.');
    if (this.#isDraining || this.#browsers.size >= this.count) {
      this.#remember(id, new HttpError(404, 'The browser was never started.'));
      throw new HttpError(503, this.#isDraining ? 'The worker is stopping.' : 'The worker is full.');
    }
    const { spares, installation } = this.parts;
    const sandbox = purpose === 'agents' ? spares.take() : new Sandbox(installation);
    const browser = new LeasedBrowser({ id, token, session, purpose, proxy, options }, sandbox, this.parts);
    browser.allow(hosts);
    this.#browsers.set(id, browser);
    if (purpose === 'agents') void browser.started.then(() => spares.refill(browser.identity));
    void browser.ended.then(() => {
      this.#browsers.delete(id);
      this.#remember(id, browser.refusal);
    });
    return FEATURES;
  }

  #remember(id: string, { status, message }: HttpError): void {
    const now = performance.now();
    for (const [oldest, { at }] of this.#gone) {
      if (now - at < REMEMBER_MS && this.#gone.size < MAX_REMEMBERED) break;
      this.#gone.delete(oldest);
    }
    this.#gone.set(id, { status, message, at: now });
  }
}
