// `fetch`: single requests with a login's cookies.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer as createTlsServer } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import { ALWAYS, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { makeCertificates } from './support/network.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';
import { LOGIN_URL, agentAt } from './worker/agent-routes.mjs';
import { listen } from './worker/hosting.mjs';
import { startLeakySite } from './worker/leaky-site.mjs';
import { startScriptedGateway } from './worker/scripted-gateway.mjs';

const folder = mkdtempSync(join(tmpdir(), 'psp-fetch-'));
const certificates = makeCertificates(folder, 'DNS:shop.test');
let gateway;

before(async () => {
  gateway = await startScriptedGateway({ args: ['--allow', '127.0.0.1', '--ca', join(folder, 'ca.pem')] });
});

after(async () => {
  await gateway?.stop();
  rmSync(folder, { recursive: true });
});

async function startShop(t) {
  const site = await startLeakySite(t);
  const name = await gateway.hosting.store(site.newLogin());
  const browser = await gateway.lease(t, name, { allowedHosts: { version: 1, hosts: ['shop.test', 'cdn.test'] } });
  const agent = agentAt(browser, 'curl');
  return { site, name, agent, get: async (path, more) => (await agent.fetch(site.url + path, more)).json };
}

test('a request has the cookies of its host, and follows redirects as a browser does', ALWAYS, async (t) => {
  const { site, name, agent, get } = await startShop(t);
  const headers = { Authorization: 'Basic own', Cookie: 'sid=own', Host: 'other.test', 'Content-Type': 'text/plain' };
  const post = { method: 'POST', headers, body: 'größer' };
  assert.match((await get('/orders/0123456789abcdef0123?a=b', post)).body, /Ada at \/orders größer/);
  assert.deepEqual(agent.log, [{ tool: 'fetch', host: 'shop.test', path: '/orders/*', status: 200, outcome: 'ok' }]);
  const sent = site.requests.at(-1).headers;
  assert.deepEqual([sent.host, sent.cookie.includes('own')], [`shop.test:${site.port}`, false]);
  assert.match(sent['user-agent'], /Chrome/);

  assert.match((await get('/redirect?to=/kept&status=307', post)).body, /Ada at \/kept größer/);
  assert.match((await get(`/redirect?to=http://cdn.test:${site.port}/file`, post)).body, /A guest at \/file </);
  assert.deepEqual([site.requests.at(-1).method, site.requests.at(-1).headers.authorization], ['GET', undefined]);
  assert.equal((await get('/redirect?to=/next', { redirect: 'manual' })).headers.location, '/next');
  assert.match((await get('/redirect?to=%23again')).error, /more than 10 times/);
  const { body, encoding } = await get('/binary');
  assert.deepEqual([body, encoding], ['/wA=', 'base64']);
  for (const path of ['/bomb', '/large']) assert.match((await get(path)).error, /more than 4194304 bytes/);
  for (const input of [{ method: 'TRACE' }, { headers: { a: 'b\r\nc: d' } }, { url: 7 }, { unknown: true }]) {
    assert.equal((await agent.fetch(site.url, input)).status, 400);
  }

  const serve = (keys) => createTlsServer(keys, (request, response) => response.end(request.socket.servername));
  const trusted = await listen(t, serve(certificates));
  const untrusted = await listen(t, serve(makeCertificates(folderWith(t), 'DNS:shop.test')));
  // In some requests, the handshake's response arrives before the request has its connection.
  for (let count = 0; count < 20; count++) {
    const { body, error } = (await agent.fetch(`https://shop.test:${trusted.port}`)).json;
    assert.equal(body, 'shop.test', error);
  }
  assert.match((await agent.fetch(`https://cdn.test:${trusted.port}`)).json.error, /altnames/);
  assert.match((await agent.fetch(`https://shop.test:${untrusted.port}`)).json.error, /certificate/);

  await get('/theme');
  const stored = () => gateway.hosting.call('GET', `sessions/@${name}`);
  await until('a change is saved', async () => (await stored()).cookies.some((cookie) => cookie.name === 'theme'));
  await get('/logout');
  assert.match((await get('/')).body, /A guest/);
  await gateway.hosting.psp.report(name, { site: 'shop.test', status: 'needs_login' });
  await until('the response asks for a person', async () => (await get('/')).needsLogin?.endsWith(LOGIN_URL));
});

test('no response reveals a credential, and no request leaves the allowed hosts', ALWAYS, async (t) => {
  const { site, agent, get } = await startShop(t);
  assert.equal((await get('/api/session')).body, '{"user":"ada","accessToken":"[redacted]","id":"[redacted]"}');
  for (let count = 0; count < 3; count++) assert.equal((await get('/rotate')).headers['set-cookie'], undefined);
  const ranges = { Range: 'bytes=7-12', 'If-Range': 'a', 'Request-Range': 'bytes=7-12' };
  assert.match((await get('/issued', { headers: ranges })).body, /\[redacted]/);
  assert.doesNotMatch(Object.keys(site.requests.at(-1).headers).join(), /range/);
  for (const path of ['gzip', 'br', 'deflate', 'gzip&as=br'].map((as) => `/compressed?as=${as}`)) {
    const { body, headers } = await get(path);
    assert.deepEqual([body, headers['x-echo']], ['Yours: [redacted]', '[redacted]']);
  }
  assert.match((await get('/compressed?as=zstd')).error, /has the encoding zstd/);
  assert.equal((await get('/utf16?as=utf16le')).body, 'Yours: [redacted]');
  for (const path of ['/archive', '/binary?sid', '/utf16?as=utf8']) {
    assert.equal((await get(path)).code, 'credential_shown', path);
  }
  for (const redirect of ['follow', 'manual']) await get('/redirect?to=/a/SID?b=SID', { redirect });

  const other = await listen(t);
  const refused = {
    [`http://other.test:${other.port}/SID`]: 'host_not_allowed',
    [`http://SID.other.test:${other.port}/`]: 'host_not_allowed',
    [`http://127.0.0.1:${other.port}/`]: 'host_not_allowed',
    'javascript:SID': 'invalid_request',
    'data:text/plain,SID': 'invalid_request',
    [`view-source:${site.url}/issued`]: 'invalid_request',
  };
  for (const [url, code] of Object.entries(refused)) {
    assert.equal((await agent.fetch(url)).json.code, code, url);
    const redirected = await get(`/redirect?to=${encodeURIComponent(url)}`);
    assert.equal(redirected.code, code, url);
    assert.match(redirected.error, /^The site has received the request/);
    assert.equal(agent.log.at(-1).outcome, 'refused');
  }
  assert.equal(other.connections, 0);
  assert.deepEqual(site.leakedIn([...agent.heard, gateway.worker.output()]), []);
});

test('six loops beside browsing agents keep a login whose cookie rotates with each request', ALWAYS, async (t) => {
  const site = await startRotatingSite('page');
  t.after(site.stop);
  const cookies = (await fetch(`${site.url}/api/login`)).headers.getSetCookie().map((line) => {
    const [, name, value] = /(\w+)=([\w-]+)/.exec(line);
    return { name, value, domain: '127.0.0.1', path: '/', httpOnly: line.includes('HttpOnly') };
  });
  const name = await gateway.hosting.store({ cookies, origins: [] });
  const hosted = await gateway.lease(t, name, { allowedHosts: { version: 1, hosts: ['127.0.0.1'] } });
  const local = await chromium.launch({ executablePath: process.env.CHROMIUM });
  t.after(() => local.close());
  const done = { fetch: 0, tool: 0, local: 0 };
  async function repeat(kind, visit) {
    while (site.counts.reuses === 0 && (done.fetch < 50 || done.tool < 5 || done.local < 5)) {
      await visit();
      done[kind]++;
    }
  }
  const loop = (key) => repeat('fetch', async () => assert.ok((await agentAt(hosted, key).fetch(site.url)).json.body));
  const { call } = await agentAt(hosted, 'browsing').connect(t);

  await gateway.hosting.psp.use(name, local, async (context) => {
    const page = await context.newPage();
    await Promise.all([
      ...['a', 'a', 'a', 'b', 'b', 'c'].map(loop),
      repeat('tool', () => call('open', { url: site.url })),
      repeat('local', () => page.goto(site.url)),
    ]);
  });
  await hosted.close();
  await gateway.hosting.psp.use(name, local, async (context) => {
    const page = await context.newPage();
    await page.goto(site.url);
    await page.getByText('Sign out').waitFor();
  });
  const { logins, reuses, rotations } = site.counts;
  t.diagnostic(JSON.stringify(done));
  assert.deepEqual([logins, reuses, rotations], [1, 0, done.fetch + done.tool + done.local + 1]);
});
