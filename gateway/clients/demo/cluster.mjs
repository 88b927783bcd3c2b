// The demo's own cluster: three nodes in a temporary folder, on ports that `make run` does not use.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const NODES = 3;
const PORTS = { first: 7600, count: 99 };
const ADMIN_PORT_OFFSET = 100;
const POLL_MS = 100;

/** @typedef {{ endpoint: string, apiKey: string }} Access The first node, and an owner's key. */

/** @type {(port: number) => Promise<boolean>} */
async function isFree(port) {
  const server = createServer().listen(port, '127.0.0.1');
  return once(server, 'listening').then(() => once(server.close(), 'close')).then(() => true, () => false);
}

/**
 * The first port of a free range. The search begins at a random one, so that two demos can start together.
 * @returns {Promise<number>}
 */
export async function freePort() {
  const start = Math.floor((Math.random() * PORTS.count) / NODES) * NODES;
  for (let step = 0; step < PORTS.count; step += NODES) {
    const port = PORTS.first + ((start + step) % PORTS.count);
    const needed = [...Array(NODES).keys()].flatMap((node) => [port + node, port + node + ADMIN_PORT_OFFSET]);
    if ((await Promise.all(needed.map(isFree))).every(Boolean)) return port;
  }
  throw new Error(`The ports from ${PORTS.first} to ${PORTS.first + PORTS.count} are in use. Stop another demo.`);
}

/**
 * Starts `pspd dev`. `ended` resolves when it has exited, for whatever reason.
 * @param {{ program: string, folder: string, port: number }} settings
 * @returns {{ ready: Promise<Access>, ended: Promise<unknown>, stop: () => Promise<unknown> }}
 */
export function startCluster({ program, folder, port }) {
  const command = [program, 'dev', '--nodes', `${NODES}`, '--port', `${port}`, '--data', folder];
  // Ctrl-C reaches only the demo. If the demo is killed, the kernel stops the cluster.
  const child = spawn('setpriv', ['--pdeathsig', 'TERM', ...command], {
    stdio: ['ignore', 'ignore', 'inherit'],
    detached: true,
  });
  const ended = once(child, 'exit');
  const waitUntilReady = async () => {
    while (child.exitCode === null && child.signalCode === null) {
      const cluster = await readFile(join(folder, 'dev.json'), 'utf8').then(JSON.parse, () => sleep(POLL_MS));
      if (cluster) return { endpoint: cluster.nodes[0].http, apiKey: cluster.api_key };
    }
    throw new Error('The cluster did not start.');
  };
  const stop = () => {
    child.kill('SIGTERM');
    return ended;
  };
  return { ready: waitUntilReady(), ended, stop };
}

/**
 * A link that signs in to the console once, and opens the page of a login.
 * @param {Access} access
 * @param {string} id
 * @returns {Promise<string>}
 */
export async function consoleLink({ endpoint, apiKey }, id) {
  const response = await fetch(`${endpoint}/api/v2/sign-in/links`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${apiKey}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ key: apiKey }),
  });
  if (!response.ok) throw new Error(`The cluster made no link to the console: ${await response.text()}`);
  return `${endpoint}/console/logins/${id}#link=${(await response.json()).link}`;
}
