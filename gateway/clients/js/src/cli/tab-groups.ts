// Which tabs of a shared browser belong to which CDP client. This prevents accidents, and is no security boundary.

import { on, once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { CDPSession } from 'playwright-core';
import { WebSocket } from 'ws';
import { Queue } from '../sharing/queue.js';
import { ignore } from '../tabs.js';

const LOOKUP_TIMEOUT_MS = 10_000;
const CLOSE_WAIT_MS = 5_000;
const POLL_MS = 20;

/** The fields of CDP's `TargetInfo` that decide on a target's group. */
export interface TargetInfo {
  targetId: string;
  type: string;
  url?: string;
  title?: string;
  openerId?: string;
  browserContextId?: string;
}

/** The parameters of CDP messages that concern targets and files. */
export interface Params {
  targetId?: string;
  sessionId?: string;
  targetInfo?: TargetInfo;
  browserContextId?: string;
  message?: string;
  files?: string[];
  data?: { files?: string[] };
  behavior?: string;
  downloadPath?: string;
  guid?: string;
  frameId?: string;
  suggestedFilename?: string;
  state?: string;
  filePath?: string;
  entry?: { url?: string; level: string; text: string };
}

/** A CDP message, with the fields that this package reads. */
export interface Message {
  id?: number;
  sessionId?: string;
  method?: string;
  params?: Params;
  result?: { targetId?: string; sessionId?: string; targetInfos?: TargetInfo[] };
  error?: { message: string };
}

/** The ids of one client's targets. */
export type TabGroup = Set<string>;

/** The ids of the default context's tabs, also of those that Playwright does not list yet. */
export async function tabsOf(session: CDPSession): Promise<string[]> {
  const { browserContextIds } = await session.send('Target.getBrowserContexts');
  return (await session.send('Target.getTargets')).targetInfos
    .filter(({ type, browserContextId = '' }) => type === 'page' && !browserContextIds.includes(browserContextId))
    .map(({ targetId }) => targetId);
}

/** Opens an empty tab, and returns its id. A new window leaves the other clients' tabs in front. */
export async function openWindow(session: CDPSession): Promise<string> {
  return (await session.send('Target.createTarget', { url: 'about:blank', newWindow: true })).targetId;
}

/** The page in a target of the type `tab`, which only attaching reveals. It is missing if the tab has closed. */
async function pageIn(address: URL, targetId: string): Promise<TargetInfo | undefined> {
  const [socket, signal] = [new WebSocket(address).on('error', ignore), AbortSignal.timeout(LOOKUP_TIMEOUT_MS)];
  try {
    await once(socket, 'open', { signal });
    socket.send(JSON.stringify({ id: 1, method: 'Target.attachToTarget', params: { targetId, flatten: true } }));
    for await (const [data] of on(socket, 'message', { signal })) {
      const { id, method, params, result } = JSON.parse(String(data)) as Message;
      if (params?.targetInfo?.type === 'page') return params.targetInfo;
      if (result?.sessionId) {
        const params = { autoAttach: true, waitForDebuggerOnStart: false, flatten: true };
        socket.send(JSON.stringify({ id: 2, sessionId: result.sessionId, method: 'Target.setAutoAttach', params }));
      } else if (id !== undefined || method === 'Target.detachedFromTarget') break;
    }
    return undefined;
  } finally {
    socket.terminate();
  }
}

/** The groups of one browser. */
export class TabGroups {
  readonly #groups = new Set<TabGroup>();
  /** The tabs of clients that have disconnected. Some tools reconnect for each command, and expect to find them. */
  readonly #left = new Set<string>();
  readonly #joins = new Queue();

  /** The session must be discovering pages. A lone group takes only those unowned tabs that `isForClients` accepts. */
  constructor(
    private readonly address: URL,
    private readonly session: CDPSession,
    private readonly isForClients: (page: TargetInfo) => boolean = () => true,
  ) {
    // A popup has an owner even if no client is connected, or listens for targets.
    session.on('Target.targetCreated', ({ targetInfo: { targetId, openerId = '' } }) => {
      for (const group of [...this.#groups, this.#left]) if (group.has(openerId)) group.add(targetId);
    });
    session.on('Target.targetDestroyed', ({ targetId }) => {
      for (const group of [...this.#groups, this.#left]) group.delete(targetId);
    });
  }

  /** Makes a group of the tabs that no client has, or else of a new one. It lasts until `closed` resolves. */
  join(closed: Promise<unknown>): Promise<TabGroup> {
    return this.#joins.run(async () => {
      const tabs = await tabsOf(this.session);
      const group = new Set(tabs.filter((id) => this.#groups.size === 0 || this.#left.has(id)));
      for (const id of group) this.#left.delete(id);
      this.#groups.add(group);
      void closed.then(() => this.#joins.run(() => this.#leave(group)));
      if (group.size === 0) group.add(await openWindow(this.session));
      return group;
    });
  }

  /** Makes an empty group that lasts until `close`. */
  create(): TabGroup {
    const group = new Set<string>();
    this.#groups.add(group);
    return group;
  }

  /** Ends a group, and closes those of its tabs that no other group has. */
  async close(group: TabGroup): Promise<void> {
    this.#leave(group);
    const open = () => [...group].filter((targetId) => this.#left.has(targetId));
    await Promise.all(open().map((targetId) =>
      this.session.send('Target.closeTarget', { targetId }).catch(() => this.#left.delete(targetId))));
    // Chromium responds while the page still runs.
    const end = performance.now() + CLOSE_WAIT_MS;
    while (open().length > 0 && performance.now() < end) await sleep(POLL_MS);
  }

  /** Whether a target is the group's. It takes its tabs' popups, and while it is alone any new tab. */
  async claims(group: TabGroup, target: TargetInfo): Promise<boolean> {
    const page = target.type === 'tab' ? await pageIn(this.address, target.targetId) : target;
    if (!page) return false;
    const isUncontested = this.#groups.size === 1 && !this.#left.has(page.targetId) && this.isForClients(page);
    if (isUncontested || group.has(page.openerId ?? '')) group.add(page.targetId);
    return group.has(page.targetId);
  }

  #leave(group: TabGroup): void {
    this.#groups.delete(group);
    for (const id of group) if (![...this.#groups].some((other) => other.has(id))) this.#left.add(id);
  }
}
