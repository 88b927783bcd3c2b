// A login's allowed hosts, against a second server and the worker's resolver.

import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { WebSocketServer } from '../js/node_modules/ws/wrapper.mjs';
import { ALWAYS, until } from './program/commands.mjs';
import { agentAt, refOf } from './worker/agent-routes.mjs';
import { listen, startHosting } from './worker/hosting.mjs';
import { groupOf, startScriptedGateway } from './worker/scripted-gateway.mjs';

/** Each has a host of its own, so that the list of refused hosts shows that the page has tried it. */
const WAYS = ['image', 'frame', 'socket', 'worker', 'prefetch', 'fetch', 'beacon', 'rtc', 'popup', 'redirect', 'tab'];
const folder = mkdtempSync(join(tmpdir(), 'psp-names-'));
const NAMES_LOG = join(folder, 'names');
let gateway;

before(async () => {
  // The worker's own rules admit the second server, so only the login's list keeps browsers from it.
  gateway = await startScriptedGateway({ args: ['--allow', '127.0.0.1'], env: { NAMES_LOG } });
});

after(async () => {
  await gateway?.stop();
  rmSync(folder, { recursive: true });
});

const leakingPage = (port) => `<link rel="dns-prefetch" href="//dns.other.test">
<link rel="preconnect" href="http://preconnect.other.test:${port}">
<link rel="prefetch" href="http://prefetch.other.test:${port}/">
<img src="http://image.other.test:${port}/"><img src="http://127.0.0.1:${port}/"><img src="/redirect">
<iframe src="http://frame.other.test:${port}/"></iframe><script>
  new WebSocket('ws://socket.other.test:${port}');
  new Worker(URL.createObjectURL(new Blob(['fetch("http://worker.other.test:${port}/")'])));
  fetch('http://fetch.other.test:${port}/');
  navigator.sendBeacon('http://beacon.other.test:${port}/', 'data');
  open('http://popup.other.test:${port}/');
  const urls = ['stun:127.0.0.1:${port}', 'stun:stun.other.test:${port}', 'turn:turn.other.test:${port}?transport=tcp'];
  const peer = new RTCPeerConnection({ iceServers: [{ urls, username: 'a', credential: 'b' }] });
  peer.createDataChannel('data');
  // WebRTC finds no network interface, and so does not even ask the proxy.
  peer.setLocalDescription().then(() => setTimeout(() => fetch('http://rtc.other.test:${port}/'), 2000));
</script>`;

const open = (browser, key, url) => browser.send(`PUT /groups/${groupOf(key)}`, { url });

test('a second server and the resolver see nothing of a browser with allowed hosts', ALWAYS, async (t) => {
  const other = await listen(t);
  const datagrams = createSocket('udp4').on('message', () => other.connections++);
  await once(datagrams.bind(other.port, '127.0.0.1'), 'listening');
  t.after(() => datagrams.close());
  const shop = createServer(({ url }, response) => {
    if (url === '/redirect') response.writeHead(302, { Location: `http://redirect.other.test:${other.port}/` }).end();
    else response.setHeader('Content-Type', 'text/html').end(leakingPage(other.port));
  });
  const { port } = await listen(t, shop);
  const allowedHosts = { version: 1, hosts: ['shop.test'] };
  const browser = await gateway.lease(t, await gateway.hosting.store(), { allowedHosts });
  assert.ok(browser.admitted.json.allowedHosts && (await gateway.send('GET /status')).json.allowedHosts);

  await open(browser, 'first', `http://shop.test:${port}/`);
  await open(browser, 'second', `http://tab.other.test:${other.port}/`);
  await until('the page has tried every way', () => {
    const refused = browser.reported('refused');
    const tried = ['127.0.0.1', ...WAYS.map((way) => `${way}.other.test`)];
    assert.deepEqual(
      tried.filter((host) => !refused.includes(host)),
      [],
    );
    return true;
  });
  for (const url of [`http://call.other.test:${other.port}/`, `http://shop.test:${port}/redirect`]) {
    assert.equal((await agentAt(browser, 'third').fetch(url)).status, 403);
  }
  await browser.close();
  assert.equal(other.connections, 0);
  assert.deepEqual([...new Set(readFileSync(NAMES_LOG, 'utf8').trim().split('\n'))], ['shop.test']);
  assert.deepEqual(browser.reported('contacted'), []);
  assert.doesNotMatch(gateway.worker.output(), /other\.test/);
});

test('a changed list reaches a running browser, and closes what it no longer allows', ALWAYS, async (t) => {
  const page = `<script>
    const connect = (host) => new WebSocket('ws://' + host + ':' + location.port).onclose = () => connect(host);
    ['shop.test', 'chat.test'].forEach(connect);
  </script>`;
  const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(page));
  const sockets = { 'shop.test': [], 'chat.test': [] };
  new WebSocketServer({ server }).on('connection', (socket, { headers }) => {
    sockets[headers.host.split(':')[0]].push(socket);
  });
  const { port } = await listen(t, server);
  const browser = await gateway.lease(t, await gateway.hosting.store());
  await open(browser, 'first', `http://shop.test:${port}/`);
  await until('both are connected', () => Object.values(sockets).every(({ length }) => length === 1));

  const closed = once(sockets['chat.test'][0], 'close');
  await browser.offer({ allowedHosts: { version: 2, hosts: ['shop.test'] } });
  await closed;
  // Neither a delayed offer, nor that of an older gateway, nor an invalid one lifts the list.
  await browser.offer({ allowedHosts: { version: 1, hosts: null } });
  await browser.offer();
  for (const hosts of [['*'], ['*.0.0.1'], ['http://chat.test'], 'chat.test', undefined]) {
    assert.equal((await browser.offer({ allowedHosts: { version: 3, hosts } })).status, 400);
  }
  await open(browser, 'second', `http://late.test:${port}/`);
  await until('the host is refused', () => browser.reported('refused').includes('late.test'));
  assert.equal(sockets['chat.test'].length, 1);

  await browser.offer({ allowedHosts: { version: 3, hosts: ['*.test'] } });
  await until('the page has connected again', () => sockets['chat.test'].length === 2);
  assert.equal(sockets['shop.test'].length, 1);
});

test('an agent learns which host was refused, however a page has led there', ALWAYS, async (t) => {
  const page = `<a href="http://link.other.test/">Link</a> <a href="/away/redirect">Redirect</a>
    <form method="post" action="/away/form"><button>Form</button></form>
    <button onclick="location = 'http://script.other.test/'">Script</button>
    <a href="http://tab.other.test/" target="_blank">Tab</a>
    <button onclick="window.open('/away/popup')">Popup</button>`;
  const shop = createServer(({ url }, response) => {
    const way = /^\/away\/(\w+)/.exec(url)?.[1];
    if (way) response.writeHead(302, { Location: `http://${way}.other.test/` }).end();
    else response.setHeader('Content-Type', 'text/html').end(page);
  });
  const url = `http://shop.test:${(await listen(t, shop)).port}`;
  const allowedHosts = { version: 1, hosts: ['shop.test'] };
  const browser = await gateway.lease(t, await gateway.hosting.store(), { allowedHosts });
  const agent = agentAt(browser, 'first');
  const { call, fail } = await agent.connect(t);
  async function isRefused(way, tool, input) {
    const host = `${way}.other.test`;
    assert.match(await fail(tool, input), new RegExp(`${host} is not among this login's allowed hosts`));
    assert.deepEqual(agent.log.at(-1), { tool, host, path: '/', status: null, outcome: 'refused' });
  }

  await isRefused('typed', 'open', { url: 'http://typed.other.test/' });
  await isRefused('opened', 'open', { url: `${url}/away/opened` });
  const ways = ['Link', 'Redirect', 'Form', 'Script', 'Tab', 'Popup'];
  for (const way of ways) {
    await isRefused(way.toLowerCase(), 'click', { ref: refOf(await call('open', { url }), `"${way}"`) });
  }
  await call('tabs', { select: 2 });
  await isRefused('tab', 'read');

  // The gateway itself counts a host that the sandbox refuses without a connection.
  await browser.close();
  const expected = ['opened', ...ways].map((way) => `${way.toLowerCase()}.other.test`);
  assert.deepEqual(browser.reported('refused'), expected);
});

test("the cluster gets a sign-in's hosts and the refused ones, and no other host of an agent", ALWAYS, async (t) => {
  const hosting = await startHosting();
  const worker = await hosting.addWorker({ args: ['--allow', '127.0.0.1'] });
  t.after(async () => {
    await worker.stop();
    await hosting.cluster.stop();
  });
  const loaded = new Set();
  const shop = createServer(({ url, headers }, response) => {
    loaded.add(headers.host.split(':')[0]);
    const hosts = new URL(url, 'http://shop.test').searchParams.getAll('image');
    const images = hosts.map((host) => `<img src="http://${host}:${port}/">`);
    response.setHeader('Content-Type', 'text/html').end(images.join(''));
  });
  const { port } = await listen(t, shop);
  const cookies = [{ name: 'sid', value: 'ada', domain: 'shop.test', path: '/' }];
  const session = `sessions/@${await hosting.store({ cookies, origins: [] })}`;
  await hosting.call('PUT', `${session}/hosts`, { hosts: ['shop.test', 'cdn.test'] });

  const signIn = await hosting.call('POST', `${session}/login-browser`, {
    url: `http://shop.test:${port}/?image=id.test`,
  });
  await until('the sign-in has loaded its image', () => loaded.has('id.test'));
  await hosting.call('DELETE', `browsers/${signIn.browserId}`);
  const agent = await hosting.call('POST', `${session}/connect`, {
    url: `http://shop.test:${port}/?image=cdn.test&image=ads.test`,
  });
  await until('the running browser has reported', async () => {
    const { refused } = await hosting.call('GET', `${session}/hosts`);
    return refused.some(({ host }) => host === 'ads.test') && loaded.has('cdn.test');
  });
  await hosting.call('DELETE', `browsers/${agent.browserId}`);

  // The list would hide the hosts that it allows.
  const { proposed, refused } = await hosting.call('PUT', `${session}/hosts`, { hosts: ['shop.test'] });
  const hostsOf = (entries) => entries.map(({ host }) => host);
  assert.deepEqual(hostsOf(proposed.filter(({ reason }) => reason === 'sign_in')), ['id.test']);
  assert.deepEqual(hostsOf(refused), ['ads.test']);
});
