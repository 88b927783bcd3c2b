// What a save of `use` reads of a context with many sites, and what becomes of a site that cannot be saved.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import { PSP } from '../js/dist/index.js';
import { shownIn } from '../js/dist/sharing/chromium/storage.js';
import { bounded } from '../js/dist/tabs.js';
import { ALWAYS, RARE } from './program/commands.mjs';
import { startCluster } from './support/cluster.mjs';
import { fillDatabase, signIn, startWeb } from './support/web.mjs';

const SHOP = 'shop.localhost';
let cluster, browser, web;

before(async () => {
  web = await startWeb();
  cluster = await startCluster(1);
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
});

after(async () => {
  web?.stop();
  await browser?.close();
  await cluster?.stop();
});

async function stored(state) {
  const name = randomUUID();
  const warnings = [];
  const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
  const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
  await psp.save(name, state);
  const use = (work) => psp.use(name, browser, async (context) => work(await context.newPage(), context));
  return { warnings, use, load: () => psp.load(name) };
}

/** Collects the hosts that any tab of the browser loads from now on, also a hidden one. */
async function watchHosts(t) {
  const hosts = new Set();
  const session = await browser.newBrowserCDPSession();
  t.after(() => session.detach());
  session.on('Target.targetInfoChanged', ({ targetInfo: { url } }) => {
    if (url.startsWith('http')) hosts.add(new URL(url).hostname);
  });
  await session.send('Target.setDiscoverTargets', { discover: true });
  return hosts;
}

const itemsAt = ({ origins }, host) => origins.find(({ origin }) => origin === web.at(host))?.localStorage ?? [];

test('a save reads only the origins that the tabs show, and keeps the others', RARE, async (t) => {
  const login = web.login(SHOP);
  const others = Array.from({ length: 10 }, (_, index) => web.login(`old${index}.localhost`).origins[0]);
  const { use, load, warnings } = await stored({ ...login, origins: [...login.origins, ...others] });
  const hosts = await use(async (page, context) => {
    await (await context.newPage()).goto(web.at('news.localhost', '/article'));
    await page.goto(web.at(SHOP));
    await page.evaluate('localStorage.cart = sessionStorage.access_token = "tea"');
    return watchHosts(t);
  });
  assert.deepEqual(
    [...hosts].filter((host) => host.startsWith('old')),
    [],
  );
  assert.deepEqual(warnings, []);
  const saved = await load();
  assert.equal(saved.origins.length, 12);
  assert.equal(itemsAt(saved, SHOP).length, 2);
  assert.equal(itemsAt(saved, 'news.localhost')[0].name, 'seen');
});

test('a save does not wait for a tab whose navigation begins during it, and waits for the save', ALWAYS, async (t) => {
  const page = await browser.newPage();
  const session = await browser.newBrowserCDPSession();
  t.after(() => Promise.all([page.close(), session.detach()]));
  await page.goto(web.at(SHOP));
  const held = Promise.withResolvers();
  await page.route('**/held', held.resolve);

  // The tab is read twice: first its sessionStorage, and then its origin.
  let reads = 0;
  const cdp = {
    on: (event, listener) => session.on(event, listener),
    async send(method, parameters) {
      if (method === 'Target.attachToTarget' && ++reads === 2) {
        page.goto(web.at(SHOP, '/held')).catch(() => undefined);
        await held.promise;
      }
      return session.send(method, parameters);
    },
  };
  const { targetInfos } = await session.send('Target.getTargets');
  const { readings } = await bounded(shownIn(cdp, targetInfos, [web.at(SHOP)]), 10_000);
  assert.equal(reads, 2);
  assert.deepEqual(readings, []);
});

test('a save shows the work no tab, and runs none of its scripts', ALWAYS, async () => {
  const { use, load } = await stored(web.login(SHOP));
  const opened = [];
  await use(async (page, context) => {
    await context.addInitScript('localStorage.theme = "seed"');
    await page.goto(web.at(SHOP));
    await page.evaluate('localStorage.theme = "newer"');
    await page.close();
    context.on('page', (tab) => opened.push(tab));
  });
  assert.deepEqual(itemsAt(await load(), SHOP), [{ name: 'theme', value: 'newer' }]);
  assert.equal(opened.length, 0);
});

test('a restore shows the work no tab, also after a site that stores nothing', RARE, async () => {
  const { use } = await stored(web.login(SHOP));
  const opened = [];
  const failure = new Error('The work has failed.');
  const work = async (page, context) => {
    await page.route('**/ad', (route) => route.fulfill({ body: 'Buy tea' }));
    await page.goto(web.at('ads.localhost', '/ad'));
    web.sessions.clear();
    await page.goto(web.at(SHOP, '/orders'));
    context.on('page', (tab) => opened.push(tab));
    throw failure;
  };
  await assert.rejects(use(work), failure);
  // It is the probe, which tries the restored login.
  assert.equal(opened.length, 1);
});

test('a database is saved as Playwright reads it', RARE, async () => {
  const fill = `new Promise((resolve) => {
    const request = indexedDB.open('kinds', 3);
    request.onupgradeneeded = () => {
      const shared = { list: [1, null, 'text'] };
      const loop = { shared, again: shared };
      loop.self = loop;
      const values = [
        { plain: [true, 1.5] }, new Date(5), 7n, /a/gi, undefined, [NaN, -0, Infinity], new Uint16Array([1, 2]),
        new Uint8Array([3]).buffer, new Map([[shared, new Set([new Date(6)])]]), { loop, at: new Date(7) },
      ];
      const loose = request.result.createObjectStore('loose');
      values.forEach((value, key) => loose.put(value, key));
      loose.put('by date', new Date(8));
      const keyed = request.result.createObjectStore('keyed', { keyPath: ['a', 'b'] });
      keyed.createIndex('tags', 'tags', { multiEntry: true });
      keyed.put({ a: 1, b: 'x', tags: ['y'] });
    };
    request.onsuccess = () => resolve(request.result.close());
  })`;
  const { use, load } = await stored(web.login(SHOP));
  const expected = await use(async (page, context) => {
    await page.goto(web.at(SHOP));
    await page.evaluate(fill);
    return context.storageState({ indexedDB: true });
  });
  const control = await stored(expected);
  const databasesOf = ({ origins }) => Object.fromEntries(origins.map((it) => [it.origin, it.indexedDB]));
  assert.deepEqual(databasesOf(await load()), databasesOf(await control.load()));
});

test("the work's own setStorageState is saved", RARE, async () => {
  const login = web.login(SHOP);
  const { use, load } = await stored(login);
  const origins = [...login.origins, ...web.login('other.localhost').origins];
  await use((_, context) => context.setStorageState({ ...login, origins }));
  assert.equal(itemsAt(await load(), 'other.localhost').length, 1);
});

const OBSTACLES = {
  'a database of 56 MiB': {
    warning: /"tiles" of http:\/\/maps\.localhost.* too large/,
    async make(_, context) {
      const page = await context.newPage();
      await page.goto(web.at('maps.localhost', '/article'));
      await page.evaluate(fillDatabase('tiles', 56));
    },
  },
  'such a database in a closed tab': {
    warning: /changes to maps\.localhost were not saved/,
    async make(page) {
      await page.goto(web.at('maps.localhost', '/article'));
      await page.evaluate(fillDatabase('tiles', 56));
    },
  },
  'a database that cannot be opened': {
    warning: /"tiles" of http:\/\/maps\.localhost.* could not be read/,
    async make(_, context) {
      const page = await context.newPage();
      await page.goto(web.at('maps.localhost', '/article'));
      // An upgrade waits for the first connection, and each later request waits for the upgrade.
      await page.evaluate(`new Promise((resolve) => (indexedDB.open('tiles', 1).onsuccess = ({ target }) => {
        self.kept = target.result;
        indexedDB.open('tiles', 2).onblocked = () => resolve();
      }))`);
    },
  },
  'more sites than a login can have': {
    warning: /changes to tracker\d+\.localhost.* were not saved/,
    async make(_, context) {
      const cookieAt = (index) => ({ name: 'id', value: '1', url: `http://tracker${index}.localhost` });
      await context.addCookies(Array.from({ length: 300 }, (__, index) => cookieAt(index)));
    },
  },
};

for (const [obstacle, { make, warning }] of Object.entries(OBSTACLES)) {
  test(`a new login is saved beside ${obstacle}`, RARE, async () => {
    const { use, load, warnings } = await stored(web.login(SHOP));
    await use(async (page, context) => {
      await make(page, context);
      await page.goto(web.at('new.localhost'));
      await signIn(page);
    });
    assert.ok(web.works(await load(), 'new.localhost'));
    assert.match(String(warnings), warning);
  });
}
