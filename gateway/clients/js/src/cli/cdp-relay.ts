// Joins one CDP client to a shared browser, which the client cannot end.

import type { WebSocket } from 'ws';
import { members } from '../errors.js';
import { Queue } from '../sharing/queue.js';
import { bounded, ignore } from '../tabs.js';
import { READING_COMMANDS } from './cdp-files.js';
import type { TabFilter } from './tab-filter.js';
import type { Message } from './tab-groups.js';

/** The size of a message is that of Playwright's own limit. */
export const SOCKET_OPTIONS = { maxPayload: 256 * 2 ** 20, perMessageDeflate: false };
/** Of the commands that matter here, only `LONG_COMMANDS` can be longer. */
const MAX_INSPECTED_BYTES = 1_024;
const LONG_COMMANDS = ['Target.createTarget', 'setDownloadBehavior', ...READING_COMMANDS];
/** JSON can spell any letter of a method like this. */
const ESCAPE = '\\u00';
const SERVER_ERROR = -32_000;
const GOING_AWAY = 1001;
/** How long a tab stays open for a refresh that is under way. */
const SETTLE_WAIT_MS = 5_000;
/** If more tabs wait to close, the client's other commands wait too. */
const MAX_CLOSING = 64;
/** Above either, a relay stops reading. It must not stop sooner, because a socket that is not read answers no ping. */
const MAX_WAITING = { messages: 256, bytes: 4 * 2 ** 20 };

type Data = Buffer | string;
/** Returns the message that is passed on, or nothing to drop it. */
type Change = (message: Buffer) => Promise<Data | undefined> | Data | undefined;

/** What happens to a client's commands. */
export interface Relayed {
  /** Passes the browser's messages. Without it, the client gets all of them. */
  filter?: TabFilter;
  /** Waits for the requests that may rotate a credential. */
  settle: () => Promise<void>;
  beforeTabCloses?: (targetId?: string) => Promise<void>;
  /** Carries out or rejects a command in the place of the browser, or returns nothing to pass it on. */
  replace?: (command: Message) => Promise<unknown> | undefined;
  /** Runs in the place of `Browser.close`. */
  onClose: () => Promise<unknown>;
}

const send = (to: WebSocket, message: Data) => new Promise((sent) => to.send(message, { binary: false }, sent));

/** The response to a command that the relay's owner has carried out. */
export function responseTo({ id, sessionId }: Message, outcome: unknown): string {
  if (!(outcome instanceof Error)) return JSON.stringify({ id, result: outcome ?? {}, sessionId });
  return JSON.stringify({ id, error: { code: SERVER_ERROR, message: outcome.message }, sessionId });
}

/**
 * Passes messages on in order, each as `change` returns it. It reads no more while many wait. A disconnection is
 * passed on with its reason, and also waits for `delayed`.
 */
export function relay(from: WebSocket, to: WebSocket, change?: Change, delayed?: Queue): void {
  const queue = new Queue();
  const waiting = { messages: 0, bytes: 0 };
  const pass = async (message: Buffer) => {
    const changed = change ? await change(message) : message;
    if (changed) await send(to, changed);
    waiting.bytes -= message.length;
    if (--waiting.messages === 0) from.resume();
  };
  const close = async (reason: Buffer) => {
    await delayed?.run(ignore);
    if (reason.length > 0) to.close(GOING_AWAY, reason);
    else to.close();
  };
  from.on('message', (message: Buffer) => {
    waiting.messages++;
    waiting.bytes += message.length;
    if (waiting.messages > MAX_WAITING.messages || waiting.bytes > MAX_WAITING.bytes) from.pause();
    queue.run(() => pass(message)).catch(() => from.terminate());
  });
  from.on('error', ignore).on('close', (_, reason) => void queue.run(() => close(reason)));
}

function isInspected(message: Buffer): boolean {
  return message.length <= MAX_INSPECTED_BYTES || [...LONG_COMMANDS, ESCAPE].some((text) => message.includes(text));
}

/** Relays until one side closes. */
export function relayCdp(client: WebSocket, browser: WebSocket, relayed: Relayed): void {
  const { filter, settle, beforeTabCloses, replace, onClose } = relayed;
  const closes = new Queue();
  let closing = 0;

  async function closeTab(message: Buffer, targetId?: string): Promise<void> {
    await bounded(settle(), SETTLE_WAIT_MS).catch(ignore);
    await beforeTabCloses?.(targetId);
    await send(browser, message);
    closing--;
  }

  async function closeBrowser(command: Message): Promise<void> {
    // The save may open a tab, which would wait for this client.
    await closes.run(() => browser.removeAllListeners('close').terminate());
    await onClose();
    client.send(responseTo(command, {}));
    client.close();
  }

  async function inspect(message: Buffer): Promise<Buffer | undefined> {
    if (!isInspected(message)) return message;
    const command = members(String(message)) as Message;
    const { method, params } = command;
    filter?.note(command);
    if (method === 'Target.closeTarget' || method === 'Page.close') {
      const closed = closes.run(() => closeTab(message, params?.targetId)).catch(() => client.terminate());
      if (++closing > MAX_CLOSING) await closed;
    } else if (method === 'Browser.close') {
      await closeBrowser(command);
    } else {
      const replacement = replace?.(command);
      if (!replacement) return message;
      // As a message of the browser, it also reaches the listeners that wait for a command's end.
      browser.emit('message', Buffer.from(responseTo(command, await replacement.catch((error: Error) => error))));
    }
    return undefined;
  }

  if (!filter) relay(browser, client);
  relay(client, browser, inspect, closes);
}
