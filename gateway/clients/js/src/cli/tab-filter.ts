// Hides the tabs of other clients from one CDP connection. A client that saw them would dismiss their dialogs, and a
// stalled one would keep their new tabs waiting for its debugger.

import type { WebSocket } from 'ws';
import { members } from '../errors.js';
import { Queue } from '../sharing/queue.js';
import { bounded, ignore } from '../tabs.js';
import type { Message, TabGroup, TabGroups, TargetInfo } from './tab-groups.js';

/** The id of the filter's own commands: the largest that Chromium takes. */
const OWN_ID = 2 ** 31 - 1;
/** The browser is never paused for a client, so a client with this much unread is disconnected. */
const MAX_UNREAD_BYTES = 256 * 2 ** 20;
/** Chromium never responds to a command whose session has detached. */
const CREATION_TIMEOUT_MS = 30_000;
/** Chromium begins each message with its id or method. Other messages, such as screenshots, are not parsed. */
const ABOUT_TARGETS = /^\{("method":"Target\.|"id":-?\d+,"(error"|result":\{"target(Id|Infos)"))/;

/** Passes the browser's messages to one client, in order. */
export class TabFilter {
  readonly #queue = new Queue();
  /** Whether the client sees a tab, by its target's id. A client cannot cope with a change. */
  readonly #visible = new Map<string, boolean>();
  /** The sessions that list all targets. Those of a tab list only its own parts. */
  readonly #browserSessions = new Set<string | undefined>([undefined]);
  readonly #hiddenSessions = new Set<string | undefined>();
  /** The target of each of the client's sessions with a page. */
  readonly #pageSessions = new Map<string | undefined, string>();
  /** The client's unanswered `Target.createTarget` commands. Events about a new tab precede its id. */
  readonly #creations = new Map<string, () => void>();
  #created: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly browser: WebSocket,
    client: WebSocket,
    private readonly groups: TabGroups,
    private readonly group: TabGroup,
  ) {
    browser.on('message', (data: Buffer) => {
      const head = data.toString('latin1', 0, 64);
      if (head.startsWith(`{"id":${OWN_ID},`)) return;
      const message = ABOUT_TARGETS.test(head) ? (members(String(data)) as Message) : undefined;
      if (message) this.#noteCreation(message);
      const created = this.#created;
      this.#queue.run(async () => {
        const shown = message ? await created.then(() => this.#shown(message)) : data;
        if (client.bufferedAmount > MAX_UNREAD_BYTES) client.terminate();
        if (shown) client.send(Buffer.isBuffer(shown) ? shown : JSON.stringify(shown), { binary: false }, ignore);
      }).catch(() => client.terminate());
    });
    browser.on('close', () => void this.#queue.run(() => client.close()));
  }

  /** Notes a command of the client before it is sent. */
  note({ id, sessionId, method, params }: Message): void {
    if (method === 'Target.createTarget') {
      const responded = new Promise<void>((resolve) => this.#creations.set(`${sessionId} ${id}`, resolve));
      this.#created = this.#created.then(() => bounded(responded, CREATION_TIMEOUT_MS)).catch(ignore);
    } else if (method === 'Target.attachToTarget' && params?.targetId) {
      // A client that names a tab means it.
      this.group.add(params.targetId);
      this.#visible.set(params.targetId, true);
    }
  }

  /** The client's sessions with a frame's tab. For an inner frame, whose tab is unknown, those with all its tabs. */
  sessionsOf(frameId: string): (string | undefined)[] {
    const isTab = this.group.has(frameId);
    return [...this.#pageSessions].filter(([, target]) => !isTab || target === frameId).map(([session]) => session);
  }

  #noteCreation({ id, sessionId, result }: Message): void {
    const key = `${sessionId} ${id}`;
    this.#creations.get(key)?.();
    if (this.#creations.delete(key) && result?.targetId) this.group.add(result.targetId);
  }

  async #sees(target: TargetInfo): Promise<boolean> {
    if (target.type !== 'page' && target.type !== 'tab') return true;
    const isVisible = this.#visible.get(target.targetId) ?? (await this.groups.claims(this.group, target));
    this.#visible.set(target.targetId, isVisible);
    return isVisible;
  }

  /** The message as the client gets it, if it does. */
  async #shown(message: Message): Promise<Message | undefined> {
    const { sessionId, method, params: { targetInfo, targetId = '', sessionId: child } = {}, result } = message;
    if (result?.targetInfos) {
      const seen = await Promise.all(result.targetInfos.map((target) => this.#sees(target)));
      result.targetInfos = result.targetInfos.filter((_, index) => seen[index]);
    }
    const isAttached = method === 'Target.attachedToTarget';
    if (isAttached && targetInfo?.type === 'page') this.#pageSessions.set(child, targetInfo.targetId);
    if (method === 'Target.detachedFromTarget') this.#pageSessions.delete(child);
    if (!method || !this.#browserSessions.has(sessionId)) return message;
    if (method === 'Target.detachedFromTarget') {
      if (child) this.#browserSessions.delete(child);
      return this.#hiddenSessions.delete(child) ? undefined : message;
    }
    const isVisible = targetInfo ? await this.#sees(targetInfo) : this.#visible.get(targetId) !== false;
    if (method === 'Target.targetDestroyed') this.#visible.delete(targetId);
    if (isAttached && targetInfo?.type === 'browser') this.#browserSessions.add(child);
    if (isAttached && !isVisible) {
      this.#pageSessions.delete(child);
      this.#hiddenSessions.add(child);
      this.#send({ sessionId: child, method: 'Runtime.runIfWaitingForDebugger' });
      this.#send({ sessionId, method: 'Target.detachFromTarget', params: { sessionId: child } });
    }
    return isVisible ? message : undefined;
  }

  #send(command: Message): void {
    this.browser.send(JSON.stringify({ id: OWN_ID, ...command }), ignore);
  }
}
