// The program inside a sandbox. It carries out the worker's orders, and its exit ends every process of the sandbox.

import { writeFile } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import { hasCode } from '../../errors.js';
import { ignore } from '../../tabs.js';
import { HttpError, jsonServer } from '../http.js';
import type { Order } from '../messages.js';
import { Agents } from './agents.js';
import { Check } from './check.js';
import { IdleTimer, dismiss } from './clients.js';
import { proveIsolation } from './isolation.js';
import { Launcher } from './launcher.js';
import { Login } from './login.js';
import { allowedHosts, bridge, dial, notify } from './outside.js';
import type { Service } from './service.js';

const IDLE_MS = 60_000;
/** Enough for a client to get from `connect` to its WebSocket. */
const DRAINING_IDLE_MS = 1_000;
const MAX_FAILURE_CHARACTERS = 600;

function fail(error: Error): void {
  // The end came before the browser was ready, so there was nothing to save.
  if (hasCode(error, 'cancelled')) process.exit(0);
  const text = error.message.slice(0, MAX_FAILURE_CHARACTERS);
  notify({ type: 'failed', text });
  void dismiss(text).then(() => process.exit(1));
}

/** Begins the work for a lease, and returns what takes the further orders. */
function begin({ purpose, options }: Extract<Order, { type: 'begin' }>, launcher: Launcher): (order: Order) => void {
  const end = new AbortController();
  let [isIdle, isDraining, isEnding] = [false, false, false];
  const endIfUnused = () => {
    if (!isIdle || service.isAwaited(isDraining)) return;
    isEnding = true;
    notify({ type: 'idle' });
  };
  const service: Service = new { agents: Agents, check: Check, login: Login }[purpose](launcher, endIfUnused, options);
  const idle = new IdleTimer(IDLE_MS, () => {
    isIdle = true;
    endIfUnused();
  });
  const server = jsonServer(async (call) => {
    if (isEnding) throw new HttpError(404, 'The browser has ended.');
    isIdle = false;
    return idle.during(service.handle(call));
  });
  service.run(end.signal).then(() => process.exit(0), fail);
  return (order) => {
    if (order.type === 'dial') server.emit('connection', dial('requests'));
    else if (order.type === 'hosts') allowedHosts.update(order.list);
    else if (order.type === 'drain') {
      isDraining = true;
      idle.restart(DRAINING_IDLE_MS);
    } else if (order.type === 'end') {
      isEnding = true;
      // A stalled client could hold up the save.
      void dismiss(order.text).then(() => end.abort());
    }
  };
}

/** Runs until the lease ends or the worker is gone. */
export async function serve(browser: string): Promise<void> {
  notify({ type: 'booted' });
  // It is meant for Node.js, whose libraries may not fit the browser.
  delete process.env.LD_LIBRARY_PATH;
  // If the machine runs out of memory, the kernel should kill a browser rather than the worker.
  await writeFile('/proc/self/oom_score_adj', '1000').catch(ignore);
  const [store, egress] = await Promise.all([bridge('store'), bridge('egress')]);
  const launcher = new Launcher(browser, egress);
  let take: (order: Order) => void = ignore;
  for await (const line of createInterface(process.stdin)) {
    const order = JSON.parse(line) as Order;
    if (order.type === 'prestart') launcher.forAgents(order.identity).catch(fail);
    else if (order.type === 'test') {
      const ports = [store, egress].map((address) => Number(address.split(':')[1]));
      proveIsolation(order.canary, launcher, ports).then(() => notify({ type: 'tested' }), fail);
    } else if (order.type === 'begin') {
      Object.assign(process.env, { PSP_ENDPOINT: `http://${store}`, PSP_API_KEY: order.password });
      take = begin(order, launcher);
    } else take(order);
  }
  process.exit(1);
}
