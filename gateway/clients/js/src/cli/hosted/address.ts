// The local address of a hosted browser. It looks like Chromium's debugging port.

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import { GET_PROTOCOL } from '../cdp-files.js';
import { LoopbackServer, refuseDiscovery, refuseSocket } from '../loopback.js';
import type { TargetInfo } from '../tab-groups.js';
import { say } from '../terminal.js';
import { joinClient } from './client.js';
import { type Link, RemoteTabs, type Settings } from './remote-tabs.js';

const NO_PROTOCOL = 'This worker is too old to describe its protocol. Give chrome-remote-interface `local: true`.';

/** A status, with JSON or a text. */
type Reply = [status: number, body: object | string];

function describe({ targetId: id, type, title = '', url }: TargetInfo, host: string): object {
  return { id, type, title, url, description: '', webSocketDebuggerUrl: `ws://${host}/devtools/page/${id}` };
}

async function targetsOf({ control }: Link): Promise<TargetInfo[]> {
  return (await control.send<{ targetInfos: TargetInfo[] }>('Target.getTargets')).targetInfos;
}

async function versionOf({ control }: Link, host: string): Promise<object> {
  const version = await control.send<Record<string, string>>('Browser.getVersion');
  return {
    Browser: version.product,
    'Protocol-Version': version.protocolVersion,
    'User-Agent': version.userAgent,
    'V8-Version': version.jsVersion,
    'WebKit-Version': `537.36 (${version.revision})`,
    webSocketDebuggerUrl: `ws://${host}/devtools/browser`,
  };
}

/** Prints why a client was not served, and returns that. Many clients show only a status. */
function reported(error: unknown): string {
  const { message } = error as Error;
  say(`warning: ${message}`);
  return message;
}

/** A server on loopback. Without shared tabs, each connection to the browser has a tab group to itself. */
export class HostedAddress {
  readonly #server = new LoopbackServer({
    respond: (request, response) => this.#respond(request, response),
    upgrade: (request, socket, head) => this.#upgrade(request, socket, head),
  });
  readonly #first: RemoteTabs;
  readonly #groups: RemoteTabs[];
  readonly #taken = new Set<RemoteTabs>();

  constructor(private readonly settings: Settings & { sharesTabs: boolean }) {
    this.#first = new RemoteTabs(settings);
    this.#groups = [this.#first];
  }

  /** Returns the address. Port 0 is any free one. */
  listen(port: number): Promise<string> {
    return this.#server.listen(port);
  }

  /** Ends all connections, and saves and closes the tabs. */
  async close(): Promise<void> {
    this.#server.close();
    await Promise.all(this.#groups.map((group) => group.close()));
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      const [status, body] = await this.#route(request);
      if (typeof body === 'string') response.writeHead(status, { 'Content-Type': 'text/plain' }).end(body);
      else response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));
    } catch (error) {
      refuseDiscovery(request, response, reported(error));
    }
  }

  async #route({ method, url = '', headers: { host = '' } }: IncomingMessage): Promise<Reply> {
    const [, route, targetId = '', query] = /^\/json\/?(\w*)\/?(\w*)(?:\?(.*))?$/.exec(url) ?? [];
    switch (route) {
      case 'version':
        return [200, await this.#first.use((link) => versionOf(link, host))];
      case '':
      case 'list':
        return [200, [...(await this.#targets()).keys()].map((target) => describe(target, host))];
      case 'protocol':
        return this.#first.use(({ control }) =>
          control.send<object>(GET_PROTOCOL).then<Reply, Reply>(
            (protocol) => [200, protocol],
            () => [501, NO_PROTOCOL],
          ),
        );
      case 'new':
        if (method !== 'PUT') return [405, 'Use PUT to open a tab.'];
        return [200, describe(await this.#openTab(query ? decodeURIComponent(query) : 'about:blank'), host)];
      case 'activate':
        return this.#onTab(targetId, 'Target.activateTarget', 'Target activated');
      case 'close':
        return this.#onTab(targetId, 'Target.closeTarget', 'Target is closing');
      default:
        return [404, 'This address has no such route.'];
    }
  }

  /** The targets of all groups, each with its group. */
  async #targets(): Promise<Map<TargetInfo, RemoteTabs>> {
    const targets = new Map<TargetInfo, RemoteTabs>();
    const open = this.#groups.filter((group) => group.isOpen);
    for (const group of open.length > 0 ? open : [this.#first]) {
      for (const target of await group.use(targetsOf)) targets.set(target, group);
    }
    return targets;
  }

  async #groupOf(targetId: string): Promise<RemoteTabs | undefined> {
    return [...(await this.#targets())].find(([target]) => target.targetId === targetId)?.[1];
  }

  #openTab(url: string): Promise<TargetInfo> {
    return this.#first.use(async ({ control }) => {
      const { targetId } = await control.send<{ targetId: string }>('Target.createTarget', { url });
      return { targetId, type: 'page', url };
    });
  }

  async #onTab(targetId: string, method: string, success: string): Promise<Reply> {
    const group = await this.#groupOf(targetId);
    if (!group) return [404, `No such target id: ${targetId}`];
    await group.use(({ control }) => control.send(method, { targetId }));
    return [200, success];
  }

  /** The group for a connection to the browser. It has the tabs that an earlier connection has left. */
  #take(socket: Duplex): RemoteTabs {
    if (this.settings.sharesTabs) return this.#first;
    const group = this.#groups.find((it) => !this.#taken.has(it)) ?? new RemoteTabs(this.settings);
    if (!this.#groups.includes(group)) this.#groups.push(group);
    this.#taken.add(group);
    socket.once('close', () => this.#taken.delete(group));
    return group;
  }

  async #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): Promise<void> {
    // Any other path is the browser, so an address stays valid across restarts.
    const [, targetId] = /^\/devtools\/page\/(\w+)/.exec(request.url ?? '') ?? [];
    try {
      const group = targetId ? await this.#groupOf(targetId) : this.#take(socket);
      if (!group) return refuseSocket(socket, `No such target id: ${targetId}`, 404);
      await group.use((link) => joinClient(link, { sockets: this.#server.sockets, request, socket, head }, targetId));
    } catch (error) {
      refuseSocket(socket, reported(error));
    }
  }
}
