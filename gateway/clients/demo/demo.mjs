// `make demo`: three agents share a login through PSP Edge, and the same agents are logged out with a plain file.
//
//   node demo.mjs PSPD    CHROMIUM names the browser. At a terminal or with WAIT=yes, the cluster runs until Ctrl-C.
//
// It exits with 1 if the agents fare otherwise, and leaves no process or data behind.

import { mkdtemp, rm } from 'node:fs/promises';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { PSP } from '../js/dist/index.js';
import { chromium } from '../js/node_modules/playwright-core/index.mjs';
import { LOGGED_OUT, runAgents, withFile, withPspEdge } from './agents.mjs';
import { consoleLink, freePort, startCluster } from './cluster.mjs';

const NAME = 'shop';
const SIGNALS = /** @type {const} */ (['SIGINT', 'SIGTERM', 'SIGHUP']);
const waits = process.env.WAIT ? process.env.WAIT === 'yes' : process.stdin.isTTY;

/**
 * Runs both halves, and throws unless each ends as the demo claims.
 * @param {import('./cluster.mjs').Access} access
 * @param {string} folder
 * @returns {Promise<string>} The id of the stored login.
 */
async function compare(access, folder) {
  const psp = new PSP(access);
  // Playwright kills the browser and removes its profile when this process exits.
  const ownSignals = { handleSIGINT: false, handleSIGTERM: false, handleSIGHUP: false };
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, ...ownSignals });
  console.log('\nThree agents share one login to a practice shop. Its refresh tokens work only once.');

  console.log('\nWith a plain storageState file:');
  const plain = await runAgents(withFile({ path: join(folder, 'state.json'), browser }));
  if (plain.reuses === 0 || plain.views.at(-1)?.some((view) => view !== LOGGED_OUT)) {
    throw new Error('The agents with a plain file should have reused a token, and been logged out.');
  }
  console.log('  The agents sent the same refresh token, so the shop revoked the login.');

  console.log('\nWith PSP Edge:');
  const shared = await runAgents(withPspEdge({ psp, name: NAME, browser }));
  if (shared.views.flat().includes(LOGGED_OUT) || shared.logins !== 1 || shared.reuses > 0 || shared.refreshes === 0) {
    throw new Error('The agents with PSP Edge should have logged in once, refreshed, and stayed logged in.');
  }
  console.log('  Each refresh used the newest token, so all agents stayed logged in.');
  await browser.close();
  return (await psp.status(NAME)).id;
}

/** @type {Promise<number>} The exit code that a shell gives for the signal. */
const interrupted = new Promise((resolve) => {
  for (const signal of SIGNALS) process.on(signal, () => resolve(128 + constants.signals[signal]));
});
const port = await freePort();
const folder = await mkdtemp(join(tmpdir(), 'psp-demo-'));
console.log('Starting a cluster of three nodes.');
const cluster = startCluster({ program: process.argv[2] ?? 'pspd', folder: join(folder, 'cluster'), port });

/** @type {() => Promise<number>} Returns the exit code. */
async function show() {
  const access = await cluster.ready;
  const id = await compare(access, folder);
  if (!waits) {
    console.log('\nTo see the login in the console, run this at a terminal, or as `make demo WAIT=yes`.');
    return 0;
  }
  console.log(`\nSee the login in the console. This link signs in once:\n\n  ${await consoleLink(access, id)}\n`);
  console.log('Ctrl-C stops the cluster and deletes its data.');
  await cluster.ended;
  throw new Error('The cluster has ended.');
}

const exitCode = await Promise.race([show(), interrupted]).catch((error) => {
  console.error(`\nThe demo failed. ${error.message}`);
  return 1;
});
await cluster.stop();
await rm(folder, { recursive: true, force: true });
process.exit(exitCode);
