// What each kind of key opens, with a scripted worker.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { RARE, until } from '../program/commands.mjs';
import { Cdp } from './cdp.mjs';
import { ScriptedWorker } from './scripted-worker.mjs';
import { Caller, leaseOf, startService, through } from './service.mjs';

const REFUSED = /\b40[134]\b/;
let service, node, worker;

before(async () => {
  service = await startService(1);
  [node] = service.nodes;
  worker = await ScriptedWorker.start(node, service.workerKey);
});

after(() => service?.stop());

/** A tenant with two logins, of which the first has a browser. */
async function running() {
  const tenant = await service.newTenant();
  const [id, otherId] = [await tenant.save('shop'), await tenant.save('bank')];
  return { tenant, id, otherId, connection: await tenant.connect('shop') };
}

async function opensNoBrowser(caller, { id, connection: { browserId } }) {
  for (const line of [
    `POST sessions/${id}/connect`, `POST ../v1/sessions/${id}/connect`, `GET sessions/${id}/cdp/json/version`,
    `POST sessions/${id}/login-browser`, `POST sessions/${id}/check`, `DELETE sessions/${id}/check`,
    `POST browsers/${browserId}/capture`, `POST browsers/${browserId}/view`, `GET browsers/${browserId}/downloads`,
    `GET browsers/${browserId}/downloads/1`, `DELETE browsers/${browserId}`, `DELETE ../v1/browsers/${browserId}`,
  ]) await caller.refused(REFUSED, line, line.startsWith('POST') ? {} : undefined);
  await caller.refused(REFUSED, `PUT sessions/${id}/check`, { everySeconds: 300 });
  await caller.refused(REFUSED, `PUT sessions/${id}/proxy`, { server: 'proxy.example:8080' });
  await caller.refused(REFUSED, `DELETE sessions/${id}/proxy`);
  await caller.refused(REFUSED, `POST browsers/${browserId}/uploads?name=list.json`, {});
  const headers = { Authorization: `Bearer ${caller.key}`, ...caller.headers };
  for (const path of [`sessions/${id}/cdp`, `browsers/${browserId}/cdp`, `browsers/${browserId}/view`]) {
    await assert.rejects(Cdp.open(`${node.http}/api/v2/${path}`, { headers }), REFUSED, path);
  }
}

test('other tenants, readers and keys for other logins get no browser', RARE, async (t) => {
  const setting = await running();
  const { tenant, id, otherId, connection } = setting;
  const callers = {
    tenant: await service.newTenant(),
    reader: await tenant.newKey({ role: 'reader' }),
    billing: await tenant.newKey({ role: 'billing' }),
    prefix: await tenant.newKey({ prefix: 'bank*' }),
    tag: await tenant.newKey({ tag: 'ci' }),
    session: new Caller(node, (await tenant.ok(`POST sessions/${otherId}/keys`, { role: 'member' })).key),
  };
  for (const [kind, caller] of Object.entries(callers)) {
    await t.test(kind, async () => {
      await opensNoBrowser(caller, setting);
      if (kind !== 'reader') assert.ok(!(await caller.send('GET browsers')).text.includes(id));
    });
  }
  assert.deepEqual((await tenant.ok('GET browsers')).browsers.map((it) => it.id), [connection.browserId]);

  await callers.tenant.save('bank');
  for (const caller of [callers.prefix, callers.session, callers.tenant]) {
    const { browserId, browserWSEndpoint } = await caller.connect('bank');
    await (await Cdp.open(browserWSEndpoint)).send('Browser.getVersion');
    await caller.refused(REFUSED, `POST browsers/${browserId}/capture`, { updateSessionId: id });
  }
});

test('the ticket in an address opens only that address', RARE, async () => {
  const { tenant, id, connection: { browserId, browserWSEndpoint } } = await running();
  const view = through(node, (await tenant.ok(`POST browsers/${browserId}/view`)).url);
  const other = await tenant.connect('bank');
  for (const url of [browserWSEndpoint, view]) {
    assert.ok(!url.includes(tenant.key));
    (await Cdp.open(url)).close();
    await assert.rejects(Cdp.open(url.replace(browserId, other.browserId)), REFUSED);
    const [base] = url.replace('ws', 'http').split('/api/v2/');
    for (const path of [`sessions/${id}`, 'keys', `browsers/${browserId}/downloads`]) {
      assert.match(String((await fetch(`${base}/api/v2/${path}`)).status), REFUSED, path);
    }
  }
  await assert.rejects(Cdp.open(view.replace(/view$/, 'cdp')), REFUSED);
});

test('the browser in which a person logs in has no CDP, capture or downloads', RARE, async () => {
  const { tenant } = await running();
  const { browserId } = await tenant.ok('POST sessions/@shop/login-browser', { url: 'https://shop.example/' });
  await assert.rejects(Cdp.open(`${node.http}/k/${tenant.key}/api/v2/browsers/${browserId}/cdp`), REFUSED);
  await tenant.refused(REFUSED, `POST browsers/${browserId}/capture`, {});
  await tenant.refused(REFUSED, `GET browsers/${browserId}/downloads`);
});

test('the worker key alone opens no login, and no other key opens a tunnel', RARE, async () => {
  const setting = await running();
  for (const path of [`sessions/${setting.id}`, 'sessions/@shop', 'sessions', 'browsers', 'tenant']) {
    await worker.caller.refused(/401/, `GET ${path}`);
  }
  await opensNoBrowser(worker.caller, setting);
  await assert.rejects(ScriptedWorker.start(node, setting.tenant.key), /401/);
});

test("a lease's token opens its login, and no other login or route", RARE, async () => {
  const [setting, foreign] = [await running(), await running()];
  const { id, otherId, connection } = setting;
  const store = worker.store(connection);
  assert.equal((await store.ok(`GET sessions/${id}`)).cookies[0].value, 'secret');
  await store.ok(`PUT sessions/${id}`, { description: 'saved' });
  for (const other of [otherId, '@bank', '@new', foreign.id]) {
    for (const part of ['', '/sites', '/revisions']) await store.refused(REFUSED, `GET sessions/${other}${part}`);
    await store.refused(REFUSED, `PUT sessions/${other}`, { cookies: [] });
  }
  for (const path of ['sessions', 'search', 'events', 'browsers', 'tenant', 'keys', 'usage', 'audit', 'analytics']) {
    await store.refused(REFUSED, `GET ${path}`);
  }
  for (const part of ['keys', 'erase', 'move', 'rollback', 'reveal']) {
    await store.refused(REFUSED, `POST sessions/${id}/${part}`, {});
  }
  await store.refused(REFUSED, 'POST sessions', { name: 'new' });
  await store.refused(REFUSED, `PUT sessions/${id}/name`, { name: 'new' });
  await store.refused(REFUSED, `DELETE sessions/${id}`);
  await store.refused(REFUSED, `GET sessions/${id}/proxy`);
  await opensNoBrowser(store, setting);

  const token = store.headers['PSP-Lease'];
  const damaged = token.slice(0, 30) + (token[30] === 'a' ? 'b' : 'a') + token.slice(31);
  for (const [key, lease] of [[token, token], [foreign.tenant.key, token], [service.workerKey, damaged]]) {
    await new Caller(node, key, { 'PSP-Lease': lease }).refused(REFUSED, `GET sessions/${id}`);
    await new Caller(node, key).refused(REFUSED, 'POST workers/lease', { token: lease, minutes: 1 });
  }
});

test('a worker of release 0.11.0 gets no login that has a proxy, and loses one that gets it', RARE, async () => {
  const { tenant, connection } = await running();
  const leases = worker.leases.size;
  for (const name of ['shop', 'bank']) {
    await tenant.ok(`PUT sessions/@${name}/proxy`, { server: 'proxy.example:8080' });
    for (const route of ['connect', 'check', 'login-browser']) {
      const { status, text } = await tenant.send(`POST sessions/@${name}/${route}`, {});
      assert.match(`${status} ${text}`, /^501 .*workers are too old/);
    }
  }
  assert.ok(worker.leases.get(leaseOf(connection)).hasEnded);
  assert.deepEqual([worker.leases.size, (await tenant.ok('GET browsers')).count], [leases, 0]);
  await tenant.ok('DELETE sessions/@bank/proxy');
  assert.match((await tenant.connect('bank', { locale: 'de-CH' })).warnings[0], /too old for .*`locale`/);
});

test('`create` makes only what its key could save, and a refusal makes nothing', RARE, async () => {
  const { tenant, otherId } = await running();
  const prefix = await tenant.newKey({ prefix: 'bank*' });
  const session = new Caller(node, (await tenant.ok(`POST sessions/${otherId}/keys`, { role: 'member' })).key);
  for (const caller of [prefix, session, await tenant.newKey({ role: 'reader' })]) {
    await caller.refused(REFUSED, 'POST sessions/@new/connect', { create: true });
    await caller.refused(REFUSED, 'POST sessions/@new/login-browser', { create: true, url: 'https://shop.example' });
  }
  await tenant.refused(/400/, 'POST sessions/@new/connect', { create: true, proxy: 'ftp://proxy.example' });
  await tenant.refused(/400/, 'POST sessions/@new/login-browser', { create: true });
  await tenant.refused(/404/, 'GET sessions/@new');
  assert.deepEqual((await prefix.connect('bank-2', { create: true })).session.cookies, []);
  assert.equal((await session.connect('bank', { create: true })).session.cookies[0].value, 'secret');
});

test('a lease is not renewed after its end, a deletion or a suspension', RARE, async () => {
  for (const change of [
    ({ tenant, connection }) => tenant.end(connection),
    ({ tenant }) => tenant.ok('DELETE sessions/@shop'),
    ({ tenant }) => service.pspd(`tenant set ${tenant.name} --suspended true`),
  ]) {
    const setting = await running();
    assert.equal(await worker.report(setting.connection, 1), 200);
    await change(setting);
    assert.match(String(await worker.report(setting.connection, 1)), /40[134]|410/, String(change));
  }
});

test("a revoked worker key loses its tunnel and its leases, and another key's worker stays", RARE, async () => {
  const [{ tenant, id, connection }, newKey] = [await running(), randomUUID()];
  writeFileSync(service.keyFile, `${service.workerKey}\n${newKey}\n`);
  const successor = await until('the new key works', () => ScriptedWorker.start(node, newKey));
  writeFileSync(service.keyFile, `${newKey}\n`);
  await worker.closed;
  await worker.store(connection).refused(/401/, `GET sessions/${id}`);
  assert.equal(await worker.report(connection, 1), 401);
  await assert.rejects(ScriptedWorker.start(node, service.workerKey), /401/);
  assert.equal(await successor.report(await tenant.connect('bank'), 1), 200);
});
