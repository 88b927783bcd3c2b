// The rules of sharing that need neither a node nor a browser.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { PSP, PSPError } from '../js/dist/index.js';
import { bridge, headersFor, textOf } from '../js/dist/sharing/answers.js';
import { SessionApi } from '../js/dist/sharing/api.js';
import { logIn, passes } from '../js/dist/sharing/playwright/callbacks.js';
import { matches } from '../js/dist/sharing/patterns.js';
import { divergence } from '../js/dist/sharing/replayed.js';
import {
  Step, TokenHistory, hasExpired, losesLogin, losesSecret, rotates, spendsNothing,
} from '../js/dist/sharing/tokens.js';

const url = 'https://shop.example/api/refresh';
const request = (body, cookie = '') => ({ url, method: 'POST', headers: { cookie }, body });
const answer = (json, headers = {}) => ({
  url,
  status: 200,
  headers: Object.entries(headers).map(([name, value]) => ({ name, value })),
  body: Buffer.from(JSON.stringify(json)).toString('base64'),
});
const storage = (entries) => ({
  cookies: [],
  origins: [{ origin: url, localStorage: Object.entries(entries).map(([name, value]) => ({ name, value })) }],
});
const browser = { newContext: assert.fail };

test('a server without sharing gets no save, and wrong options reach no server', async (t) => {
  const methods = [];
  const server = createServer(({ method }, response) => {
    methods.push(method);
    response.writeHead(404).end('{"code": "route_not_found", "error": "No such route"}');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const psp = new PSP({ endpoint: `http://127.0.0.1:${server.address().port}`, apiKey: 'key' });
  const wrong = [{ refesh: '**' }, { refresh: '/api' }, { refresh: /x/ }, { sites: [] }, { sites: 'a' }, { url: 'a' }];
  for (const options of wrong) {
    await assert.rejects(psp.use('shop', browser, options, assert.fail), { code: 'invalid_argument' });
  }
  const unsupported = { code: 'sharing_unsupported' };
  await assert.rejects(psp.save('shop', [], { sites: ['shop.example'] }), unsupported);
  await assert.rejects(psp.save('shop', [], { base: '"1.1"' }), unsupported);
  await assert.rejects(psp.use('shop', browser, assert.fail), unsupported);
  await assert.rejects(psp.refresh('shop', assert.fail), unsupported);
  await assert.rejects(psp.lock('shop', assert.fail), unsupported);
  assert.deepEqual(methods, ['GET', 'GET', 'GET', 'GET', 'POST']);
});

test('a pattern matches with or without the query, and other grants pass', () => {
  for (const pattern of ['**/api/refresh', 'https://*.example/**/api/{token,refresh}', '**/refresh?t=*']) {
    assert.ok(matches(pattern, `${url}?t=1`), pattern);
  }
  for (const pattern of ['*/refresh', '**/api', '**/api.refresh', '**/{']) assert.ok(!matches(pattern, url), pattern);
  assert.ok(spendsNothing(request('grant_type=authorization_code&code=1')));
  assert.ok(!spendsNothing(request('grant_type=refresh_token')));
});

test('several answers become one, if they cover the gap', () => {
  const stored = [
    { generation: 2, ...answer({ access: 'a2', refresh: 'r2' }, { 'Set-Cookie': 'a=2' }) },
    { generation: 3, ...answer({ access: 'a3' }, { 'Set-Cookie': 'b=3', 'Content-Encoding': 'gzip' }) },
  ];
  const joined = bridge(stored, `${url}?t=1`, { from: 1, to: 3 });
  assert.deepEqual(JSON.parse(textOf(joined)), { access: 'a3', refresh: 'r2' });
  const headers = { 'set-cookie': 'a=2\nb=3', 'access-control-allow-origin': 'https://shop.example' };
  assert.deepEqual(headersFor(joined, undefined), headers);
  assert.equal(bridge(stored, url, { from: 0, to: 3 }), undefined);
  assert.equal(bridge(stored, `${url}/other`, { from: 1, to: 3 }), undefined);
});

test('a state shows an answer only with the new token', () => {
  for (const [sent, got] of [['refresh_token', 'refreshToken'], ['token', 'token'], ['token', 'refresh']]) {
    const step = new Step(request(`${sent}=r1`), answer({ [got]: 'r2', access: 'a2' }), storage({ r: 'r1' }));
    const states = [{ r: 'r1' }, { r: 'r1', a: 'a2' }, { theme: 'dark' }, {}, { r: '{"t": "r2"}' }];
    const shown = states.map((entries) => step.isShownBy(storage(entries), 60_000, true));
    assert.deepEqual(shown, [false, false, false, false, true]);
  }
});

test('storage that cannot be read shows an answer if it has changed, and its page has had time', () => {
  const step = new Step(request('refresh_token=r1'), answer({ refresh_token: 'r2' }), storage({ sealed: 'x' }));
  const cases = [['x', 4_000, true], ['yz', 10, true], ['yz', 4_000, false], ['yz', 4_000, true]];
  const shown = cases.map(([sealed, ...page]) => step.isShownBy(storage({ sealed }), ...page));
  assert.deepEqual(shown, [false, false, false, true]);
});

test('the token in a request counts more than the generation of its page', () => {
  const history = new TokenHistory();
  const rotated = answer({ refresh: 'r2' }, { 'set-cookie': 'sid=s2' });
  history.record(new Step(request('refresh=r1', 'sid=s1'), rotated, storage({})), { from: 1, to: 2 });
  assert.equal(history.generationOf(request('refresh=r1', 'sid=s2'), 2), 1);
  assert.equal(history.generationOf(request('refresh=r2', 'sid=s2'), 1), 2);
});

test('an answer expires with its JWT, its expires_in or its cookie', () => {
  const date = new Date(0).toUTCString();
  const access = `eyJhbGc.${Buffer.from('{"exp": 60}').toString('base64url')}.signature`;
  const cookie = { date, 'set-cookie': 'access=a1; Max-Age=60' };
  for (const it of [answer({ access }), answer({ expires_in: 60 }, { date }), answer({}, cookie)]) {
    assert.deepEqual([hasExpired(it, 59_000), hasExpired(it, 60_000)], [false, true]);
  }
  assert.ok(!hasExpired(answer({}, { date, 'set-cookie': 'access=gone; Max-Age=0' }), 29_000));
});

test('an answer that names no end is good for 30 seconds', () => {
  const it = answer({ access: 'a1' }, { date: new Date(0).toUTCString() });
  assert.deepEqual([hasExpired(it, 29_000), hasExpired(it, 30_000)], [false, true]);
});

test('a logout is told from a rotation', () => {
  const jar = (name, value) => ({ cookies: [{ name, value }], origins: [] });
  const judge = (later) => [losesLogin, losesSecret, rotates].map((rule) => rule(jar('refresh', 'r1'), later));
  assert.deepEqual(judge(jar('visitor', 'v1')), [true, true, false]);
  assert.deepEqual(judge(jar('refresh', 'r2')), [false, false, true]);
});

test('a save gives up its key when the slot has no room for it', async () => {
  const send = async ({ idempotencyKey }) => {
    if (idempotencyKey) throw new PSPError('full', { code: 'too_many_requests', status: 429, retryAfter: 3600 });
    return { text: '{}', headers: new Map([['etag', '"1.2"']]) };
  };
  const api = new SessionApi({ transport: { send } }, 'shop');
  assert.equal((await api.save('token', {}, { sites: ['shop.example'] })).version, '1.2');
});

test('`check` is repeated after the page has come to rest, and its timeout on a blank page names `url`', async () => {
  let tries = 0;
  assert.ok(await passes({}, () => ++tries > 5, async () => {}));
  const late = () => Promise.reject(Object.assign(new Error('late'), { name: 'TimeoutError' }));
  await assert.rejects(passes({ url: () => 'about:blank' }, late), /pass `url`/);
});

test('a page that never opens ends the login', async () => {
  const context = { on() {}, pages: () => [], newPage: () => new Promise(() => {}) };
  await assert.rejects(logIn(context, {}, { patterns: [], timeoutMs: 1 }), /Cannot open a page/);
});

test('close times of two agents are equal only in a place that is named like that of a token', () => {
  const differs = (name) => {
    const [before, ours, theirs] = ['1790000000', '1790000901', '1790000902'].map((value) =>
      ({ cookies: [], origins: [{ origin: 'https://auth.example', localStorage: [{ name, value }] }] }));
    const replayed = { baseline: before, prior: before, before, ours, theirs, ageMs: 0, outdated: new Set() };
    return divergence(replayed).isOursAhead;
  };
  const own = ['due', 'exportedAt', 'authoredAt', 'friends'];
  assert.deepEqual([...own, 'expires_at', 'accessExp', 'iat', 'lastRefresh', 'validUntil'].filter(differs), own);
});
