// The worker's connection to a node: a WebSocket, on which the worker is an HTTP/2 server. Each stream that the node
// opens is one HTTP/1.1 connection.

import { randomBytes } from 'node:crypto';
import type { Server } from 'node:http';
import { type Http2Stream, type ServerHttp2Stream, createServer } from 'node:http2';
import { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocket } from 'ws';
import { say } from '../cli/terminal.js';
import { PSPError } from '../errors.js';
import { unreachable } from '../network.js';
import { openTunnel, proxyFor } from '../proxies.js';
import { ignore } from '../tabs.js';
import type { Cluster } from './cluster.js';
import { readJson } from './http.js';

const MAX_MESSAGE_BYTES = 2 ** 20;
const DIAL_TIMEOUT_MS = 3_000;
/** A node asks for the status every 2 s. */
const SILENCE_MS = 6_000;
/** The shortest time for dialing all nodes once. */
const ROUND_MS = 1_000;
const WINDOW_BYTES = { stream: 2 ** 20, connection: 2 ** 30 };
const MAX_STREAMS = 8_192;
const MAX_SESSION_MEGABYTES = 1_024;
/** The responses that mean a mistake in the configuration. */
const MISTAKES = [400, 401, 403, 404, 501];

/** Unlike the stream of `ws`, it joins the pieces of an HTTP/2 frame into one message, and splits large writes. */
function streamOf(socket: WebSocket): Duplex {
  const stream = new Duplex({
    read: () => socket.resume(),
    writev(chunks, done) {
      let rest = Buffer.concat(chunks.map(({ chunk }) => chunk as Buffer));
      for (; rest.length > MAX_MESSAGE_BYTES; rest = rest.subarray(MAX_MESSAGE_BYTES)) {
        socket.send(rest.subarray(0, MAX_MESSAGE_BYTES));
      }
      socket.send(rest, () => done());
    },
  });
  socket.on('message', (data) => stream.push(data) || socket.pause()).on('close', () => stream.destroy());
  return stream.on('error', ignore).on('close', () => socket.terminate());
}

/**
 * A stream for an HTTP/1.1 server. Each write becomes one buffer: given the batches of strings and empty chunks that
 * `node:http` writes, an HTTP/2 stream of Node.js 20 can send corrupted bytes.
 */
function connectionOf(stream: Http2Stream): Duplex {
  const connection = new Duplex({
    read: () => stream.resume(),
    writev(chunks, done) {
      const data = Buffer.concat(chunks.map(({ chunk }) => chunk as Buffer));
      if (data.length > 0) stream.write(data, done);
      else done();
    },
    final: (done) => stream.end(() => done()),
  });
  stream.on('data', (data) => connection.push(data) || stream.pause()).on('end', () => connection.push(null));
  stream.on('close', () => connection.destroy()).on('aborted', () => connection.destroy());
  return connection.on('error', ignore).on('close', () => stream.destroy());
}

/** Keeps one tunnel open, and hands its connections to a server. */
export class Tunnel {
  /** Whether a node has accepted the tunnel, and sends requests on it. */
  isOpen = false;
  /** Called each time the tunnel opens. */
  onOpen: () => void = ignore;
  /** Called when a node has refused the key. */
  onRefusal: () => void = ignore;
  readonly #identity = randomBytes(16).toString('hex');
  #hasOpened = false;

  constructor(private readonly cluster: Cluster, private readonly server: Server, private readonly region?: string) {}

  /** Runs for the life of the process. Throws if every node refuses the worker before any has accepted it. */
  async run(): Promise<never> {
    const problems = new Map<string, string>();
    for (;;) {
      const pause = sleep(ROUND_MS);
      let mistakes = 0;
      for (const node of this.cluster.nodes) {
        try {
          await this.#serve(node, await this.#dial(node));
          problems.clear();
          say(`warning: The tunnel to ${new URL(node).origin} has closed. Reconnecting.`);
        } catch (cause) {
          const error = cause instanceof PSPError ? cause : unreachable(node, { cause }, DIAL_TIMEOUT_MS);
          if (MISTAKES.includes(error.status ?? 0)) mistakes++;
          if (!this.#hasOpened && mistakes === this.cluster.nodes.length) throw error;
          if (error.status === 401) this.onRefusal();
          if (problems.get(node) !== error.message) say(`warning: ${error.message}`);
          problems.set(node, error.message);
        }
        this.cluster.avoid(node);
      }
      await pause;
    }
  }

  async #dial(node: string): Promise<WebSocket> {
    const url = new URL(`${node}/api/v2/workers/tunnel`);
    if (this.region) url.searchParams.set('region', this.region);
    const [proxy, { origin }] = [proxyFor(url), url];
    const socket = new WebSocket(url, {
      headers: { ...this.cluster.headers, 'PSP-Worker': this.#identity },
      handshakeTimeout: DIAL_TIMEOUT_MS,
      maxPayload: MAX_MESSAGE_BYTES,
      perMessageDeflate: false,
      ...(proxy && { socket: await openTunnel(proxy, `${url.hostname}:${url.port || 443}`) }),
    });
    return new Promise((resolve, reject) => {
      socket.on('error', reject).once('open', () => {
        // The node's first message may already be here.
        socket.pause();
        resolve(socket);
      });
      socket.once('unexpected-response', (_, response) => void readJson(response).catch(ignore).then((body) => {
        const [status, why] = [response.statusCode, typeof body?.error === 'string' ? body.error : 'no reason given'];
        const hint = status === 404 ? '. Use the port for clients, of a node that has version 0.11 or later.' : '';
        const text = `${origin} refused this worker (${status}): ${why}${hint}`;
        reject(new PSPError(text, { code: 'worker_refused', status }));
        socket.terminate();
      }));
    });
  }

  async #serve(node: string, socket: WebSocket): Promise<void> {
    const silence = setTimeout(() => {
      this.cluster.avoid(node);
      this.cluster.abandon(node);
      socket.terminate();
    }, SILENCE_MS);
    const settings = { initialWindowSize: WINDOW_BYTES.stream, maxConcurrentStreams: MAX_STREAMS };
    const http2 = createServer({ settings, maxSessionMemory: MAX_SESSION_MEGABYTES });
    http2.on('session', (session) => session.setLocalWindowSize(WINDOW_BYTES.connection));
    http2.on('stream', (stream: ServerHttp2Stream) => {
      silence.refresh();
      if (stream.on('error', ignore).closed) return;
      stream.respond({ ':status': 200 });
      this.server.emit('connection', connectionOf(stream));
      if (this.isOpen) return;
      this.isOpen = this.#hasOpened = true;
      this.cluster.node = node;
      this.onOpen();
    });
    http2.emit('connection', streamOf(socket));
    await new Promise((closed) => socket.once('close', closed));
    clearTimeout(silence);
    this.isOpen = false;
  }
}
