// A CDP session through the socket of `browser.bind()`. It works while Python's event loop stands still.
//
// Playwright's own client would take 0.4 s of CPU to load, and only four messages of its protocol are needed.

import { spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { type Socket, createConnection } from 'node:net';
import { PSPError } from '../errors.js';
import type { Cdp } from '../sharing/adapter.js';
import { Pending } from './pipe.js';

const OPEN_TIMEOUT_MS = 10_000;

interface Message {
  id?: number;
  result?: unknown;
  error?: { error?: { message: string } };
  guid?: string;
  method?: string;
  params?: { type?: string; guid?: string; method?: string; params?: unknown };
}

const failed = (why = 'unknown') => new PSPError(`A step in the browser failed: ${why}`, { code: 'browser_failed' });

/**
 * Playwright keeps the session of a client that has gone, and all requests of the browser would then wait forever.
 * So a shell holds the socket, too, and sends a last message when this process ends. Windows has no such shell.
 */
function sendAtDeath(socket: Socket, message: object): () => void {
  if (process.platform === 'win32') return () => undefined;
  const script = 'read _; printf "%s\\0" "$0" >&3; sleep 1';
  const args = ['-c', script, JSON.stringify(message)];
  const shell = spawn('/bin/sh', args, { stdio: ['pipe', 'ignore', 'ignore', socket] });
  // `spawn` pauses a socket that it passes on.
  socket.resume();
  shell.on('error', () => undefined);
  return () => void shell.kill();
}

export class BoundCdp extends EventEmitter implements Cdp {
  readonly #socket: Socket;
  readonly #pending = new Pending<unknown>();
  #unread = '';
  #browser = '';
  #session = '';

  private constructor(path: string) {
    super();
    this.#socket = createConnection(path).setEncoding('utf8');
    this.#socket.on('data', (text: string) => this.#read(text)).on('error', () => undefined);
    this.#socket.on('close', () => this.#pending.failAll(failed('the browser has closed.')));
  }

  static async open(path: string): Promise<BoundCdp> {
    const [cdp, signal] = [new BoundCdp(path), AbortSignal.timeout(OPEN_TIMEOUT_MS)];
    const socket = cdp.#socket;
    try {
      await once(socket, 'connect', { signal });
      await cdp.#call('', 'initialize', { sdkLanguage: 'python' }, signal);
      const opened = await cdp.#call(cdp.#browser, 'newBrowserCDPSession', {}, signal);
      cdp.#session = (opened as { session: { guid: string } }).session.guid;
    } catch (error) {
      socket.destroy();
      throw error;
    }
    socket.on('close', sendAtDeath(socket, { id: 0, guid: cdp.#session, method: 'detach', params: {}, metadata: {} }));
    return cdp;
  }

  async send(method: string, params?: object): Promise<unknown> {
    return ((await this.#call(this.#session, 'send', { method, params })) as { result: unknown }).result;
  }

  async detach(): Promise<void> {
    await this.#call(this.#session, 'detach', {}).catch(() => undefined);
    this.#socket.destroy();
  }

  #call(guid: string, method: string, params: object, signal?: AbortSignal): Promise<unknown> {
    if (this.#socket.destroyed) return Promise.reject(failed('the browser has closed.'));
    // `internal` keeps the call out of traces, and the inspector from stopping at it.
    const call = { guid, method, params, metadata: { internal: true } };
    return this.#pending.add((id) => this.#socket.write(`${JSON.stringify({ id, ...call })}\0`), signal);
  }

  #read(text: string): void {
    const [first = '', ...others] = text.split('\0');
    this.#unread += first;
    for (const next of others) {
      const { id, result, error, guid, method, params = {} } = JSON.parse(this.#unread) as Message;
      this.#unread = next;
      if (id !== undefined) this.#pending.settle(id, error && failed(error.error?.message), result);
      else if (method === '__create__' && params.type === 'Browser') this.#browser = params.guid ?? '';
      else if (method === 'event' && guid === this.#session) this.emit(params.method ?? '', params.params);
    }
  }
}
