// A login's allowed hosts, from the gateway's route to the browser, against a second server and the worker's resolver.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import { RARE, until } from '../program/commands.mjs';
import { startWorker } from '../support/worker.mjs';
import { refOf } from '../worker/agent-routes.mjs';
import { AgentClient, endBrowser } from './agent-client.mjs';
import { PAGE_WAYS, startOutsider } from './agent-outsider.mjs';
import { Cdp } from './cdp.mjs';
import { LOCAL_SITES, leaseOf, startService } from './service.mjs';

/** What `tryEveryWay` adds to the page's own ways. */
const CALLER_WAYS = ['link', 'open', 'open-moved', 'call', 'call-moved', 'cdp'];
let service, worker, namesLog;

before(async () => {
  service = await startService(1);
  namesLog = join(service.folder, 'names');
  // The worker's own rules admit the second server, so only the login's list keeps browsers from it.
  worker = await startWorker(service, { args: LOCAL_SITES, env: { NAMES_LOG: namesLog } });
});

after(async () => {
  await worker?.stop();
  await service?.stop();
});

const resolvedNames = () => new Set(readFileSync(namesLog, 'utf8').match(/.+/g));
const namesOf = ({ domain }) => [...PAGE_WAYS, ...CALLER_WAYS].map((way) => `${way}.${domain}`);
const missingIn = (found, wanted) => wanted.filter((host) => !found.has(host));

async function leasesOf(tenant) {
  const { browsers } = await tenant.ok('GET browsers');
  return [...new Set(browsers.map(({ id }) => leaseOf({ browserId: id })))];
}

/** A new login and a key for it. */
async function startLogin(t, role) {
  const tenant = await service.newTenant();
  await tenant.save('shop');
  t.after(() => endBrowser(tenant));
  const agent = await AgentClient.create(tenant, 'shop', { role });
  return { tenant, agent, tools: await agent.connect(t) };
}

/** Waits until `seen` gives each of the hosts. */
function untilAll(what, hosts, seen) {
  return until(what, async () => {
    assert.deepEqual(missingIn(await seen(), hosts), []);
    return true;
  });
}

/** Opens the page, and then goes to the outsider with tools, `fetch` and CDP. `seen` gives the hosts tried so far. */
async function tryEveryWay({ tenant, agent, tools }, outsider, { isAllowed, seen }) {
  const { urlOf, domain } = outsider;
  const shop = `http://shop.test:${outsider.shopPort}`;
  const movedTo = (way) => `${shop}/redirect?to=${urlOf(way)}`;
  const leave = isAllowed ? tools.call : tools.fail;
  const outcome = isAllowed ? /Outside/ : /is not among this login's allowed hosts/;

  await tools.call('open', { url: shop });
  const pageHosts = ['127.0.0.1', ...PAGE_WAYS.map((way) => `${way}.${domain}`)];
  await untilAll('the page has tried every way', pageHosts, seen);
  const page = await until('the page has tried WebRTC', async () => {
    const snapshot = await tools.call('read');
    return snapshot.includes('Tried WebRTC') && snapshot;
  });
  assert.match(await leave('click', { ref: refOf(page, 'link "Leave"') }), outcome);
  for (const url of [urlOf('open'), movedTo('open-moved')]) assert.match(await leave('open', { url }), outcome);
  for (const url of [urlOf('call'), movedTo('call-moved')]) {
    const { status, json } = await agent.fetch(url);
    assert.deepEqual([status, json.code], isAllowed ? [200, undefined] : [403, 'host_not_allowed']);
  }

  const { browserId, browserWSEndpoint } = await tenant.connect('shop');
  const tab = await Cdp.tab(browserWSEndpoint);
  const { errorText } = await tab.send('Page.navigate', { url: urlOf('cdp') });
  assert.equal(errorText, isAllowed ? undefined : 'net::ERR_SOCKS_CONNECTION_FAILED');
  await tenant.ok(`DELETE browsers/${browserId}`);
  await untilAll('every way has been tried', namesOf(outsider), seen);
}

async function assertBlocked(t, login, outsider) {
  writeFileSync(namesLog, '');
  async function refused() {
    const { refused } = await login.tenant.ok('GET sessions/@shop/hosts');
    return new Set(refused.map(({ host }) => host));
  }
  await tryEveryWay(login, outsider, { isAllowed: false, seen: refused });
  assert.deepEqual([outsider.connections, outsider.datagrams], [0, 0]);
  assert.deepEqual([...resolvedNames()], ['shop.test']);
  t.diagnostic(`${namesOf(outsider).length} names and an IP address were refused`);
}

async function assertReached(t, login, outsider) {
  await tryEveryWay(login, outsider, { isAllowed: true, seen: () => outsider.hosts });
  assert.deepEqual(missingIn(resolvedNames(), namesOf(outsider)), []);
  t.diagnostic(`${outsider.hosts.size} hosts in ${outsider.connections} connections, ${outsider.datagrams} datagrams`);
}

test('a second server and the resolver see only what the present list allows', RARE, async (t) => {
  const login = await startLogin(t, 'agent');
  const { tenant, tools } = login;
  const allow = (...hosts) => tenant.ok('PUT sessions/@shop/hosts', { hosts: ['shop.test', ...hosts] });
  // Each step has its own, so that no late request of one counts in the next.
  const first = await startOutsider(t, 'first.test');
  const second = await startOutsider(t, 'second.test');
  const third = await startOutsider(t, 'third.test');

  await allow();
  await t.test('nothing with a list', (t) => assertBlocked(t, login, first));
  const leases = await leasesOf(tenant);

  await t.test('control: everything once it is allowed', async (t) => {
    const { refused } = await allow('*.second.test', '*.third.test', '127.0.0.1');
    assert.ok(!refused.some(({ host }) => host === '127.0.0.1'), 'an allowed host is no longer listed as refused');
    await assertReached(t, login, second);
  });

  await t.test('nothing after it is taken off the list, and open connections end', async (t) => {
    await until('the earlier page has closed its WebSocket', () => second.sockets.size === 0);
    await tools.call('open', { url: `http://shop.test:${second.shopPort}` });
    await until('a WebSocket is open', () => second.sockets.size === 1);
    await allow();
    await until('the WebSocket has closed', () => second.sockets.size === 0);
    await assertBlocked(t, login, third);
  });
  assert.deepEqual(await leasesOf(tenant), leases, 'one browser has followed all changes');

  await endBrowser(tenant);
  await until('the browser has ended', async () => (await tenant.ok('GET browsers')).count === 0);
  assert.deepEqual([first.connections, first.datagrams, third.connections, third.datagrams], [0, 0, 0, 0]);
  const { refused } = await tenant.ok('GET sessions/@shop/hosts');
  assert.deepEqual(missingIn(new Set(refused.map(({ host }) => host)), namesOf(third)), [], 'they outlast the browser');
});

test('control: they see everything without a list, and nothing once the login gets one', RARE, async (t) => {
  const login = await startLogin(t, 'member');
  await assertReached(t, login, await startOutsider(t, 'first.test'));
  const leases = await leasesOf(login.tenant);

  await login.tenant.ok('PUT sessions/@shop/hosts', { hosts: ['shop.test'] });
  const outsider = await startOutsider(t, 'second.test');
  await assertBlocked(t, login, outsider);

  await login.tenant.ok('DELETE sessions/@shop/hosts');
  assert.match(await login.tools.call('open', { url: outsider.urlOf('open') }), /Outside/);
  assert.deepEqual(await leasesOf(login.tenant), leases);
});

// A sandbox has no network for WebRTC, whatever its list is.
test("control: the page's WebRTC reaches the second server from a browser outside a sandbox", RARE, async (t) => {
  const outsider = await startOutsider(t, 'first.test');
  const browser = await chromium.launch({
    executablePath: process.env.REAL_CHROMIUM ?? process.env.CHROMIUM,
    // Multicast DNS would leave this machine.
    args: ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1', '--disable-features=WebRtcHideLocalIpsWithMdns'],
  });
  t.after(() => browser.close());
  await (await browser.newPage()).goto(`http://127.0.0.1:${outsider.shopPort}/webrtc`);
  await until('STUN and TURN have arrived', () => outsider.datagrams > 0 && outsider.connections > 0);
});
