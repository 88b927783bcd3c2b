// Replays in a real browser, at a site that hides its token or keeps it in a database. All tests are rare.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { chromium } from 'playwright';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { call, open } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
// It sets CHROMIUM.
import './support/programs.mjs';
import { optionsFor } from './support/rotating-site.mjs';

/** Keeps its tokens and their end in a database. `put` writes other records with them. */
const IN_DATABASE = `
const database = new Promise((opened) => Object.assign(indexedDB.open('app'), {
  onupgradeneeded: ({ target }) => target.result.createObjectStore('all', { keyPath: 'id' }),
  onsuccess: ({ target }) => opened(target.result),
}));
const all = async () => (await database).transaction('all', 'readwrite').objectStore('all');
const done = (request) => new Promise((resolve) => (request.onsuccess = () => resolve(request.result)));
const read = async () => (await done((await all()).get('login'))) ?? {};
const put = [];
async function write(answer) {
  const store = await all();
  for (const record of put) store.put(record);
  await done(store.put({ id: 'login', ...answer, ends: Date.now() + 900_000 }));
}`;
/** Hides the token of its login, and never replaces it. */
const HIDDEN = `
const read = () => ({ refresh: atob(localStorage.sealed ?? ''), token: localStorage.access });
function write({ refresh, token }) {
  if (refresh) localStorage.sealed = btoa(refresh);
  localStorage.access = token;
}`;

const app = (storage) => `<!doctype html><link rel="icon" href="data:,"><body><script>${storage}
const getTokens = async (path) =>
  write(await (await fetch(path, { method: 'POST', body: JSON.stringify({ token: (await read()).refresh }) })).json());
const works = async () => (await fetch('/api/me', { method: 'POST', body: (await read()).token })).ok;
const api = async () => (await works()) || (!!(await read()).refresh && getTokens('/api/refresh').then(works));
async function show() {
  document.body.innerHTML = (await api()) ? 'Sign out' : '<button onclick="logIn()">Sign in</button>';
}
const logIn = () => getTokens('/api/login').then(show);
show();
</script>`;

describe('replays', { skip: !process.env.RARE && 'part of `make full`' }, () => {
  let cluster, browser;
  before(async () => {
    cluster = await startCluster(1);
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  });
  after(async () => {
    await browser?.close();
    await cluster?.stop();
  });

  async function setUp(t, storage, members) {
    const [site, name, warnings] = [{ logins: 0, seen: [] }, randomUUID(), []];
    const server = createServer(async (request, response) => {
      const body = await text(request);
      const issue = (others) => response.end(JSON.stringify({ token: (site.access = randomUUID()), ...others }));
      if (request.url === '/api/me') response.writeHead(body === site.access ? 200 : 401).end();
      else if (request.url === '/api/login') issue({ refresh: randomUUID(), number: ++site.logins });
      else if (request.url === '/api/refresh') issue(members(site.seen.push(body)));
      else response.setHeader('Content-Type', 'text/html').end(app(storage));
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => server.close().closeAllConnections());
    site.url = `http://127.0.0.1:${server.address().port}`;
    site.expire = () => (site.access = undefined);
    const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
    const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
    const tab = (work, options) =>
      psp.use(name, browser, { ...optionsFor(site.url), ...options }, async (it) => work(await open(it, site)));
    return { site, name, psp, warnings, tab };
  }

  test('a record that is written with a replayed answer is saved', async (t) => {
    const { site, name, psp, warnings, tab } = await setUp(t, IN_DATABASE, () => ({ refresh: randomUUID() }));
    await tab(async (idle) => {
      await tab((page) => (site.expire(), call(page)));
      await idle.evaluate('put.push({ id: "cart", item: "tea" })');
      assert.ok(await call(idle));
    });
    assert.match(JSON.stringify(await psp.load(name)), /"tea"/);
    assert.deepEqual([site.logins, site.seen.length, warnings], [1, 1, []]);
  });

  test('a hidden `token` that never changes costs a login, and none after the advice is followed', async (t) => {
    const { site, name, warnings, tab } = await setUp(t, HIDDEN, () => ({ expires_in: 1 }));
    await tab(async (page) => {
      site.expire();
      await call(page);
      const end = Date.now() + 1000;
      await until('the answer has expired', () => Date.now() > end);
      site.expire();
      assert.ok(await call(page));
    });
    assert.deepEqual([site.logins, site.seen.length], [2, 1]);
    assert.match(warnings.join(), /never changes, omit `refresh`/);
    await fetch(`${cluster.env.PSP_ENDPOINT}/api/v2/sessions/@${name}/sites`, {
      method: 'PATCH',
      headers: { Authorization: `Bearer ${cluster.env.PSP_API_KEY}`, 'Content-Type': 'application/json' },
      body: JSON.stringify({ site: '127.0.0.1', refresh: [] }),
    });
    for (let count = 0; count < 2; count++) {
      assert.ok(await tab((page) => (site.expire(), call(page)), { refresh: undefined }));
    }
    assert.deepEqual([site.logins, site.seen.length], [2, 3]);
  });
});
