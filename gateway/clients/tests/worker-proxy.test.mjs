// The proxy of a login, with real proxies.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, readdirSync, statSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import { chromium } from 'playwright';
import { ALWAYS, RARE, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { listen, startHosting } from './worker/hosting.mjs';
import { startHttpProxy, startSocksProxy } from './worker/proxies.mjs';

const LOGIN = { cookies: [{ name: 'sid', value: randomUUID(), domain: '127.0.0.1', path: '/' }], origins: [] };
let hosting, worker;

before(async () => {
  hosting = await startHosting();
  worker = await hosting.addWorker({ args: ['--allow', '127.0.0.1'] });
});

after(async () => {
  await worker?.stop();
  await hosting?.cluster.stop();
});

/** A site that notes from which address each connection comes, and which paths it has served. */
async function startSite(t) {
  const addresses = new Set();
  const paths = new Set();
  const server = createServer(({ url }, response) => {
    paths.add(url);
    response.setHeader('Content-Type', 'text/html').end('<h1>Orders</h1>');
  });
  server.on('connection', ({ remoteAddress }) => addresses.add(remoteAddress));
  return { url: `http://127.0.0.1:${(await listen(t, server)).port}`, addresses, paths };
}

function filesBelow(folder) {
  const paths = readdirSync(folder, { recursive: true }).map((name) => join(folder, name));
  return paths.filter((path) => statSync(path, { throwIfNoEntry: false })?.isFile());
}

test('a site sees only the proxy, from agents, checks and repairs', ALWAYS, async (t) => {
  const { proxy, address } = await startHttpProxy(t);
  const site = await startSite(t);
  const name = await hosting.store(LOGIN);
  const session = `sessions/@${name}`;
  const responses = [await hosting.call('POST', `${session}/connect`, { proxy, url: `${site.url}/agent` })];
  responses.push(await hosting.call('DELETE', `browsers/${responses[0].browserId}`));

  // A save of the whole login, and its rollback, leave the proxy.
  await hosting.psp.save(name, { cookies: [], origins: [] });
  await hosting.psp.rollback(name, '1.1');
  await hosting.call('PATCH', `${session}/sites`, { site: '127.0.0.1', check: { url: `${site.url}/check` } });
  responses.push(await hosting.psp.runCheck(name));
  const repair = await hosting.call('POST', `${session}/login-browser`, { url: `${site.url}/repair` });
  await until('the person has the page', () => site.paths.has('/repair'));
  responses.push(repair, await hosting.call('DELETE', `browsers/${repair.browserId}`));
  assert.ok(site.paths.has('/agent') && site.paths.has('/check'));
  assert.deepEqual([...site.addresses], [address]);
  assert.deepEqual(await hosting.psp.getProxy(name), { server: proxy.server });

  for (const path of [session, `${session}/sites`, `${session}/revisions`, 'sessions', 'audit', 'browsers']) {
    responses.push(await (await hosting.send('GET', path)).text());
  }
  const backup = folderWith(t, {});
  await promisify(execFile)(process.env.PSPD, ['backup', 'create', '--to', backup, '--data', hosting.cluster.folder]);
  const files = [...filesBelow(backup), ...filesBelow(hosting.cluster.folder)];
  assert.ok(filesBelow(backup).length > 0 && files.some((path) => path.endsWith('.log')));
  for (const path of files) assert.ok(!readFileSync(path).includes(proxy.password), path);
  assert.ok(!(JSON.stringify(responses) + worker.output()).includes(proxy.password));
});

test('a new proxy ends the running browser after its save, and a dead one opens no other way', RARE, async (t) => {
  const socks = await startSocksProxy(t);
  const site = await startSite(t);
  const name = await hosting.store(LOGIN);
  const direct = await hosting.connect(t, name, site.url);
  assert.deepEqual([...site.addresses], ['127.0.0.1']);
  await direct.page.evaluate('localStorage.cart = "tea"');
  await Promise.all([once(direct.browser, 'disconnected'), hosting.psp.setProxy(name, socks.proxy)]);

  site.addresses.clear();
  await hosting.psp.connect(name, { url: site.url, proxy: socks.proxy }, async (hosted) => {
    const [page] = (await hosted.attach(chromium)).pages();
    assert.equal(await page.evaluate('localStorage.cart'), 'tea');
    await hosting.psp.setProxy(name, socks.proxy);
    assert.equal((await page.reload()).status(), 200, 'the same proxy ends nothing');
    socks.stop();
    await until('the page fails', () => page.goto(site.url).then(() => false, Boolean));
  });
  assert.deepEqual([...site.addresses], [socks.address]);

  assert.deepEqual(await hosting.psp.setProxy(name, null), { server: null });
  await hosting.connect(t, name, site.url);
  assert.ok(site.addresses.has('127.0.0.1'));
});

test('a proxy that does not work is an error that names the cause, and starts no browser', RARE, async (t) => {
  const http = await startHttpProxy(t);
  const socks = await startSocksProxy(t);
  const site = await startSite(t);
  const name = await hosting.store(LOGIN);
  const started = await worker.metric('starts_total{result="ok"}');
  const password = randomUUID();
  const fails = async (proxy, cause) => {
    const refusal = await hosting.psp.connect(name, { proxy, url: site.url }).catch((error) => error);
    assert.match(refusal.message, cause);
    assert.ok(!refusal.message.includes(password));
  };
  await fails({ ...http.proxy, password }, /refuses the user name and password/);
  await fails({ ...socks.proxy, password }, /refuses the user name and password/);
  await fails(http.proxy.server, /refuses the user name and password/);
  await fails(socks.proxy.server.replace('socks5', 'http'), /write socks5:.*setProxy/);
  await fails(http.proxy.server.replace('127.0.0.1', '127.0.0.2'), /--allow does not admit it/);
  await fails(`proxy.example:8080:ada:${password}`, /The proxy is invalid/);
  await fails('', /pass a URL or an object with `server`/);
  http.stop();
  await fails(http.proxy, /ECONNREFUSED|ECONNRESET/);
  await assert.rejects(hosting.psp.runCheck(name), /Cannot use the login's proxy/);
  assert.equal(await worker.metric('starts_total{result="ok"}'), started);
  assert.deepEqual([(await hosting.call('GET', 'browsers')).count, site.addresses.size], [0, 0]);
});
