// `psp-edge worker` as an operator sees it: installation, refusals, the company's network, and shutdown.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { chmodSync, cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { connect } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { after, before, test } from 'node:test';
import { WebSocket } from '../js/node_modules/ws/wrapper.mjs';
import { RARE, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { makeCertificates } from './support/network.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { descendants, listen, startHosting } from './worker/hosting.mjs';
import { inSandboxes } from './worker/sandbox-files.mjs';

let hosting;

before(async () => RARE.skip || (hosting = await startHosting()));
after(() => hosting?.cluster.stop());

async function start(t, options) {
  const worker = await hosting.addWorker(options);
  t.after(worker.stop);
  return worker;
}

/** A browser of a new login, which ends with its worker. */
async function visit(url) {
  const name = await hosting.store();
  return { name, ...(await hosting.connect({ after: () => undefined }, name, url)) };
}

test('it refuses to start without isolation or with a wrong key, and names the cause', RARE, async (t) => {
  const folder = folderWith(t, {
    bwrap: '#!/bin/sh\necho "bwrap: No permissions to create a new namespace" >&2\nexit 1\n',
    unsafe: `#!/bin/sh\nexec ${process.env.REAL_CHROMIUM} --no-sandbox "$@"\n`,
  });
  for (const file of ['', 'bwrap', 'unsafe']) chmodSync(join(folder, file), 0o755);
  await assert.rejects(start(t, { env: { PATH: '' } }), /with 3.*Install the package bubblewrap/s);
  await assert.rejects(start(t, { env: { PATH: folder } }), /No permissions.*Allow unprivileged user namespaces/);
  writeFileSync(join(folder, 'bwrap'), '#!/bin/sh\nshift\nexec bwrap --unshare-all --share-net "$@"\n');
  await assert.rejects(start(t, { env: { PATH: folder } }), /shares the worker's network/);
  await assert.rejects(start(t, { args: ['--browser', join(folder, 'unsafe')] }), /Chromium's own sandbox is off/);
  await assert.rejects(start(t, { env: { PSP_WORKER_KEY: 'k'.repeat(22) } }), /refused this worker \(401\)/);
});

test('it runs from an installed package, hides the project, and leaves no process when killed', RARE, async (t) => {
  const cwd = folderWith(t, { 'package.json': {}, '.env': 'secret' });
  const manifest = JSON.parse(readFileSync(join(CLIENTS, 'js/package.json')));
  const source = folderWith(t, { 'package.json': { ...manifest, scripts: {} } });
  cpSync(join(CLIENTS, 'js/dist'), join(source, 'dist'), { recursive: true });
  const playwright = `playwright-core@${manifest.devDependencies['playwright-core']}`;
  await run(['npm', 'install', '--install-links', source, playwright], { cwd });
  const worker = await start(t, { cwd, program: [join(cwd, 'node_modules/.bin/psp-edge')] });
  const { page } = await visit();
  await assert.rejects(page.goto(`file://${cwd}/.env`), /ERR_BLOCKED_BY_ADMINISTRATOR/);
  assert.deepEqual(inSandboxes(worker, `${cwd}/.env`), []);
  const pids = descendants(worker.pid);
  await worker.kill();
  const isGone = (pid) => !existsSync(`/proc/${pid}/exe`);
  await until('the sandboxes have ended', () => pids.every(isGone));
});

test("it runs from the Python package's bundle", RARE, async (t) => {
  const cwd = folderWith(t);
  await run([process.execPath, join(CLIENTS, 'js/bundle.mjs'), cwd], { cwd });
  const env = { PSP_EDGE_PLAYWRIGHT: join(CLIENTS, 'js/node_modules/playwright-core') };
  await start(t, { env, program: [process.execPath, join(cwd, '_program.cjs')] });
  assert.equal(await (await visit()).page.evaluate('1 + 1'), 2);
});

test("browsers trust --ca, and ask the company's proxy for the checked address", RARE, async (t) => {
  const [folder, asked] = [folderWith(t), new Set()];
  const serve = (cwd) => listen(t, createTlsServer(makeCertificates(cwd, 'DNS:wiki.test'), (_, it) => it.end('wiki')));
  const [site, untrusted] = [await serve(folder), await serve(folderWith(t))];
  const proxy = await listen(t, createServer().on('connect', ({ url, headers }, client) => {
    asked.add(`${url} ${atob(headers['proxy-authorization'].split(' ')[1])}`);
    client.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(client, connect(url.split(':')[1], '127.0.0.1'), client, () => undefined);
  }));
  const env = { HTTPS_PROXY: `http://ada:word@127.0.0.1:${proxy.port}` };
  await start(t, { env, args: ['--ca', join(folder, 'ca.pem'), '--allow', 'wiki.test'] });
  const { page, context } = await visit(`https://wiki.test:${site.port}`);
  assert.equal(await page.innerText('body'), 'wiki');
  await assert.rejects(page.goto(`https://other.test:${untrusted.port}`), /ERR_SOCKS_CONNECTION_FAILED/);
  assert.deepEqual([...asked], [`127.0.0.1:${site.port} ada:word`]);
  await assert.rejects((await context.newPage()).goto(`https://wiki.test:${untrusted.port}`), /ERR_CERT_/);
});

test('a browser outlives a rotation of the key, and SIGTERM lets it work on and save', RARE, async (t) => {
  const worker = await start(t, { args: ['--drain-seconds', '5'] });
  const { name, address } = await visit(`http://shop.localhost:${(await listen(t)).port}`);
  writeFileSync(join(hosting.cluster.folder, 'secrets/worker-key'), 'n'.repeat(30));
  await until('the tunnel is back', () => worker.output().match(/is ready/g).length > 1);
  const client = new WebSocket(address);
  await once(client, 'open');
  const [stopped, closed] = [worker.stop(), once(client, 'close')];
  await until('it drains', async () => (await worker.get('/readyz')).status === 503);
  const cookies = [{ name: 'cart', value: 'tea', domain: 'shop.localhost' }];
  client.send(JSON.stringify({ id: 1, method: 'Storage.setCookies', params: { cookies } }));
  assert.match(String(await closed), /^1001,The worker is stopping/);
  assert.equal(await stopped, 0);
  assert.equal((await hosting.psp.load(name)).cookies[0].value, 'tea');
  assert.ok(!worker.output().includes('n'.repeat(30)));
});

test('when the machine runs short of memory, the largest browser ends', RARE, async (t) => {
  const shortage = "import os from 'node:os'; const free = []; os.freemem = () => free.pop() ?? 2 ** 40;" +
    "process.on('SIGUSR2', () => free.push(0));";
  const preload = join(folderWith(t, { 'shortage.mjs': shortage }), 'shortage.mjs');
  const program = [process.execPath, '--import', preload, join(CLIENTS, 'js/dist/cli/main.js')];
  const worker = await start(t, { program, args: ['--prestart', '0'] });
  const [small, large] = await Promise.all([visit(), visit()]);
  await large.page.evaluate('window.kept = new Uint8Array(2 ** 28).fill(1); 0');
  process.kill(worker.pid, 'SIGUSR2');
  await once(large.browser, 'disconnected');
  assert.equal(await small.page.evaluate('1 + 1'), 2);
});
