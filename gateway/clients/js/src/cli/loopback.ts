// The server behind a local CDP address. It is for programs on this machine, and refuses web pages.

import { once } from 'node:events';
import { type IncomingMessage, type ServerResponse, createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Duplex } from 'node:stream';
import { WebSocketServer } from 'ws';
import { PSPError } from '../errors.js';
import { ignore } from '../tabs.js';
import { SOCKET_OPTIONS } from './cdp-relay.js';

const MAX_CONNECTIONS = 128;
const FOR_PROGRAMS = 'This address is for programs on this machine: use 127.0.0.1, and send no Origin.';

/** What serves the admitted requests. */
export interface Routes {
  respond(request: IncomingMessage, response: ServerResponse): Promise<void>;
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): Promise<void>;
  /** Without it, no request may have an origin. */
  allowsOrigin?(origin: string): Promise<boolean>;
}

/** Refuses a WebSocket. */
export function refuseSocket(socket: Duplex, text: string, status = 503): void {
  socket.end(`HTTP/1.1 ${status} Refused\r\nContent-Length: ${Buffer.byteLength(text)}\r\n\r\n${text}`);
}

/** Responds that there is no browser. Playwright shows the text of a refused WebSocket, but not of `/json/version`. */
export function refuseDiscovery({ url, headers }: IncomingMessage, response: ServerResponse, text: string): void {
  if (url?.startsWith('/json/version')) response.end(JSON.stringify({ webSocketDebuggerUrl: `ws://${headers.host}/` }));
  else response.writeHead(503).end(text);
}

/** A server on 127.0.0.1. */
export class LoopbackServer {
  readonly sockets = new WebSocketServer({ noServer: true, ...SOCKET_OPTIONS });
  readonly #server = createServer();

  constructor(private readonly routes: Routes) {
    this.#server.maxConnections = MAX_CONNECTIONS;
    this.#server.on('request', (request, response) => {
      this.#respond(request, response).catch(() => response.destroy());
    });
    this.#server.on('upgrade', (request, socket, head) => {
      this.#upgrade(request, socket.on('error', ignore), head).catch(() => socket.destroy());
    });
  }

  get isOpen(): boolean {
    return this.#server.listening;
  }

  /** Returns the address. Port 0 is any free one. */
  async listen(port: number): Promise<string> {
    await once(this.#server.listen(port, '127.0.0.1'), 'listening').catch(({ code }: NodeJS.ErrnoException) => {
      const message = `Cannot listen on port ${port} (${code}): end the program that has it, or choose another --port.`;
      throw new PSPError(message, { code: 'port_taken' });
    });
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Ends all connections. */
  close(): void {
    for (const client of this.sockets.clients) client.terminate();
    this.#server.close().closeAllConnections();
  }

  async #admits({ headers }: IncomingMessage): Promise<boolean> {
    // After DNS rebinding, a web page sends its own host.
    if (!/^(127\.0\.0\.1|localhost)(:\d+)?$/.test(headers.host ?? '')) return false;
    if (headers.origin) return (await this.routes.allowsOrigin?.(headers.origin)) ?? false;
    // The request of a page's image or link has no origin.
    return !headers['sec-fetch-site']?.endsWith('-site');
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    if (await this.#admits(request)) await this.routes.respond(request, response);
    else response.writeHead(403).end(FOR_PROGRAMS);
  }

  async #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): Promise<void> {
    if (await this.#admits(request)) await this.routes.upgrade(request, socket, head);
    else refuseSocket(socket, FOR_PROGRAMS, 403);
  }
}
