// WebSockets to a hosted browser.

import { once } from 'node:events';
import { WebSocket } from 'ws';
import { PSPError, members } from '../../errors.js';
import { openTunnel, proxyFor } from '../../proxies.js';
import { bounded, ignore } from '../../tabs.js';
import { SOCKET_OPTIONS } from '../cdp-relay.js';
import type { Message } from '../tab-groups.js';

const HANDSHAKE_TIMEOUT_MS = 70_000;
/** A hosted browser sends a ping every 15 s. */
const SILENCE_MS = 60_000;

/** Connects to a `cdpUrl`. No error repeats it, because it opens the login. */
export async function dial(address: string): Promise<WebSocket> {
  const node = new URL(address.replace(/^ws/, 'http'));
  const proxy = proxyFor(node);
  try {
    const tunnel = proxy && { socket: await openTunnel(proxy, `${node.hostname}:${node.port || 443}`) };
    const socket = new WebSocket(address, { ...SOCKET_OPTIONS, ...tunnel, handshakeTimeout: HANDSHAKE_TIMEOUT_MS });
    socket.on('error', ignore).once('upgrade', ({ socket: connection }) => {
      socket.once('open', () => connection.setTimeout(SILENCE_MS, () => socket.terminate()));
    });
    await once(socket, 'open');
    return socket;
  } catch (failure) {
    const message =
      `Cannot attach to the hosted browser at ${node.host} (${(failure as Error).message}). ` +
      'Check that proxies in front of the cluster pass WebSockets.';
    throw new PSPError(message, { code: 'browser_failed' });
  }
}

/** A connection for this program's own commands. */
export class Control {
  /** Resolves with the reason when the other side has ended it. */
  readonly lost: Promise<string>;
  onEvent: (event: Message) => void = ignore;
  readonly #waiting = new Map<number, (response: Message) => void>();
  #lastId = 0;
  #isClosed = false;

  constructor(private readonly socket: WebSocket) {
    socket.on('message', (data: Buffer) => {
      const message = members(String(data)) as Message;
      if (message.id === undefined) this.onEvent(message);
      else this.#waiting.get(message.id)?.(message);
    });
    this.lost = new Promise((resolve) => {
      socket.once('close', (_, reason) => {
        const message = String(reason) || 'The connection was lost.';
        for (const respond of this.#waiting.values()) respond({ error: { message } });
        if (!this.#isClosed) resolve(message);
      });
    });
  }

  get isOpen(): boolean {
    return this.socket.readyState === WebSocket.OPEN;
  }

  /** Returns a command's result, and throws its error. */
  async send<Result>(method: string, params: object = {}): Promise<Result> {
    const id = ++this.#lastId;
    const responded = new Promise<Message>((resolve, reject) => {
      this.#waiting.set(id, resolve);
      this.socket.send(JSON.stringify({ id, method, params }), (error) => error && reject(error));
    });
    const { result, error } = await bounded(responded).finally(() => this.#waiting.delete(id));
    if (error) throw new PSPError(`${method} has failed: ${error.message}`, { code: 'browser_failed' });
    return result as Result;
  }

  close(): void {
    this.#isClosed = true;
    this.socket.close();
  }
}
