// The CDP address of `psp-edge browser`. It forwards to the browser's own port, with four differences: a client gets
// no browser before that is logged in, cannot end it, cannot close its last tab, and sees only its own tabs.

import { once } from 'node:events';
import { type IncomingMessage, type ServerResponse, request as forward } from 'node:http';
import { type Duplex, pipeline } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BrowserContext, CDPSession } from 'playwright-core';
import { WebSocket } from 'ws';
import { ignore } from '../tabs.js';
import { type Relayed, SOCKET_OPTIONS, relayCdp } from './cdp-relay.js';
import { LoopbackServer, refuseDiscovery, refuseSocket } from './loopback.js';
import { TabFilter } from './tab-filter.js';
import { type TabGroups, tabsOf } from './tab-groups.js';

/** How long a client waits for a browser that starts. */
export const START_WAIT_MS = 60_000;
const POLL_MS = 50;

/** The browser behind the address. */
export interface Upstream extends Pick<Relayed, 'settle' | 'onClose'> {
  address: URL;
  context: BrowserContext;
  session: CDPSession;
  /** Without them, each client sees all tabs. */
  groups?: TabGroups;
}

/** A server on loopback. */
export class CdpAddress {
  /** Set while the browser is logged in. */
  upstream?: Upstream;
  /** Why no browser starts. */
  problem?: string;
  readonly #server = new LoopbackServer({
    respond: (request, response) => this.#answer(request, response),
    upgrade: (request, socket, head) => this.#upgrade(request, socket, head),
    allowsOrigin: (origin) => this.#isOwnExtension(origin),
  });
  /** The tabs that clients have asked to close, and that the browser still lists. */
  #closing = new Set<string>();

  /** Returns the address. Port 0 is any free one. */
  listen(port: number): Promise<string> {
    return this.#server.listen(port);
  }

  /** Ends all connections. */
  close(): void {
    this.#server.close();
  }

  /** The browser, or why there is none. */
  async #admit(): Promise<Upstream | string> {
    const end = performance.now() + START_WAIT_MS;
    while (!this.upstream && !this.problem && this.#server.isOpen && performance.now() < end) await sleep(POLL_MS);
    return this.upstream ?? this.problem ?? 'The browser has not started.';
  }

  /** Stagehand connects from an extension that it has loaded into this browser. */
  async #isOwnExtension(origin: string): Promise<boolean> {
    if (!origin.startsWith('chrome-extension://') || !this.upstream) return false;
    // Without a filter, the session lists only what it watches: tabs.
    const filter = [{ type: 'service_worker' }];
    const { targetInfos } = await this.upstream.session.send('Target.getTargets', { filter });
    return targetInfos.some(({ url }) => url.startsWith(`${origin}/`));
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const {
      method,
      url: path = '/',
      headers: { host },
    } = request;
    const upstream = await this.#admit();
    if (typeof upstream === 'string') return refuseDiscovery(request, response, upstream);
    if (path.startsWith('/json/close/')) await this.#keepTab(upstream, path.split('/')[3]);
    // The browser builds the addresses in its answers from `Host`.
    const sent = forward({ host: '127.0.0.1', port: upstream.address.port, method, path, headers: { host } }).end();
    const [answer] = (await once(sent.on('error', ignore), 'response')) as [IncomingMessage];
    // `pipeline` throws if the client has left meanwhile.
    if (response.destroyed) return void answer.destroy();
    pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), ignore);
  }

  async #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): Promise<void> {
    const upstream = await this.#admit();
    if (typeof upstream === 'string') return refuseSocket(socket, upstream);
    // Any other path is the browser, so an address stays valid across restarts.
    const path = request.url?.startsWith('/devtools/page/') ? request.url : '';
    const browser = new WebSocket(new URL(path, upstream.address), SOCKET_OPTIONS).on('error', ignore);
    await once(browser, 'open');
    if (socket.destroyed) return browser.terminate();
    const closed = new Promise((resolve) => socket.once('close', resolve));
    const abandon = () => browser.terminate();
    socket.once('close', abandon);
    // An extension works for another client, and the address of a page names its tab.
    const groups = path || request.headers.origin ? undefined : upstream.groups;
    const group = await groups?.join(closed);
    this.#server.sockets.handleUpgrade(request, socket, head, (client) => {
      socket.off('close', abandon);
      relayCdp(client, browser, {
        filter: groups && group && new TabFilter(browser, client, groups, group),
        beforeTabCloses: (targetId) => this.#keepTab(upstream, targetId),
        settle: upstream.settle,
        onClose: upstream.onClose,
      });
    });
  }

  /** Opens an empty tab before the last one closes: Chromium drops its session cookies with its last window. */
  async #keepTab({ context, session }: Upstream, targetId: string | undefined): Promise<void> {
    const tabs = await tabsOf(session);
    this.#closing = new Set(tabs.filter((id) => id === targetId || this.#closing.has(id)));
    // The context does not list the tab that Playwright opens for a moment to read storage.
    const left = Math.min(tabs.length, context.pages().length) - this.#closing.size - (targetId === undefined ? 1 : 0);
    if (left <= 0) await session.send('Target.createTarget', { url: 'about:blank' });
  }
}
