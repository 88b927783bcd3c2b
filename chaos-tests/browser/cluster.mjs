// What browser tests have in common: a fresh cluster of `pspd dev`, and an end that takes everything down again.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer as createTcpServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const started = performance.now();
/** Prints a line with the time since the start. */
export const say = (text) => console.log(`${((performance.now() - started) / 1000).toFixed(1).padStart(6)} s  ${text}`);

/** The path of the browser. */
export const executablePath = process.env.CHROMIUM;
assert(executablePath, 'CHROMIUM is not set: run `.ci/setup browser && . .ci/env`');

const ADMIN_OFFSET = 100;
const PEER_OFFSET = 200;
const LIMIT_MS = 60_000;

/** Asks until the answer is truthy, within a limit. */
export async function until(what, ask) {
  const end = performance.now() + LIMIT_MS;
  let last;
  while (performance.now() < end) {
    try {
      const answer = await ask();
      if (answer) return answer;
    } catch (error) {
      last = error;
    }
    await new Promise((resolve) => setTimeout(resolve, 25));
  }
  throw new Error(`not within ${LIMIT_MS} ms: ${what}`, { cause: last });
}

/** Whether nothing listens on this port. */
async function isFree(port) {
  const server = createTcpServer();
  const free = await new Promise((resolve) => {
    server.once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => resolve(true));
  });
  if (free) await new Promise((resolve) => server.close(resolve));
  return free;
}

/** A port P such that P to P+2, and the same 100 and 200 above, are free. */
async function freePort() {
  for (;;) {
    const port = 20_000 + Math.floor(Math.random() * 10_000);
    const wanted = [0, 1, 2].flatMap((i) => [0, ADMIN_OFFSET, PEER_OFFSET].map((offset) => port + i + offset));
    if ((await Promise.all(wanted.map(isFree))).every(Boolean)) return port;
  }
}

/** What runs; ended in the reverse order, also when the test fails. */
export const cleanup = [];

/** A folder that goes with the test. */
export async function temporaryFolder() {
  const folder = await mkdtemp(join(tmpdir(), 'psp-browser-'));
  cleanup.push(() => rm(folder, { recursive: true, force: true }));
  return folder;
}

/** Three nodes, with these arguments more. */
export async function startCluster(pspd, ...more) {
  const folder = await temporaryFolder();
  const port = await freePort();
  const dev = spawn(pspd, ['dev', '--nodes', '3', '--data', folder, '--port', String(port), ...more], { stdio: ['ignore', 'ignore', 'inherit'] });
  const ended = once(dev, 'exit');
  cleanup.push(async () => {
    dev.kill('SIGTERM');
    await ended;
  });
  const record = await until('the cluster is ready', async () => {
    assert.equal(dev.exitCode, null, 'pspd dev ended');
    return JSON.parse(await readFile(join(folder, 'dev.json'), 'utf8'));
  });
  return { ...record, folder };
}

/** Runs a test to its end, takes down what it started, and leaves the exit code. */
export async function main(run) {
  let failed = false;
  try {
    await run();
  } catch (error) {
    failed = true;
    console.error(error);
  }
  for (const end of cleanup.reverse()) {
    try {
      await end();
    } catch (error) {
      failed = true;
      console.error(error);
    }
  }
  say(failed ? 'FAILED' : 'passed');
  process.exitCode = failed ? 1 : 0;
}
