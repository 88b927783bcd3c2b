// A real browser's login survives the loss of a node.
//
//   PSPD=PROGRAM node login_survives.mjs
//
// Chromium logs in to a small site that keeps the login in a cookie, in localStorage and in IndexedDB. Its
// storageState is stored through node 0 of a fresh three-node cluster; the leader of the session's shard is killed
// with SIGKILL; another node returns it; a new browser starts from it and is logged in. The storageState that comes
// back, and the one that the new browser gives, equal the first as JSON. Prints what it did; exits non-zero at the
// first thing that is not so. Needs the path of Chromium in CHROMIUM, which `. .ci/env` sets.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { chromium } from 'playwright-core';
import { startCluster } from '../../gateway/clients/tests/support/cluster.mjs';
import { cleanup, executablePath, main, say, until } from './cluster.mjs';

const PAGE = `<!doctype html><title>site</title><h1 id="who">...</h1><script>
const open = () => new Promise((resolve, reject) => {
  const request = indexedDB.open('accounts', 3);
  request.onupgradeneeded = () => {
    const people = request.result.createObjectStore('people', { keyPath: 'id' });
    people.createIndex('byName', ['name', 'when'], { unique: false });
    request.result.createObjectStore('notes', { autoIncrement: true });
  };
  request.onsuccess = () => resolve(request.result);
  request.onerror = () => reject(request.error);
});
const done = (transaction) => new Promise((resolve, reject) => {
  transaction.oncomplete = resolve;
  transaction.onerror = () => reject(transaction.error);
});
async function login() {
  await fetch('/login', { method: 'POST' });
  localStorage.setItem('token', 'local \\u00e9 \\ud83d\\ude00 "quoted"');
  const database = await open();
  const transaction = database.transaction(['people', 'notes'], 'readwrite');
  transaction.objectStore('people').put({ id: 1, name: 'Ada', when: new Date(0), bytes: new Uint8Array([1, 2, 3]), big: 10n, nan: NaN });
  transaction.objectStore('notes').add('plain');
  transaction.objectStore('notes').add({ nested: [1, null, { deep: true }] });
  await done(transaction);
  database.close();
}
async function whoami() {
  const cookie = await (await fetch('/whoami')).text();
  const local = localStorage.getItem('token');
  const database = await open();
  const transaction = database.transaction(['people', 'notes']);
  const get = (request) => new Promise((resolve) => { request.onsuccess = () => resolve(request.result); });
  const ada = await get(transaction.objectStore('people').get(1));
  const notes = await get(transaction.objectStore('notes').count());
  database.close();
  return { cookie, local, name: ada?.name, when: ada?.when?.getTime(), bytes: ada && [...ada.bytes], big: ada?.big?.toString(), nan: Number.isNaN(ada?.nan), notes };
}
</script>`;

/** The site: a login is a cookie that the server made. */
async function startSite() {
  const secret = Math.random().toString(36).slice(2);
  const server = createServer((request, response) => {
    if (request.url === '/login') {
      const month = new Date(Date.now() + 30 * 86_400_000).toUTCString();
      response.setHeader('Set-Cookie', [`login=${secret}; Path=/; HttpOnly; SameSite=Lax; Expires=${month}`, 'theme=dark; Path=/']);
      response.end('in');
    } else if (request.url === '/whoami') {
      response.end(request.headers.cookie?.includes(`login=${secret}`) ? 'logged in' : 'stranger');
    } else {
      response.setHeader('Content-Type', 'text/html; charset=utf-8');
      response.end(PAGE);
    }
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return { server, url: `http://127.0.0.1:${server.address().port}/` };
}

const LOGGED_IN = {
  cookie: 'logged in',
  local: 'local \u00e9 \u{1f600} "quoted"',
  name: 'Ada',
  when: 0,
  bytes: [1, 2, 3],
  big: '10',
  nan: true,
  notes: 2,
};

/** A browser of its own, with this state if there is one; its page, and a way to look at its state. */
async function browse(url, storageState) {
  const browser = await chromium.launch({ executablePath, args: ['--no-sandbox', '--disable-dev-shm-usage'] });
  const context = await browser.newContext({ storageState });
  const page = await context.newPage();
  await page.goto(url);
  return { browser, page, state: () => context.storageState({ indexedDB: true }) };
}

/** The node that leads the shard of a session, as its own report says. */
async function leaderOf(cluster, id) {
  // Ten bits of region, then fourteen of slot; shards are contiguous ranges of slots.
  const place = parseInt(id.replaceAll('-', '').slice(0, 6), 16);
  const [region, slot] = [place >> 14, place & 0x3fff];
  return until('the shard has a leader', async () => {
    for (const node of cluster.nodes) {
      const report = await (await fetch(`${node.admin}/admin/v1/cluster`)).json();
      const name = `r${region}-s${Math.floor((slot * report.shards) / 0x4000)}`;
      const group = report.groups.find(({ group }) => group === name);
      if (group?.leader === report.node) return node;
    }
    return undefined;
  });
}

async function run() {
  const site = await startSite();
  cleanup.push(() => site.server.close());
  const cluster = await startCluster(3);
  cleanup.push(cluster.stop);
  say(`cluster of ${cluster.nodes.length} nodes is ready`);
  const headers = { Authorization: `Bearer ${cluster.apiKey}`, 'Content-Type': 'application/json' };
  const sessions = (node) => `${node.http}/api/v2/sessions`;

  const first = await browse(site.url);
  cleanup.push(() => first.browser.close());
  assert.equal((await first.page.evaluate('whoami()')).cookie, 'stranger');
  await first.page.evaluate('login()');
  assert.deepEqual(await first.page.evaluate('whoami()'), LOGGED_IN);
  const before = await first.state();
  await first.browser.close();
  say(`Chromium ${first.browser.version()} is logged in: ${before.cookies.length} cookies, ${JSON.stringify(before).length} bytes of state`);

  const created = await fetch(`${sessions(cluster.nodes[0])}?format=playwright`, { method: 'POST', headers, body: JSON.stringify(before) });
  assert.equal(created.status, 201, await created.clone().text());
  const { id } = await created.json();
  say(`stored through node 0 as ${id}, ETag ${created.headers.get('etag')}`);

  const leader = await leaderOf(cluster, id);
  process.kill(leader.pid, 'SIGKILL');
  const killed = performance.now();
  const other = cluster.nodes.find((node) => node.id !== leader.id && node.id !== 0) ?? cluster.nodes.find((node) => node.id !== leader.id);
  const response = await fetch(`${sessions(other)}/${id}?format=playwright`, { headers });
  assert.equal(response.status, 200, await response.clone().text());
  const after = await response.json();
  say(`leader, node ${leader.id}, is killed; node ${other.id} returned it ${(performance.now() - killed).toFixed(0)} ms later, first try`);
  assert.deepEqual(after, before);

  const second = await browse(site.url, after);
  cleanup.push(() => second.browser.close());
  assert.deepEqual(await second.page.evaluate('whoami()'), LOGGED_IN);
  assert.deepEqual(await second.state(), before);
  say('a new browser is logged in, and its storageState equals the first');
}

await main(run);
