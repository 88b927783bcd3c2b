// Joins one local CDP client to a hosted browser, and translates the paths in its messages.

import { on } from 'node:events';
import { stat } from 'node:fs/promises';
import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import type { WebSocket, WebSocketServer } from 'ws';
import { members } from '../../errors.js';
import { checkFitsTogether, isDownloadId } from '../../hosted-files.js';
import { ignore } from '../../tabs.js';
import { DOWNLOAD_NOTICE, filesOf, withFiles } from '../cdp-files.js';
import { relay, responseTo } from '../cdp-relay.js';
import type { Message } from '../tab-groups.js';
import { say } from '../terminal.js';
import { dial } from './connection.js';
import type { Link } from './remote-tabs.js';

const ATTACH_TIMEOUT_MS = 30_000;
/** If the browser has ended, a client's own connection brings the reason within this time. */
const OWN_CLOSE_MS = 1_000;

/** A request for a WebSocket that is not accepted yet. */
export interface Handshake {
  sockets: WebSocketServer;
  request: IncomingMessage;
  socket: Duplex;
  head: Buffer;
}

/** Returns the id of a new session with a tab. */
async function attach(browser: WebSocket, targetId: string): Promise<string> {
  browser.send(JSON.stringify({ id: 1, method: 'Target.attachToTarget', params: { targetId, flatten: true } }));
  for await (const [data] of on(browser, 'message', { signal: AbortSignal.timeout(ATTACH_TIMEOUT_MS) })) {
    const { result, error } = members(String(data)) as Message;
    if (result?.sessionId) return result.sessionId;
    if (error) break;
  }
  throw new Error(`No such target id: ${targetId}`);
}

/** Changes the messages of one client. With `tabSession`, the client has connected to one tab. */
class Translator {
  /** Each step of a drag names the same files. */
  #dragged = { version: '', paths: [] as string[] };

  constructor(
    private readonly link: Link,
    private readonly client: WebSocket,
    private readonly tabSession?: string,
  ) {}

  /** A command as the browser gets it. Later commands wait for its uploads. */
  async toBrowser(data: Buffer): Promise<Buffer | string | undefined> {
    const command = members(String(data)) as Message;
    this.link.downloads.note(command, this.client);
    const files = filesOf(command);
    if (files.length === 0 && !this.tabSession) return data;
    try {
      const isDrag = command.method === 'Input.dispatchDragEvent';
      const paths = await (isDrag ? this.#uploadDragged(files) : this.#upload(files));
      return JSON.stringify({ sessionId: this.tabSession, ...withFiles(command, paths) });
    } catch (error) {
      // Playwright retries until its timeout, and does not show this error.
      say(`warning: ${(error as Error).message}`);
      this.client.send(responseTo(command, error), ignore);
      return undefined;
    }
  }

  /** A message of the browser as the client gets it. No path in it is the browser's choice. */
  toClient(data: Buffer): Buffer | string | undefined {
    const message = members(String(data)) as Message;
    const { id, method, params } = message;
    // Another parser could find a path in what this one cannot read.
    if (id === undefined && method === undefined) return undefined;
    // Playwright makes a path of a download's id.
    if (params?.guid !== undefined && !isDownloadId(params.guid)) return undefined;
    if (this.tabSession) {
      if (method === 'Target.detachedFromTarget' && params?.sessionId === this.tabSession) this.client.close();
      if (!message.sessionId) return undefined;
      if (message.sessionId === this.tabSession) delete message.sessionId;
    }
    if (method?.endsWith('.downloadProgress') || params?.entry?.url?.startsWith(DOWNLOAD_NOTICE)) {
      const told = this.link.downloads.localVersionOf(message);
      void told.then((event) => this.client.send(JSON.stringify(event), ignore));
      return undefined;
    }
    // Clients send the data of an intercepted drag back, and its paths would then be read here.
    const isDrag = method === 'Input.dragIntercepted';
    if (isDrag) delete params?.data?.files;
    return isDrag || this.tabSession ? JSON.stringify(message) : data;
  }

  async #upload(files: string[]): Promise<string[]> {
    await checkFitsTogether(files);
    const paths = [];
    for (const file of files) paths.push(await this.link.hosted.upload(file));
    return paths;
  }

  async #uploadDragged(files: string[]): Promise<string[]> {
    const states = await Promise.all(files.map((file) => stat(file).catch(ignore)));
    const version = JSON.stringify([files, states.map((state) => state?.ctimeMs)]);
    if (version !== this.#dragged.version) this.#dragged = { version, paths: await this.#upload(files) };
    return this.#dragged.paths;
  }
}

/** Serves a client until it disconnects. With `targetId`, the client gets that tab in place of the browser. */
export async function joinClient(link: Link, handshake: Handshake, targetId?: string): Promise<void> {
  const { sockets, request, socket, head } = handshake;
  const closed = new Promise((resolve) => (socket.destroyed ? resolve(true) : socket.once('close', resolve)));
  const browser = await dial(link.hosted.cdpUrl);
  let client: WebSocket | undefined;
  try {
    const tabSession = targetId && (await attach(browser, targetId));
    sockets.handleUpgrade(request, socket, head, (accepted) => (client = accepted));
    if (!client) return;
    const translator = new Translator(link, client, tabSession);
    relay(client, browser, (data) => translator.toBrowser(data));
    relay(browser, client, (data) => translator.toClient(data));
    // Without the control connection, no download would reach this client.
    const lost = link.control.lost.then(() => sleep(OWN_CLOSE_MS));
    await Promise.race([closed, lost.then(() => client?.terminate())]);
    link.downloads.forget(client);
  } finally {
    if (!client) browser.terminate();
  }
}
