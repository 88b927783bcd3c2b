// The rules of sharing that need neither a node nor a browser.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { PSP, PSPError } from '../js/dist/index.js';
import { SessionApi } from '../js/dist/sharing/api.js';
import { Callbacks } from '../js/dist/sharing/callbacks.js';
import { Frames, newMark } from '../js/dist/sharing/chromium/frames.js';
import { credentialsOf, hasRefreshToken, stateFields } from '../js/dist/sharing/credentials.js';
import { Driver } from '../js/dist/sharing/driver.js';
import { matches } from '../js/dist/sharing/patterns.js';
import { PlaywrightAdapter } from '../js/dist/sharing/playwright/adapter.js';
import { purposeOf, withValue } from '../js/dist/sharing/protocol/requests.js';
import { cookie, jar, storage } from './sharing/scripted.mjs';

const url = 'https://shop.example/api/refresh';
const browser = { newContext: assert.fail, browserType: () => ({ name: () => 'chromium' }) };
const request = (path, body = '') =>
  ({ url: new URL(path, url).href, method: body ? 'POST' : 'GET', headers: {}, body });

test('the package and the server agree on what a credential is', () => {
  const vectors = JSON.parse(readFileSync(new URL('sharing/credentials.json', import.meta.url), 'utf8'));
  for (const [kind, list] of Object.entries(vectors)) {
    for (const { name, value, httpOnly, isCredential, isRefreshToken } of list) {
      const state = kind === 'cookies' ? jar(cookie(name, value, { httpOnly })) : storage({ [name]: value });
      assert.deepEqual([credentialsOf(state).length > 0, hasRefreshToken(state)], [isCredential, isRefreshToken], name);
    }
  }
});

test('a refresh token is found in Base64, under a telling key, and in both encodings of a database', () => {
  const records = [{ key: 'refreshToken', value: 'second' }, { valueEncoded: { o: [{ k: 'refresh', v: 'third' }] } },
    { valueEncoded: ['o', 'refresh', 'fourth'] }];
  const state = storage({ auth: `base64-${btoa('{"refresh_token": "first"}')}`,
    'ada-refreshtoken-app': '{"secret": "fifth"}' });
  state.origins[0].indexedDB = [{ name: 'app', stores: [{ name: 'all', records }] }];
  const found = stateFields(state).filter(({ name, value }) => /refresh/i.test(name) && !/refresh/i.test(value));
  assert.deepEqual(found.map(({ value }) => value), ['first', 'fifth', 'second', 'third', 'fourth']);
});

test('a request says whether it signs in, may refresh, or only refreshes', () => {
  const graphql = (query) => JSON.stringify({ query });
  const cases = {
    changesUser: [['/session', 'user[password]=x'], ['/token', 'grant_type=authorization_code&code=1'], ['/sign-out'],
      ['/back?code=01234567&state=01234567'], ['/?_switch_user=bob'], ['/auth/callback/email?token=01234567'],
      ['/?_task=logout'], ['/login', 'email=a'], ['/graphql', graphql('mutation { logout { ok } }')]],
    onlyRefreshes: [['/login/oauth', 'grant_type=refresh_token&refresh_token=1'],
      ['/api/token/refresh/', '{"refresh": "1"}'],
      ['/api/refresh']],
    mayRefresh: [['/graphql', graphql('mutation { refreshToken { token } }')], ['/plans/renew', 'plan=pro'],
      ['/feed/refresh', 'page=2']],
    none: [['/login'], ['/address', 'state=CA&code=94103'], ['/users', 'password=a&password_confirmation=a'],
      ['/account/login-history'], ['/catalog-outlet'], ['/api/tokens', 'name=ci'], ['/search?query=refresh'],
      ['/graphql', graphql('{ feed { refreshedAt } }')]],
  };
  for (const [expected, requests] of Object.entries(cases)) {
    for (const [path, body] of requests) {
      const purpose = purposeOf(request(path, body), []);
      assert.equal(Object.keys(cases).find((name) => purpose[name]) ?? 'none', expected, path);
    }
  }
});

test('a successor is written as its field needs it, and only there', () => {
  const swapped = (path, body) => {
    const sent = request(path, body);
    return withValue(sent, purposeOf(sent, []).fields.find(({ name }) => name === 'rt'), 'a+b/c=');
  };
  assert.equal(swapped('/', 'was=old&rt=old').body, 'was=old&rt=a%2Bb%2Fc%3D');
  assert.equal(swapped('/', '{"rt": "old"}').body, '{"rt": "a+b/c="}');
  assert.equal(swapped('/?rt=old').url, 'https://shop.example/?rt=a%2Bb%2Fc%3D');
});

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

test('a pattern matches with or without the query', () => {
  for (const pattern of ['**/api/refresh', 'https://*.example/**/api/{token,refresh}', '**/refresh?t=*']) {
    assert.ok(matches(pattern, `${url}?t=1`), pattern);
  }
  for (const pattern of ['*/refresh', '**/api', '**/api.refresh', '**/{']) assert.ok(!matches(pattern, url), pattern);
  assert.ok(!matches('**/api/refresh', 'https://shop.example/log?failed=/api/refresh'));
  assert.ok(matches('**/rpc?to=*/refresh', 'https://shop.example/rpc?to=api/refresh'));
  assert.ok(matches('https://Shop.example:443/Refresh', 'https://shop.example/Refresh'));
});

test('a save gives up its key when the slot has no room for it', async () => {
  const send = async ({ idempotencyKey }) => {
    if (idempotencyKey) throw new PSPError('full', { code: 'too_many_requests', status: 429, retryAfter: 3600 });
    return { text: '{}', headers: new Map([['etag', '"1.2"']]) };
  };
  const api = new SessionApi({ transport: { send } }, 'shop');
  assert.equal((await api.save('token', {}, { sites: ['shop.example'] })).version, '1.2');
});

/** The callbacks in a browser whose tabs are blank. */
function callbacks(check, newPage = async () => ({ url: () => 'about:blank', frames: () => [], async close() {} })) {
  const context = { on: () => context, pages: () => [], addInitScript() {}, newPage, async close() {} };
  const blank = { ...browser, newContext: async () => context };
  const adapter = Object.assign(new PlaywrightAdapter(blank, { check }, 1), { engine: { async settled() {} } });
  return new Callbacks(adapter, Object.assign(new Driver(adapter, {}), { context }), {});
}

test('`check` is repeated after the page has come to rest, and its timeout on a blank page names `url`', async () => {
  let tries = 0;
  assert.ok((await callbacks(() => ++tries > 5).check()).isLoggedIn);
  const late = () => Promise.reject(Object.assign(new Error('late'), { name: 'TimeoutError' }));
  await assert.rejects(callbacks(late).check(), /failed on a blank page: pass `url`/);
});

test('a check that returns a locator or a method is refused', async () => {
  for (const it of [{ waitFor() {} }, () => true]) await assert.rejects(callbacks(() => it).check(), /always true/);
});

test('a page that never opens ends the login', async () => {
  await assert.rejects(callbacks(undefined, () => new Promise(() => {})).logIn(undefined, {}), /Cannot open a page/);
});

test('an agent finds its context while those of others close', { timeout: 5_000 }, async () => {
  const mark = newMark();
  async function send(method, { browserContextId } = {}) {
    if (method === 'Target.getBrowserContexts') return { browserContextIds: ['older', 'own', 'newer'] };
    return browserContextId === 'own' ? { cookies: [mark] } : new Promise(() => {});
  }
  assert.equal(await new Frames({ send }).idOf(mark), 'own');
});
