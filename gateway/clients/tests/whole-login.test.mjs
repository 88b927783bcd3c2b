// sessionStorage and the browser's identity travel with a login, and a restore or save harms no other site.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { cp, mkdir, mkdtemp, readFile, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { apply, rewrite } from '../js/dist/restore.js';
import { call, open } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };
const executablePath = process.env.CHROMIUM;
const ADA = { userAgent: 'Ada/1', locale: 'de-CH', timezoneId: 'Asia/Tokyo', viewport: { width: 900, height: 500 } };
const IDENTITY = `({ userAgent: navigator.userAgent, locale: navigator.language,
  timezoneId: Intl.DateTimeFormat().resolvedOptions().timeZone,
  viewport: { width: innerWidth, height: innerHeight } })`;
const NEW_KEY = "await crypto.subtle.generateKey({ name: 'HMAC', hash: 'SHA-256' }, false, ['sign'])";
const put = (page, value) => page.evaluate(`new Promise(async (onsuccess) => {
  const value = ${value};
  const onupgradeneeded = ({ target }) => target.result.createObjectStore('all').put(value, new Date(1));
  Object.assign(indexedDB.open('app'), { onupgradeneeded, onsuccess });
})`);
const got = (page, show = 'String') => page.evaluate(`new Promise((resolve) => {
  indexedDB.open('app').onsuccess = ({ target }) =>
    (target.result.transaction('all').objectStore('all').get(new Date(1)).onsuccess = resolve);
}).then(({ target }) => target.result).then(${show})`);
let cluster, browser;

before(async () => {
  cluster = await startCluster(1);
  browser = await chromium.launch({ executablePath });
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

async function logIn(context, site) {
  const page = await context.newPage();
  await page.goto(site.url);
  await site.options.login(page);
  return page;
}

/** A site whose login was saved from `page`, and another site. */
async function setUp(t, mode, identity) {
  const [site, other] = [await startRotatingSite(mode), await startRotatingSite('localStorage', 'localhost')];
  const [name, warnings, { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey }] = [randomUUID(), [], cluster.env];
  t.after(() => Promise.all([site.stop(), other.stop(), ...browser.contexts().map((it) => it.close())]));
  const client = () => new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
  const page = await logIn(await browser.newContext(identity), site);
  await client().save(name, page);
  const use = (work, options) => client().use(name, browser, { ...site.options, login: undefined, ...options }, work);
  const stored = () => new PSP({ endpoint, apiKey, onWarning: () => undefined }).load(name);
  return { site, other, name, warnings, client, page, use, stored };
}

test('the packages have the same scripts', async () => {
  const copies = await readFile(join(CLIENTS, 'python/src/psp_edge/_page_scripts.py'), 'utf8');
  for (const [name, script] of Object.entries(await import('../js/dist/page-scripts.js'))) {
    if (typeof script === 'string') assert.ok(copies.includes(`${name} = """${script}"""`), name);
  }
});

test('agents and tabs share a rotating token in sessionStorage', async (t) => {
  const { site, use, warnings } = await setUp(t, 'session');
  await use(async (context) => {
    const [first, second] = [await open(context, site), await open(context, site)];
    site.expire();
    await use((inner) => open(inner, site));
    assert.ok(await call(first));
    const renewed = await first.evaluate('storage.tokens');
    await until('the other tab has it', async () => (await second.evaluate('storage.tokens')) === renewed);
    site.expire();
    assert.ok(await call(second));
  });
  await use((context) => open(context, site));
  assert.deepEqual([site.counts.logins, site.counts.rotations, site.counts.reuses, warnings], [1, 2, 0, []]);
});

test('a site that compares the user agent stays logged in, also beside a second login', async (t) => {
  const { site, other, name, client, use, warnings } = await setUp(t, 'cookies', ADA);
  site.compareAgents();
  const identity = async (context) => (await open(context, site)).evaluate(IDENTITY);
  assert.deepEqual([await use(identity), warnings], [ADA, []]);
  await use(() => undefined, { ...other.options, context: { userAgent: 'Bob/2' } });
  await client().save(name, await logIn(await browser.newContext(), other), { sites: ['localhost'] });
  assert.deepEqual(warnings.map((it) => it.includes('keeps the user agent "Ada/1"')), [true, true]);
  assert.deepEqual(await use(identity, { context: { locale: 'fr', userAgent: undefined } }), { ...ADA, locale: 'fr' });
});

test('a tab gets sessionStorage once, and its last state counts', RARE, async (t) => {
  const { site, use, stored } = await setUp(t, 'session');
  await use(async (context) => {
    const [first, second] = [await open(context, site), await open(context, site)];
    assert.deepEqual(await first.evaluate('localStorage.clear(), [localStorage.length, storage.length]'), [0, 1]);
    await first.evaluate('sessionStorage.step = 1');
    await second.reload();
    assert.equal(await second.evaluate('storage.step'), undefined);
    await first.evaluate('storage.step = 2');
    await first.close();
  });
  const [{ localStorage, sessionStorage }] = (await stored()).origins;
  const step = sessionStorage.find(({ name }) => name === 'step');
  assert.deepEqual([localStorage, sessionStorage.length, step.value], [[], 2, '2']);
  await use(async (context) => {
    const page = await open(context, site);
    await page.evaluate('storage.clear()');
    for (const tab of [page, await context.newPage()]) {
      await tab.goto(site.url);
      assert.equal(await tab.evaluate('storage.length'), 0);
    }
  }, { check: undefined });
  assert.deepEqual((await stored()).origins, []);
});

test("a new login in `use` replaces a tab's sessionStorage, and leaves another site's CryptoKey", RARE, async (t) => {
  const { site, other, use } = await setUp(t, 'session');
  await use(async (context) => {
    const page = await open(context, site);
    site.revoke();
    assert.ok(await call(page));
    const second = await logIn(context, other);
    await put(second, NEW_KEY);
    site.revoke();
    assert.ok(await call(page));
    assert.equal(await got(second), '[object CryptoKey]');
  }, site.options);
  assert.deepEqual([site.counts.logins, site.counts.reuses], [3, 0]);
});

test('a new login in `use` leaves a cookie that another site rotates meanwhile', async (t) => {
  const context = await browser.newContext();
  t.after(() => context.close());
  const cookie = (domain, value) => ({ name: 'sid', value, domain, path: '/' });
  await context.addCookies([cookie('mail.example', 'spent')]);
  const read = context.storageState.bind(context);
  context.storageState = () => read().finally(() => context.addCookies([cookie('mail.example', 'rotated')]));
  const login = { cookies: [cookie('shop.example', 'new')], origins: [] };
  await rewrite(context, login, (host) => host === 'shop.example', 60_000);
  assert.deepEqual((await context.cookies()).map(({ value }) => value).sort(), ['new', 'rotated']);
});

test("an agent that waits for a person takes that person's user agent", RARE, async (t) => {
  const { site, name, client, use } = await setUp(t, 'session');
  site.compareAgents();
  const page = await logIn(await browser.newContext(ADA), site);
  const check = async (tab) => {
    if ((await tab.evaluate('navigator.userAgent')) === ADA.userAgent) return site.options.check(tab);
    return false;
  };
  const waiting = use((context) => open(context, site), { check, waitForLogin: 60 });
  const health = async () => Object.values((await client().status(name)).sites)[0].health;
  await until('it waits', async () => (await health()) === 'needs_login');
  await client().save(name, page);
  await waiting;
});

test('work that logs in itself saves sessionStorage and identity', RARE, async (t) => {
  const { site, name, client, use } = await setUp(t, 'session');
  await client().delete(name);
  await use(async (context) => (await logIn(context, site)).close(), { check: undefined, create: true, context: ADA });
  assert.deepEqual(await use(async (context) => (await open(context, site)).evaluate(IDENTITY)), ADA);
});

test("a restore leaves another site's CryptoKey, brings sessionStorage, and warns of the identity", async (t) => {
  const { site, other, name, client, page, warnings } = await setUp(t, 'session', ADA);
  await page.evaluate('localStorage.user = "Ada"');
  await client().save(name, page);
  await page.close();
  await client().save(name, page.context());
  const second = await logIn(await browser.newContext({ ...ADA, locale: 'fr' }), other);
  await put(second, NEW_KEY);
  await client().restore(name, second);
  assert.equal(await got(second), '[object CryptoKey]');
  await open(second.context(), site);
  assert.deepEqual(warnings.map((it) => it.includes('saved with the locale "de-CH", unlike')), [true]);
});

test('a restore writes records of both encodings, files and passkeys', RARE, async (t) => {
  const { site, name, client, page } = await setUp(t, 'localStorage');
  await put(page, `((shared) => [new Map([[shared, new Set([1n])]]), shared, /a/g, -0, NaN, null, undefined,
    new Float32Array([1.5]), new ArrayBuffer(2)])({ id: [new Date(5)] })`);
  await page.context().credentials.create('shop.example');
  const all = { indexedDB: true, opfs: true, credentials: true };
  const state = await page.context().storageState(all);
  state.origins[0].opfs = [{ path: 'a', type: 'directory' }, { path: 'a/b', type: 'file', base64: 'AQI=' }];
  await client().save(name, state);
  for (const playwrightVersion of ['1.65', '1.66']) {
    const context = await browser.newContext();
    await apply({ context }, await client().load(name, { playwrightVersion }), 60_000);
    await open(context, site);
    assert.deepEqual(await context.storageState(all), state);
  }
});

test('a restore works with the page of `browser.newPage`', async (t) => {
  const { site, name, client } = await setUp(t, 'session');
  const page = await browser.newPage();
  await client().restore(name, page);
  await page.goto(site.url);
  assert.deepEqual([await call(page), page.context().pages().length], [true, 1]);
});

test('a restore removes the older cookies of parent domains and subdomains', async (t) => {
  const { name, client, page } = await setUp(t, 'localStorage');
  const cookie = (domain, value) => ({ name: 'sid', value, domain, path: '/', secure: true });
  await client().save(name, [cookie('www.shop.example', 'new')]);
  await page.context().addCookies([
    ...['.shop.example', '.www.shop.example', 'api.www.shop.example'].map((domain) => cookie(domain, 'old')),
    { ...cookie('www.shop.example', 'old'), partitionKey: 'https://shop.example' },
    cookie('.myshop.example', 'other'),
  ]);
  await client().restore(name, page);
  assert.deepEqual((await page.context().cookies()).map(({ value }) => value).sort(), ['new', 'other']);
});

test('a save of a restarted profile reads the stored origins, and `origins`', RARE, async (t) => {
  const { site, other, name, client } = await setUp(t, 'localStorage');
  const profile = await mkdtemp(join(cluster.folder, 'profile-'));
  const inProfile = async (work) => {
    const context = await chromium.launchPersistentContext(profile, { executablePath });
    await work(context).finally(() => context.close());
  };
  await inProfile((context) => Promise.all([logIn(context, site), logIn(context, other)]));
  await inProfile(async (context) => client().save(name, await open(context, other)));
  await inProfile((context) => client().save(`${name}-2`, context, { origins: [site.url, other.url] }));
  for (const saved of [name, `${name}-2`]) assert.equal((await client().load(saved)).origins.length, 2);
});

test("another tool's open tab gets and gives sessionStorage", RARE, async (t) => {
  const { site, name, client, use } = await setUp(t, 'session');
  const tool = await puppeteer.launch({ executablePath });
  t.after(() => tool.close());
  const page = await tool.newPage();
  assert.match((await client().restore(name, tool)).warnings.join(), /Only open tabs/);
  site.expire();
  await page.goto(site.url);
  await page.waitForSelector('text/Sign out');
  await client().save(name, tool);
  await use((context) => open(context, site));
  assert.deepEqual([site.counts.rotations, site.counts.reuses], [1, 0]);
});

test("Playwright Test has the whole login, and the test's own options win", RARE, async (t) => {
  const { site, name } = await setUp(t, 'session', ADA);
  const cwd = await mkdtemp(join(cluster.folder, 'project-'));
  await mkdir(join(cwd, 'node_modules'));
  await symlink(join(CLIENTS, 'js/node_modules/@playwright'), join(cwd, 'node_modules/@playwright'));
  const copy = join(cwd, 'node_modules/psp-edge');
  for (const it of ['package.json', 'dist']) await cp(join(CLIENTS, 'js', it), join(copy, it), { recursive: true });
  await symlink(join(CLIENTS, 'js/node_modules'), join(copy, 'node_modules'));
  const expected = { ...ADA, locale: 'fr', viewport: { width: 1280, height: 720 } };
  await writeFile(join(cwd, 'whole.spec.mjs'), `import { expect, test } from 'psp-edge/test';
    test.use(${JSON.stringify({ login: name, locale: 'fr', launchOptions: { executablePath } })});
    test('whole', async ({ page }) => {
      await page.goto('${site.url}');
      await page.getByText('Sign out').waitFor();
      expect(await page.evaluate(() => ${IDENTITY})).toEqual(${JSON.stringify(expected)});
    });`);
  const output = await run(['node', 'node_modules/@playwright/test/cli.js', 'test'], { cwd, env: cluster.env });
  assert.match(output, /1 passed/);
  assert.doesNotMatch(output, /PSPWarning/);
});
