// Both packages with a real cluster and a browser that is in use: open pages, other sites, a node that dies.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { PSP, SessionNotFoundError, VersionMismatchError } from '../js/dist/index.js';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { PARTS, startSite } from './support/site.mjs';

const executablePath = process.env.CHROMIUM;
let cluster, shop, other, psp;

before(async () => {
  cluster = await startCluster(3);
  // Cookies belong to a host, whatever its port.
  [shop, other] = [await startSite(), await startSite('localhost')];
  psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY });
});

after(async () => {
  shop?.stop();
  other?.stop();
  await cluster?.stop();
});

async function launch(t, tool) {
  const browser = await tool.launch({ executablePath });
  t.after(() => browser.close());
  return browser;
}

const originsOf = async (name) => (await psp.load(name)).origins.map(({ origin }) => origin).sort();

test('a save over CDP finds the origins of a history, and leaves the pages as they are', async (t) => {
  const browser = await launch(t, puppeteer);
  const page = await browser.newPage();
  await page.goto(`${other.url}/login`);
  await page.goto(`${shop.url}/login`);
  await page.evaluate('window.typed = "unsent"');
  const tabs = (await browser.pages()).length;
  await psp.save('both', page);
  assert.deepEqual(await originsOf('both'), [shop.url, other.url].sort());
  assert.deepEqual([await page.evaluate('window.typed'), (await browser.pages()).length], ['unsent', tabs]);
  assert.deepEqual([shop.visits, other.visits], [[], []]);

  await page.close();
  await new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY })
    .save('named', browser.wsEndpoint(), { origins: [`${shop.url}/any/page`] });
  assert.deepEqual(await originsOf('named'), [shop.url]);

  const incognito = await (await browser.createBrowserContext()).newPage();
  await incognito.goto(`${shop.url}/login`);
  await assert.rejects(psp.save('both', browser), /outside its default context/);
  await assert.rejects(psp.save('both', incognito), /default context/);
});

test('a save after a restore keeps the origins that no tab has opened', async (t) => {
  const browser = await launch(t, puppeteer);
  await psp.restore('named', browser);
  await psp.save('named', browser);
  assert.deepEqual(await originsOf('named'), [shop.url]);
});

for (const [name, tool] of Object.entries({ Playwright: chromium, Puppeteer: puppeteer })) {
  test(`a restore into ${name} replaces a database that is open, and other sites stay logged in`, async (t) => {
    const browser = await launch(t, tool);
    const context = tool === chromium ? await browser.newContext() : browser.defaultBrowserContext();
    const page = await context.newPage();
    await page.goto(`${shop.url}/login`);
    await psp.save('shop', context);
    await psp.save('cookies', await context.cookies());
    await page.evaluate(`localStorage.clear(); document.cookie = 'stale=1'; document.cookie = 'theme=light';
      database.transaction('users', 'readwrite').objectStore('users').put({ id: 1, name: 'Bob' })`);
    const second = await context.newPage();
    await second.goto(`${other.url}/login`);

    for (const saved of ['shop', 'cookies']) {
      await psp.restore(saved, context);
      await page.goto(shop.url);
      await second.goto(other.url);
      assert.deepEqual([shop.visits.at(-1), other.visits.at(-1)], [PARTS, PARTS]);
      assert.equal(await page.evaluate('document.cookie'), 'theme=dark');
    }
  });

  test(`a restore into ${name} warns of storage that stays on the login's hosts`, async (t) => {
    const browser = await launch(t, tool);
    const context = tool === chromium ? await browser.newContext() : browser.defaultBrowserContext();
    const warningsOf = async (saved) =>
      (await psp.restore(saved, context)).warnings.map((it) => it.split(', which')[0]);
    await psp.save('bob', { origins: [{ origin: shop.url, localStorage: [{ name: 'user', value: 'Bob' }] }] });
    await psp.save('ada', 'sid=ada', { url: shop.url });
    const page = await context.newPage();
    await page.goto(`${other.url}/login`);
    await page.evaluate('sessionStorage.user = "Eve"');
    const used = tool === chromium ? [] : ['The login is in a browser that has been used'];
    assert.deepEqual([await warningsOf('ada'), await warningsOf('bob')], [used, []]);
    assert.deepEqual(await warningsOf('ada'), [`The browser keeps the localStorage or IndexedDB of ${shop.url}`]);
    await page.goto(shop.url);
    await page.evaluate('sessionStorage.user = "Ada"');
    assert.deepEqual(await warningsOf('bob'), [`An open tab keeps the sessionStorage of ${shop.url}`]);
  });
}

test('a save reads a tab that was open before Playwright connected', async (t) => {
  const browser = await launch(t, puppeteer);
  await (await browser.newPage()).goto(`${shop.url}/login`);
  const connected = await chromium.connectOverCDP(browser.wsEndpoint());
  await psp.save('late', connected.contexts()[0]);
  await connected.close();
  assert.deepEqual(await originsOf('late'), [shop.url]);
});

test('a value that Playwright cannot read is warned of', async (t) => {
  const page = await (await launch(t, chromium)).newPage();
  await page.goto(`${shop.url}/login`);
  await page.evaluate(`database.transaction('users', 'readwrite').objectStore('users').put({ id: 2, a: new Blob() })`);
  assert.match((await psp.save('blob', page)).warnings.join(), /Blob/);
  assert.match((await psp.get('blob', { playwrightVersion: '1.60' })).warnings.join(), /Map or a Set/);
});

test('the server detects the form of data, and each form replaces the login', async () => {
  const url = 'https://a.example/';
  const cookie = { name: 'sid', value: 'list', domain: 'a.example', path: '/' };
  const request = { method: 'GET', url, headers: [{ name: 'Cookie', value: 'sid=har' }] };
  const jar = { storeType: 'MemoryCookieStore', cookies: [{ key: 'sid', value: 'jar', domain: 'a.example' }] };
  for (const [value, source, options] of [
    ['header', 'sid=header', { url }],
    ['har', { log: { entries: [{ request, response: { status: 200, headers: [] } }] } }],
    ['jar', jar],
    ['lwp', Buffer.from('#LWP-Cookies-2.0\nSet-Cookie3: sid=lwp; path="/"; domain="a.example"; version=0\n')],
    ['list', { cookies: [cookie] }],
  ]) {
    const origins = [{ origin: 'https://a.example', localStorage: [{ name: 'user', value: 'Bob' }] }];
    await psp.save('detected', { origins });
    await psp.save('detected', source, options);
    const state = await psp.load('detected');
    assert.deepEqual([state.cookies.map((it) => it.value), state.origins], [[value], []]);
  }
});

test('the Python package does the same', { skip: !process.env.RARE && 'needs RARE=1' }, async () => {
  const env = { ...cluster.env, SHOP: shop.url, OTHER: other.url };
  await run(['pytest', '--quiet', '-p', 'no:cacheprovider', 'in_use.py'], { cwd: join(CLIENTS, 'tests'), env });
});

test('conditions hold, and saves go on when a node is killed', async () => {
  const state = { cookies: [], origins: [] };
  await assert.rejects(psp.load('new'), SessionNotFoundError);
  assert.equal((await psp.save('new', state, { createOnly: true })).created, true);
  await assert.rejects(psp.save('new', state, { createOnly: true }), VersionMismatchError);
  const { etag } = await psp.get('new');
  process.kill(cluster.nodes[0].pid, 'SIGKILL');
  const saved = await psp.save('new', state, { ifMatch: etag });
  assert.equal(saved.created, false);
  await assert.rejects(psp.save('new', state, { ifMatch: etag }), VersionMismatchError);
  await psp.save('new', state, { ifMatch: saved.etag });
  await psp.delete('new');
  await assert.rejects(psp.delete('new'), SessionNotFoundError);
});
