// Shares the one connection to a person's browser between Playwright and this program. Playwright sees only the tabs
// that it opens and those that are asked for: it would run scripts in the others, and wait for each frozen one.

import { EventEmitter } from 'node:events';
import type { WebSocket } from 'ws';
import { members } from '../../errors.js';
import { Queue } from '../../sharing/queue.js';
import { bounded, ignore } from '../../tabs.js';
import type { Message, TargetInfo } from '../tab-groups.js';

/** Playwright counts its commands from 1. */
const FIRST_OWN_ID = 2 ** 30;

/** A CDP connection. It emits the events of the program's own sessions by their method, with the session's id. */
export class Connection extends EventEmitter {
  /** Whether Playwright sees a tab of the person. */
  shows: (tab: TargetInfo) => boolean = () => false;
  /** Runs for each tab of a private window, before the tab loads anything. */
  prepare: (tab: TargetInfo) => Promise<void> = () => Promise.resolve();

  #nextId = FIRST_OWN_ID;
  readonly #calls = new Map<number, (response: Message) => void>();
  readonly #ownSessions = new Set<string | undefined>();
  #browserSession?: Promise<string>;
  #playwright?: WebSocket;
  readonly #toPlaywright = new Queue();
  /** The contexts that Playwright has created. */
  readonly #privateContexts = new Set<string | undefined>();
  /** Playwright's unanswered commands that open a tab beside the person's. A new tab's event precedes its id. */
  readonly #openings = new Set<number | undefined>();

  constructor(private readonly browser: WebSocket) {
    super();
    browser.on('message', (data: Buffer) => this.#receive(String(data)));
    browser.on('close', () => {
      for (const respond of this.#calls.values()) respond({ error: { message: 'the browser has disconnected' } });
      void this.#toPlaywright.run(() => this.#playwright?.close());
    });
  }

  /** Relays between the browser and Playwright's socket. */
  serve(playwright: WebSocket): void {
    this.#playwright = playwright.on('error', ignore).on('message', (data: Buffer) => {
      const { id, method, params } = members(String(data)) as Message;
      if (method === 'Target.createTarget') {
        if (params?.browserContextId) this.#privateContexts.add(params.browserContextId);
        else this.#openings.add(id);
      }
      this.browser.send(data, { binary: false }, ignore);
    });
  }

  /** Sends a command of the program, and returns its result. */
  call<T>(method: string, params: object = {}, sessionId?: string): Promise<T> {
    const id = this.#nextId++;
    const result = new Promise<T>((resolve, reject) => {
      this.#calls.set(id, ({ result, error }) => (error ? reject(new Error(error.message)) : resolve(result as T)));
      this.browser.send(JSON.stringify({ id, method, params, sessionId }), (failure) => failure && reject(failure));
    });
    return bounded(result).finally(() => this.#calls.delete(id));
  }

  /** Attaches a session of the program to a tab, and returns the session's id. */
  async attach(targetId: string): Promise<string> {
    const open = async (method: string, params?: object, parent?: string) => {
      const { sessionId } = await this.call<{ sessionId: string }>(method, params, parent);
      this.#ownSessions.add(sessionId);
      return sessionId;
    };
    // Playwright would take a session that is attached at the top level for its own.
    this.#browserSession ??= open('Target.attachToBrowserTarget');
    return open('Target.attachToTarget', { targetId, flatten: true }, await this.#browserSession);
  }

  #receive(text: string): void {
    const message = members(text) as Message;
    const { id = 0, method = '', sessionId, params = {} } = message;
    if (id >= FIRST_OWN_ID) return this.#calls.get(id)?.(message);
    if (this.#ownSessions.has(sessionId)) return void this.emit(method, params, sessionId);
    this.#openings.delete(id);
    const target = method === 'Target.attachedToTarget' && !sessionId ? params.targetInfo : undefined;
    if (target && !this.#isVisible(target)) return this.#release(params.sessionId);
    void this.#toPlaywright.run(async () => {
      const isPrivateTab = target?.type === 'page' && this.#privateContexts.has(target.browserContextId);
      if (isPrivateTab) await this.prepare(target).catch(ignore);
      this.#playwright?.send(text, ignore);
    });
  }

  #isVisible(target: TargetInfo): boolean {
    if (target.type === 'browser' || this.#privateContexts.has(target.browserContextId)) return true;
    const isOpening = this.#openings.size > 0 && (!target.url || target.url === 'about:blank');
    return target.type === 'page' && (isOpening || this.shows(target));
  }

  /** Playwright must be told of popups before they load, and Chromium offers that only for all targets together. */
  #release(sessionId?: string): void {
    this.call('Runtime.runIfWaitingForDebugger', {}, sessionId).catch(ignore);
    this.call('Target.detachFromTarget', { sessionId }).catch(ignore);
  }
}
