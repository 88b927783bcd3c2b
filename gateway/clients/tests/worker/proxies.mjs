// Real proxies on loopback. Each connects to sites from an address of its own.

import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { until } from '../program/commands.mjs';
import { folderWith } from '../support/commands.mjs';

async function freePort() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

async function run(t, command, words, port) {
  const child = spawn(command, words, { stdio: 'ignore' });
  await once(child, 'spawn');
  const stop = () => child.kill('SIGKILL');
  t.after(stop);
  await until(`${command} listens`, async () => {
    const socket = connect(port, '127.0.0.1');
    await once(socket, 'connect');
    return socket.destroy();
  });
  return stop;
}

/** Tinyproxy, for HTTP. */
export async function startHttpProxy(t) {
  const port = await freePort();
  const address = '127.0.0.9';
  const password = randomUUID();
  const settings = `Port ${port}\nListen 127.0.0.1\nBind ${address}\nBasicAuth ada ${password}\n`;
  const file = join(folderWith(t, { 'tinyproxy.conf': settings }), 'tinyproxy.conf');
  const stop = await run(t, 'tinyproxy', ['-d', '-c', file], port);
  return { proxy: { server: `http://127.0.0.1:${port}`, username: 'ada', password }, address, stop };
}

/** MicroSocks, for SOCKS5. */
export async function startSocksProxy(t) {
  const port = await freePort();
  const address = '127.0.0.8';
  const password = `p@ss:%/${randomUUID()}`;
  const words = ['-i', '127.0.0.1', '-p', String(port), '-b', address, '-u', 'ada', '-P', password];
  const stop = await run(t, 'microsocks', words, port);
  return { proxy: { server: `socks5://127.0.0.1:${port}`, username: 'ada', password }, address, stop };
}
