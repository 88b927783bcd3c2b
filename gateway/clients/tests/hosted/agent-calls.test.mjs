// What the gateways add to page tools and `fetch`: admission, tabs for each key, the log of calls, and the bill.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { RARE, until } from '../program/commands.mjs';
import { startWorker } from '../support/worker.mjs';
import { startLeakySite } from '../worker/leaky-site.mjs';
import { AgentClient, endBrowser } from './agent-client.mjs';
import { Oracle } from './oracle.mjs';
import { LOCAL_SITES, billOf, startService } from './service.mjs';

let service, worker;

before(async () => {
  // One node has the tunnel, and the other relays.
  service = await startService(2);
  worker = await startWorker(service, { args: LOCAL_SITES });
});

after(async () => {
  await worker?.stop();
  await service?.stop();
});

/** A tenant with the login `shop`. With `hosts` as null, that has no list. */
async function startShop(t, { hosts = ['shop.test'] } = {}) {
  const site = await startLeakySite(t);
  const tenant = await service.newTenant();
  const id = await tenant.save('shop', site.newLogin());
  if (hosts) await tenant.ok('PUT sessions/@shop/hosts', { hosts });
  t.after(() => endBrowser(tenant));
  return { site, tenant, id };
}

async function assertNoBrowserRan(tenant) {
  assert.equal((await tenant.ok('GET browsers')).count, 0);
  assert.deepEqual(await tenant.bill(), billOf({ sessions: 1, minutes: 0 }));
}

test('an agent key needs a list of hosts, also while a member uses the browser', RARE, async (t) => {
  const { site, tenant } = await startShop(t, { hosts: null });
  const agent = await AgentClient.create(tenant, 'shop');
  const { fail } = await agent.connect(t);
  async function assertRefused() {
    const { status, json } = await agent.fetch(`${site.url}/agent`);
    assert.deepEqual([status, json.code], [409, 'hosts_required']);
    assert.match(await fail('open', { url: `${site.url}/agent` }), /hosts/);
    assert.ok(site.requests.every(({ path }) => path !== '/agent'));
  }
  await assertRefused();
  await assertNoBrowserRan(tenant);

  const member = await AgentClient.create(tenant, 'shop', { role: 'member' });
  assert.match((await member.fetch(site.url)).json.body, /Ada/);
  await assertRefused();

  await tenant.ok('PUT sessions/@shop/hosts', { hosts: ['shop.test'] });
  assert.match((await agent.fetch(site.url)).json.body, /Ada/);
  await tenant.ok('DELETE sessions/@shop/hosts');
  await assertRefused();
});

test('listing the tools starts no browser, and the first call starts one that is billed', RARE, async (t) => {
  const { site, tenant } = await startShop(t);
  const agent = await AgentClient.create(tenant, 'shop');
  const { list, call } = await agent.connect(t);
  assert.ok((await list()).includes('open'));
  await assertNoBrowserRan(tenant);

  const oracle = new Oracle();
  for (const use of [() => call('open', { url: site.url }), () => agent.fetch(site.url)]) {
    const result = await oracle.start(use);
    await oracle.end(result, () => endBrowser(tenant));
    await until('the browser has ended', async () => (await tenant.ok('GET browsers')).count === 0);
    assert.deepEqual(await tenant.bill(), billOf({ sessions: 1, minutes: oracle.minutes }));
  }
});

test('two keys share a browser, and each has its own tabs through any gateway', RARE, async (t) => {
  const { site, tenant } = await startShop(t);
  const [near, far] = service.nodes;
  const key = await tenant.newKey({ role: 'agent' });
  const ann = await new AgentClient(key.at(near), 'shop').connect(t);
  const annElsewhere = await new AgentClient(key.at(far), 'shop').connect(t);
  const bob = await (await AgentClient.create(tenant.at(far), 'shop')).connect(t);

  await ann.call('open', { url: `${site.url}/ann1` });
  await annElsewhere.call('open', { url: `${site.url}/ann2`, newTab: true });
  assert.equal(await bob.call('tabs'), '1: no web page (current)');
  await bob.call('open', { url: `${site.url}/bob` });
  for (const input of [{ select: 2 }, { close: 2 }]) assert.match(await bob.fail('tabs', input), /no tab 2/);
  assert.equal(await bob.call('tabs'), `1: ${site.url}/bob (current)`);
  assert.equal(await ann.call('tabs'), `1: ${site.url}/ann1\n2: ${site.url}/ann2 (current)`);
  assert.match(await ann.call('read'), /Ada at \/ann2/);

  const { browsers } = await tenant.ok('GET browsers');
  assert.equal(new Set(browsers.map(({ id }) => id.slice(0, 16))).size, 1);
});

test('the log of calls shows what each key did, the newest first', RARE, async (t) => {
  const { site, tenant } = await startShop(t);
  const browsing = await AgentClient.create(tenant, 'shop', { name: 'browsing' });
  const fetching = await AgentClient.create(tenant.at(service.nodes[1]), 'shop', { name: 'fetching' });
  const { call, fail } = await browsing.connect(t);
  const began = Date.now();
  await call('open', { url: `${site.url}/form?search=private` });
  await fetching.fetch(`${site.url}/orders/0123456789abcdef0123`, { method: 'POST' });
  await fail('open', { url: `http://other.test:${site.port}/away` });
  await fetching.fetch(`${site.url}/compressed?as=zstd`);

  const reader = await tenant.newKey({ role: 'reader' });
  const calls = await until('all calls are listed', async () => {
    const { calls } = await reader.ok('GET sessions/@shop/calls');
    return calls.length >= 4 && calls;
  });
  assert.deepEqual(
    calls.map(({ key, name, tool, host, path, status, outcome }) => [key, name, tool, host + path, status, outcome]),
    [
      [fetching.keyId, 'fetching', 'fetch', 'shop.test/compressed', 200, 'failed'],
      [browsing.keyId, 'browsing', 'open', 'other.test/away', null, 'refused'],
      [fetching.keyId, 'fetching', 'fetch', 'shop.test/orders/*', 200, 'ok'],
      [browsing.keyId, 'browsing', 'open', 'shop.test/form', 200, 'ok'],
    ],
  );
  // A time may be cut to whole seconds.
  for (const { at } of calls) assert.ok(Date.parse(at) > began - 1_000 && Date.parse(at) <= Date.now(), at);
});

test("a login that needs a person makes tools, fetch and health give the console's link", RARE, async (t) => {
  const { site, tenant, id } = await startShop(t);
  const key = await tenant.newKey({ role: 'agent' });
  const agent = new AgentClient(key, 'shop');
  const { call } = await agent.connect(t);
  const link = `${tenant.gateway.http}/console/logins/${id}`;
  assert.ok(!(await call('open', { url: site.url })).includes(link));

  await tenant.psp.report('shop', { site: 'shop.test', status: 'needs_login' });
  const notice = `The login needs a person for shop.test. Ask your user to log in again at ${link}`;
  await until('the tool asks for a person', async () => (await call('read')).startsWith(`${notice}\n`));
  assert.equal((await agent.fetch(site.url)).json.needsLogin, notice);
  const { sites, loginUrl } = await key.ok('GET sessions/@shop/health');
  assert.deepEqual([sites['shop.test'].health, loginUrl], ['needs_login', link]);
  assert.match(await (await fetch(link)).text(), /<!doctype html>/i);

  await endBrowser(tenant);
  await until('the browser has ended', async () => (await tenant.ok('GET browsers')).count === 0);
  assert.ok((await call('open', { url: site.url })).startsWith(notice), 'the first call of a new browser says so, too');
});
