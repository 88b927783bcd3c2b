// A fresh cluster of `pspd dev`. PSPD names the program, and FIRST_PORT may choose its ports.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { until } from '../../../../chaos-tests/browser/cluster.mjs';

// No test reads the developer's profiles, also if it runs without `.ci/clients`.
process.env.PSP_CLIENT_CONFIG = join(tmpdir(), `no-profiles-${randomUUID()}.toml`);
delete process.env.PSP_PROFILE;

async function isFree(port) {
  const server = createServer().listen(port, '127.0.0.1');
  try {
    await once(server, 'listening');
  } catch {
    return false;
  }
  await once(server.close(), 'close');
  return true;
}

/** A port from which those of nine nodes are free. It is below the range that the kernel gives to clients. */
function freePort() {
  return until('ports are free', async () => {
    const port = 20_000 + Math.floor(Math.random() * 10_000);
    const wanted = [0, 100, 200].flatMap((offset) => [...Array(9).keys()].map((node) => isFree(port + offset + node)));
    return (await Promise.all(wanted)).every(Boolean) && port;
  });
}

/** Runs `pspd dev` until `end` is called. */
async function launch(options, folder, { args = [], env = {} }) {
  const stdio = ['ignore', 'ignore', 'inherit'];
  const dev = spawn(process.env.PSPD, [...options, ...args], { stdio, env: { ...process.env, ...env } });
  const ended = once(dev, 'exit');
  const end = async () => {
    dev.kill('SIGTERM');
    await ended;
  };
  try {
    const read = async () => JSON.parse(await readFile(join(folder, 'dev.json'), 'utf8'));
    return { ...(await until('the cluster is ready', read)), end };
  } catch (error) {
    await end();
    await rm(folder, { recursive: true, force: true });
    throw error;
  }
}

/**
 * Starts so many nodes, with the `args` and `env` of `settings`. `env` has what a client needs; `restart` takes other
 * settings; `stop` ends the nodes and removes their data.
 */
export async function startCluster(count, settings = {}) {
  assert.ok(process.env.PSPD, 'PSPD must name the program of the nodes');
  const folder = await mkdtemp(join(tmpdir(), 'clients-cluster-'));
  const port = process.env.FIRST_PORT ?? (await freePort());
  const options = ['dev', '--nodes', count, '--data', folder, '--port', port].map(String);
  let dev = await launch(options, folder, settings);
  const restart = async (next = {}) => {
    await dev.end();
    dev = await launch(options, folder, next);
  };
  const stop = async () => {
    await dev.end();
    await rm(folder, { recursive: true, force: true });
  };
  const { nodes, keys, api_key: apiKey } = dev;
  const env = { PSP_ENDPOINT: nodes.map((node) => node.http).join(','), PSP_API_KEY: keys.enterprise };
  return { nodes, keys, apiKey, env, folder, restart, stop };
}
