// Lists, tags, expiry, keys, files, watches and the cookie jar of the npm package, with real nodes.
/* global AbortController, Request */

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Agent } from 'undici';
import { PSP, SessionNotFoundError, VersionMismatchError } from '../js/dist/index.js';
import { SessionApi } from '../js/dist/sharing/api.js';
import { Transport } from '../js/dist/transport.js';
import { startCluster } from './support/cluster.mjs';
import { startCookieSite } from './support/cookie-site.mjs';

const [cluster, site] = await Promise.all([startCluster(3), startCookieSite()]);
after(() => Promise.all([cluster.stop(), site.stop()]));
Object.assign(process.env, cluster.env);
const warnings = [];
const psp = new PSP({ onWarning: (warning) => warnings.push(warning), attempts: 20 });
const login = (value) => [{ name: 'sid', value, domain: 'shop.test' }];
const valueOf = async (name, cookie) => (await psp.load(name)).cookies.find((it) => it.name === cookie)?.value;
/** Leads every host to the site. */
const dispatcher = new Agent({
  connect(_, done) {
    const socket = connect(site.port, '127.0.0.1', () => done(null, socket));
  },
});
const visit = async (jar, url, init) => (await jar.fetch(url, { ...init, dispatcher })).json();
const jarOf = (name) => psp.save(name, site.state).then(() => psp.cookieJar(name));

test('tags and expiry are set by a save, outlast the next one, and can be changed', async () => {
  const expires = new Date(Date.now() + 86_400_000);
  const { etag } = await psp.save('tagged', login('1'), { tags: ['a+b'], expires });
  await psp.save('tagged', login('2'), { ifMatch: etag });
  const listed = async (tag) => (await psp.list({ tag })).map((it) => [it.name, it.expires]);
  assert.deepEqual(await listed('a+b'), [['tagged', expires.toISOString()]]);
  await assert.rejects(psp.update('tagged', { tags: [], ifMatch: etag }), VersionMismatchError);
  await psp.lock('tagged', () => psp.update('tagged', { tags: ['c'], expires: 'never' }));
  assert.deepEqual([await listed('a+b'), await listed('c')], [[], [['tagged', undefined]]]);
  assert.equal(await valueOf('tagged', 'sid'), '2');
});

test('status and list show the health of a login that is named by an e-mail address', async () => {
  const name = 'ada+ci@shop.test';
  await psp.save(name, login('1'));
  await psp.report(name, { site: 'shop.test', status: 'needs_login' });
  const { sites, lock } = await psp.lock(name, { holder: 'me' }, () => psp.status(name));
  assert.deepEqual([sites['shop.test'].health, lock.holder], ['needs_login', 'me']);
  const found = await psp.list({ site: 'https://www.shop.test/', health: 'needs_login' });
  assert.deepEqual(found.map((it) => it.name), [name]);
});

test('the error for a missing name has the name', async () => {
  const calls = ['load', 'status', 'createKey', 'cookieJar'].map((method) => psp[method]('shpo'));
  calls.push(psp.watch('shpo').next(), psp.update('shpo', { tags: [] }));
  await Promise.all(calls.map((call) => assert.rejects(call, { name: 'SessionNotFoundError', message: /"shpo"/ })));
});

test('a key opens one login, in its role, and its end ends its watch', async () => {
  await Promise.all(['lent', 'private'].map((name) => psp.save(name, login('1'))));
  const clientWith = async (options) => new PSP({ apiKey: (await psp.createKey('lent', options)).key });
  const reader = await psp.lock('lent', () => clientWith());
  await (await clientWith({ role: 'member' })).save('lent', login('2'));
  assert.equal((await reader.load('lent')).cookies[0].value, '2');
  await assert.rejects(reader.load('private'), SessionNotFoundError);
  await assert.rejects(reader.save('lent', []), { code: 'forbidden' });
  await assert.rejects((await clientWith({ expiresInSeconds: 1 })).watch('lent').next(), { code: 'unauthorized' });
});

test('a file is saved by its path, and an empty one removes no login', async () => {
  const path = join(cluster.folder, 'My Shop=9.json');
  await writeFile(path, JSON.stringify(site.state));
  await psp.save('file', path);
  assert.deepEqual((await psp.load('file')).origins, site.state.origins);
  await writeFile(path, 'shop.test\tFALSE\t/\tFALSE\t0\tsid\t7\n');
  await psp.save('file', pathToFileURL(path), { format: 'netscape' });
  await writeFile(path, '[]\n');
  for (const wrong of [path, cluster.folder, `${path}.json`]) await assert.rejects(psp.save('file', wrong), /The file/);
  assert.equal(await valueOf('file', 'sid'), '7');
});

test('a jar sends and takes cookies as a browser does, and its save keeps the rest of the login', async () => {
  const jar = await jarOf('jar');
  const before = await psp.load('jar');
  assert.deepEqual(await jar.save(), { saved: [], kept: [] });
  for (const [url, cookie] of site.visits) assert.equal((await visit(jar, url)).cookie, cookie, url);
  assert.deepEqual(jar.cookies('https://shop.test').map(({ name }) => name), ['sid', 'tls']);
  assert.deepEqual(await jar.save(), { saved: ['shop.test', 'localhost'], kept: [] });
  const rest = (state) => ({ ...state, cookies: new Set(state.cookies.filter((it) => !/sid|wide|loc/.test(it.name))) });
  assert.deepEqual(rest(await psp.load('jar')), rest(before));
  assert.deepEqual([await valueOf('jar', 'sid'), await valueOf('jar', 'wide')], ['2', undefined]);
});

test('a jar follows redirects as fetch does', async () => {
  const jar = await jarOf('redirects');
  const post = { method: 'POST', body: 'tea', headers: { Authorization: 'a', Cookie: 'own=1' } };
  assert.deepEqual(await visit(jar, new Request('http://mail.test/?status=307&to=/', post)),
    { cookie: 'mail=1; own=1', method: 'POST', body: 'tea', authorization: 'a' });
  assert.deepEqual(await visit(jar, 'http://shop.test/?to=http://mail.test/', post),
    { cookie: 'mail=1', method: 'GET', body: '' });
  assert.equal((await jar.fetch('http://shop.test/?to=/', { dispatcher, redirect: 'manual' })).status, 302);
  await assert.rejects(visit(jar, 'http://shop.test/?to=%23'), /more than 20/);
});

test('a jar replaces no newer login, goes on with it, and brings no deleted one back', async () => {
  const jar = await jarOf('newer');
  await psp.save('newer', login('person'), { sites: ['shop.test'] });
  for (const url of ['http://shop.test/?set=sid=stale', 'http://mail.test/?set=mail=2']) await visit(jar, url);
  assert.deepEqual(await jar.save(), { saved: ['mail.test'], kept: ['shop.test'] });
  assert.match(warnings.at(-1), /shop.test were not saved/);
  assert.equal((await visit(jar, 'http://shop.test/?set=sid=next')).cookie, 'sid=person');
  const both = await psp.lock('newer', () => Promise.all([jar.save(), jar.save()]));
  assert.deepEqual(both, [{ saved: ['shop.test'], kept: [] }, { saved: [], kept: [] }]);
  await visit(jar, 'http://shop.test/?set=sid=late');
  await psp.delete('newer');
  await assert.rejects(jar.save(), SessionNotFoundError);
});

test('a jar makes a first login, and loses no cookie that arrives during a save', async () => {
  const jar = await psp.cookieJar('first', { create: true });
  await visit(jar, 'http://www.shop.test/?set=sid=0');
  let [count, isSaving] = [0, true];
  const saving = jar.save().finally(() => (isSaving = false));
  while (isSaving) {
    assert.equal((await visit(jar, `http://www.shop.test/?set=sid=${count + 1}`)).cookie, `sid=${count++}`);
  }
  assert.deepEqual((await saving).saved, ['shop.test']);
  await jar.save();
  assert.equal(await valueOf('first', 'sid'), String(count));
});

test('a jar sends the stored user agent, unless the request has one', async () => {
  await psp.save('agent', { ...site.state, browserContext: site.document.browserContext });
  const { fetch } = await psp.cookieJar('agent');
  const seen = async (headers) =>
    (await fetch('http://shop.test/?to=/', { headers, dispatcher })).headers.get('seen-agent');
  assert.deepEqual([await seen(), await seen({ 'User-Agent': 'Own/1' })], ['Stored/1', 'Own/1']);
});

for (const saver of ['jar', 'refresh']) {
  test(`the save of a ${saver} keeps the sessionStorage of a PSP client`, async () => {
    const name = `tab-${saver}`;
    await psp.save(name, site.document, { format: 'psp' });
    const jar = await psp.cookieJar(name);
    await visit(jar, 'http://shop.test/?set=sid=2');
    const cookies = jar.cookies('http://shop.test');
    await (saver === 'jar' ? jar.save() : psp.refresh(name, (state) => ({ ...state, cookies })));
    assert.equal(await valueOf(name, 'sid'), '2');
    assert.match(JSON.stringify(await psp.load(name, { format: 'psp' })), /of-the-tab/);
  });
}

test('a jar spends a shared token only under the lock that it was opened in', async () => {
  await psp.save('token', login('1'));
  const api = new SessionApi({ transport: new Transport({}) }, 'token');
  const { generation } = (await api.configure('shop.test', { refresh: ['**/renew'] })).status('shop.test');
  const [early, url] = [await psp.cookieJar('token'), 'http://shop.test/renew?set=sid=2'];
  await assert.rejects(visit(early, 'http://shop.test/?to=/renew'), /inside `lock`/);
  await assert.rejects(visit(early, url, { credentials: 'omit' }), /inside `lock`/);
  await assert.rejects(psp.lock('token', () => visit(early, url)), /inside `lock`/);
  const renew = () => psp.lock('token', async () => {
    const jar = await psp.cookieJar('token');
    await visit(jar, url);
    await jar.save();
  });
  await renew();
  assert.ok((await api.inspect()).status('shop.test').generation > generation, 'browsers learn of the new token');
  await assert.rejects(psp.refresh('token', () => assert.fail('no answer')), /no answer/);
  await assert.rejects(renew(), /may be spent/);
});

test('a save gives an expired name its new expiry', async () => {
  const expires = new Date(Date.now() + 86_400_000);
  for (const createOnly of [false, true]) {
    await psp.save('ended', { cookies: login('1'), timestamps: { expires: '2020-01-01T00:00:00Z' } });
    await psp.save('ended', login('2'), { tags: ['ended'], expires, createOnly });
    assert.deepEqual((await psp.list({ tag: 'ended' })).map((it) => it.expires), [expires.toISOString()]);
    assert.equal(await valueOf('ended', 'sid'), '2');
  }
});

for (const [index, text] of ['{"name": "app", "scripts": {}}', '# Netscape HTTP Cookie File\n\n'].entries()) {
  test(`a file without a login removes none: ${text.trim()}`, async () => {
    const path = join(cluster.folder, `wrong-${index}.txt`);
    await Promise.all([psp.save('right', login('1')), writeFile(path, text)]);
    const refusal = await psp.save('right', path).catch((error) => error);
    assert.equal(await valueOf('right', 'sid'), '1');
    assert.ok(refusal instanceof Error);
  });
}

test('a watch tells of an expiry and a renewal, and ends with its signal', { timeout: 120_000 }, async () => {
  const { etag } = await psp.save('brief', login('1'), { expires: new Date(Date.now() + 1000) });
  const stop = new AbortController();
  const events = psp.watch('brief', { since: etag, signal: stop.signal });
  assert.equal((await events.next()).value.type, 'expired');
  const late = psp.watch('brief', { signal: stop.signal });
  assert.equal((await late.next()).value.type, 'expired');
  await assert.rejects(psp.cookieJar('brief'), { code: 'session_expired' });
  await psp.update('brief', { expires: 'never' });
  for (const each of [events, late]) assert.equal((await each.next()).value.type, 'updated');
  const waiting = events.next();
  stop.abort();
  assert.ok((await waiting).done);
});

test('a watch goes on at another node, with the change that it has missed', { timeout: 120_000 }, async () => {
  await psp.save('watched', login('1'));
  const events = new PSP().watch('watched', { health: true });
  assert.equal((await events.next()).value.type, 'health');
  process.kill(cluster.nodes[0].pid, 'SIGKILL');
  const { etag } = await psp.save('watched', login('2'));
  assert.equal((await events.next()).value.etag, etag);
  await psp.delete('watched');
  const rest = [];
  for await (const { type } of events) rest.push(type);
  assert.deepEqual(rest, ['deleted']);
});
