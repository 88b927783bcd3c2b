// Tells a CDP client that works from one that was forgotten.

import type { WebSocket } from 'ws';
import type { Message } from '../../cli/tab-groups.js';
import { members } from '../../errors.js';
import type { IdleTimer } from './clients.js';

/** Longer commands carry data, and count as activity without being parsed. */
const MAX_PARSED_BYTES = 2 ** 20;
/** A client with more unanswered commands is busy with the earlier ones. */
const MAX_RUNNING = 1_024;
/** What libraries send by themselves: for each frame or worker that a page makes, for its requests, or as a ping. */
const HOUSEKEEPING = [
  /\.(enable|disable|(set|add|release|detach)\w+|runIfWaitingForDebugger|createIsolatedWorld|getFrameTree)$/,
  /^Fetch\./,
  /\.(getVersion|screencastFrameAck)$/,
];
const RESPONSE = /^\{"id":(-?\d+),/;
const DETACHED = '{"method":"Target.detachedFromTarget"';
/** Chromium ends each message of a session with its id. */
const SESSION = /,"sessionId":"(\w+)"\}$/;
const EDGE_BYTES = 64;

/** Stops the timer while a command of the client runs. */
export function watchCommands(client: WebSocket, browser: WebSocket, timer: IdleTimer): void {
  const running = new Map<string, () => void>();
  const finish = (key: string) => {
    running.get(key)?.();
    running.delete(key);
  };

  client.on('message', (data: Buffer) => {
    if (data.length > MAX_PARSED_BYTES) return timer.restart();
    const { id, sessionId = '', method = '' } = members(String(data)) as Message;
    const key = `${sessionId} ${id}`;
    if (HOUSEKEEPING.some((pattern) => pattern.test(method))) return;
    if (running.has(key) || running.size >= MAX_RUNNING) return;
    void timer.during(new Promise<void>((resolve) => running.set(key, resolve)));
  });

  browser.on('message', (data: Buffer) => {
    if (running.size === 0) return;
    const head = data.toString('latin1', 0, EDGE_BYTES);
    const [, id] = RESPONSE.exec(head) ?? [];
    if (id !== undefined) {
      const [, sessionId = ''] = SESSION.exec(data.toString('latin1', Math.max(0, data.length - EDGE_BYTES))) ?? [];
      finish(`${sessionId} ${id}`);
    } else if (head.startsWith(DETACHED)) {
      // Chromium never responds to the commands of a session that has detached.
      const { params } = members(String(data)) as Message;
      for (const key of running.keys()) if (key.startsWith(`${params?.sessionId} `)) finish(key);
    }
  });

  client.once('close', () => [...running.keys()].forEach(finish));
}
