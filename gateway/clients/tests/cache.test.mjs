// The cache of loaded logins: with a real node, and with scripted answers for races and for the clock.

import assert from 'node:assert/strict';
import { after, beforeEach, test } from 'node:test';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { LoginCache } from '../js/dist/cache.js';
import { PSP } from '../js/dist/index.js';
import { startRelay } from './support/relay.mjs';

const { url, node, key, stop } = await startRelay();
after(stop);
const client = (options) => new PSP({ endpoint: url, apiKey: key, onWarning() {}, ...options });
const other = client({ endpoint: node, cacheBytes: 0 });
const loads = async () => (await fetch(`${url}/loads`)).text();
beforeEach(loads);

const login = (value, { expires = -1, bytes = 1 } = {}) => ({
  cookies: [{ name: 'sid', value, domain: 'shop.test', path: '/', expires, httpOnly: true, secure: true }],
  origins: [{ origin: 'https://shop.test', localStorage: [{ name: 'cart', value: 'x'.repeat(bytes) }] }],
});
const load = (psp, name) => psp.load(name);
const valueOf = async (psp, name) => (await load(psp, name)).cookies[0].value;

async function call(method, path, body, more = {}) {
  const headers = { Authorization: `Bearer ${key}`, 'Content-Type': 'application/json', ...more };
  const response = await fetch(`${node}/api/v2${path}`, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, text);
  return text && JSON.parse(text);
}

test('an unchanged login is sent once, and callers share no objects', async () => {
  const psp = client();
  await other.save('same', login('a', { bytes: 65_536 }));
  for (let round = 0; round < 3; round++) {
    const state = await load(psp, 'same');
    assert.deepEqual(state, await other.load('same'));
    state.cookies[0].value = 'changed';
  }
  assert.equal(await loads(), '200 ?304 ?304');
});

test('a load sees a save and a rollback by another client', async () => {
  const psp = client();
  const { etag } = await other.save('changed', login('a'));
  await load(psp, 'changed');
  await other.save('changed', login('b'));
  assert.equal(await valueOf(psp, 'changed'), 'b');
  await other.rollback('changed', etag);
  assert.equal(await valueOf(psp, 'changed'), 'a');
  assert.equal(await loads(), '200 ?200 ?200');
});

test('a new session with the same name and version is not taken for the deleted or erased one', async () => {
  const psp = client();
  for (const [value, method, route] of [['a', 'DELETE', ''], ['b', 'POST', '/erase'], ['c', 'POST', '/erase']]) {
    await other.save('again', login(value));
    assert.equal(await valueOf(psp, 'again'), value);
    await call(method, `/sessions/@again${route}`);
  }
  await assert.rejects(load(psp, 'again'));
});

test('sharing, which loads by id, uses the cache and sees a new session of the name', async () => {
  const psp = client();
  const shared = async () => (await psp.refresh('shared', (state) => state)).cookies[0].value;
  for (const value of 'ab') {
    await other.save('shared', login(value));
    assert.deepEqual([await shared(), await shared(), await loads()], [value, value, '200 ?304']);
    await other.delete('shared');
  }
});

const DELETIONS = {
  itself: (psp, name) => psp.delete(name),
  async refusal(psp, name) {
    await other.delete(name);
    await assert.rejects(psp.history(name), { status: 404 });
  },
  async watch(psp, name) {
    for await (const { type } of psp.watch(name, { since: '0.0' })) if (type === 'updated') await other.delete(name);
  },
};
for (const [name, remove] of Object.entries(DELETIONS)) {
  test(`a client drops a login when it learns of its deletion: ${name}`, async () => {
    const psp = client();
    await other.save(name, login('a'));
    await load(psp, name);
    await remove(psp, name);
    await other.undelete(name);
    await load(psp, name);
    assert.equal(await loads(), '200 200');
  });
}

test('a revoked key gets no kept login', async () => {
  await other.save('revoked', login('a'));
  const made = await call('POST', '/keys', { name: 'agent', role: 'member' });
  const psp = client({ apiKey: made.key });
  await load(psp, 'revoked');
  await call('DELETE', `/keys/${made.id}`);
  await until('the key is refused', () => load(psp, 'revoked').then(() => false, ({ status }) => status === 401));
});

test('a login that its client has encrypted since is not given out in plain', async () => {
  const psp = client();
  await other.save('sealed', login('a'));
  await load(psp, 'sealed');
  const encryption = { algorithm: 'AES-256-GCM', encryptedFields: ['cookies', 'origins'] };
  await other.save('sealed', { cookies: 'c2VhbGVk', origins: 'c2VhbGVk', encryption }, { format: 'psp' });
  assert.deepEqual(await psp.get('sealed'), await other.get('sealed'));
  assert.equal(await loads(), '200 ?200');
});

test('`get` warns of a spent refresh token, although the version is the same', async () => {
  const psp = client();
  await other.save('spent', login('a'));
  const { etag } = await psp.get('spent');
  await other.lock('spent', async ({ token }) => {
    const [path, site, lock] = ['/sessions/@spent/refresh', 'shop.test', { 'PSP-Lock': token }];
    await call('POST', path, { site, generation: 1 }, lock);
    await call('PUT', path, { site, answer: { url: `https://${site}/`, status: 200, headers: [], body: '' } }, lock);
  });
  const loaded = await psp.get('spent');
  assert.equal(loaded.etag, etag);
  assert.match(loaded.warnings.join(), /token is spent/);
});

test('the least recently used login makes room, a larger one than the cache does not, and 0 keeps none', async () => {
  for (const name of 'abcd') await other.save(name, login(name, { bytes: name === 'd' ? 60_000 : 20_000 }));
  const [psp, without] = [client({ cacheBytes: 100_000 }), client({ cacheBytes: 0 })];
  for (const name of 'abacddab') assert.equal(await valueOf(psp, name), name);
  assert.equal(await loads(), '200 200 ?304 200 200 200 ?304 200');
  for (const name of 'aa') await load(without, name);
  assert.equal(await loads(), '200 200');
  for (const cacheBytes of [-1, 0.5, Infinity]) assert.throws(() => client({ cacheBytes }), /cacheBytes/);
  const warnings = [];
  client({ cacheBytes: false, onWarning: (text) => warnings.push(text) });
  assert.match(warnings.join(), /cacheBytes/);
});

const { Headers } = globalThis;
const REQUEST = { method: 'GET', name: 'shop' };
const answer = (status, headers, state) =>
  ({ status, headers: new Headers({ date: new Date(0).toUTCString(), ...headers }), text: JSON.stringify(state) });
const full = (etag, headers) => answer(200, { etag, ...headers }, login(etag, { expires: 1000 }));

test('a login is sent again if a 304 could hide a warning or another conversion', async (t) => {
  const again = async (first, headers, meanwhile) => {
    const cache = new LoginCache();
    await cache.load(REQUEST, () => full('kept', first));
    meanwhile?.(cache);
    const send = ({ ifNoneMatch }) => (ifNoneMatch ? answer(304, headers) : full('sent'));
    return (await cache.load(REQUEST, send)).headers.get('etag');
  };
  assert.equal(await again(), 'kept');
  assert.equal(await again({ 'psp-warning': 'spent' }), 'sent');
  for (const headers of [{ 'psp-warning': 'spent' }, { date: new Date(999_000).toUTCString() }, { date: '' }]) {
    assert.equal(await again({}, headers), 'sent');
  }
  assert.equal(await again({}, {}, (cache) => cache.noteRefusal('another', 401)), 'sent');
  assert.equal(await again({}, {}, () => t.mock.method(performance, 'now', () => Infinity)), 'sent');
});

test('a late 304 gives the login that it confirms, and a late answer brings no deleted one back', async () => {
  const cache = new LoginCache();
  const first = await cache.load(REQUEST, () => full('a'));
  assert.equal(await cache.load(REQUEST, () => cache.load(REQUEST, () => full('b')).then(() => answer(304))), first);
  for (const late of [answer(304), full('c')]) {
    const loading = cache.load(REQUEST, () => late);
    cache.forget('shop');
    await loading;
    await cache.load(REQUEST, ({ ifNoneMatch }) => (ifNoneMatch ? assert.fail('it was kept') : full('d')));
  }
});
