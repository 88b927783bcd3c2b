// Which sites of a hosted browser belong to its login, and what its agents learn about the others.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { ALWAYS, RARE, until } from './program/commands.mjs';
import { withoutBrowser } from './sharing/visitors.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';
import { fillDatabase, signIn, startWeb } from './support/web.mjs';
import { startHosting } from './worker/hosting.mjs';

const SHOP = 'shop.test';
let hosting, worker, web;

before(async () => {
  web = await startWeb();
  hosting = await startHosting();
  worker = await hosting.addWorker({ args: ['--allow', '127.0.0.1'] });
});

after(async () => {
  web?.stop();
  await worker?.stop();
  await hosting?.cluster.stop();
});

const sitesOf = async (name) => (await hosting.call('GET', `sessions/@${name}/sites`)).sites;
const storedSites = async (name) => Object.keys(await sitesOf(name)).sort();
const versionsOf = (name) => hosting.call('GET', `sessions/@${name}/revisions`);
const capture = async (path, body = {}) => (await hosting.call('POST', `${path}/capture`, body)).warnings ?? [];
const close = async (path) => (await hosting.call('DELETE', path)).warnings ?? [];

async function atShop(t, path = '/') {
  const name = await hosting.store(web.login(SHOP));
  return { name, ...(await hosting.connect(t, name, web.at(SHOP, path))) };
}

test('sites that an agent merely reads stay out of the login, unless it asks for all', ALWAYS, async (t) => {
  const { name, page, path } = await atShop(t);
  await page.evaluate('localStorage.cart = "tea"');
  for (let index = 0; index < 25; index++) {
    await page.goto(web.at(`news${index}.test`, '/article'));
    assert.equal(await page.locator('h1').innerText(), 'News');
  }
  await page.evaluate('localStorage.getItem("other")');
  const warnings = await capture(path);
  assert.deepEqual(await storedSites(name), [SHOP]);
  assert.match(JSON.stringify(await hosting.psp.load(name)), /tea/);
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], /news24\.test.* and 15 more .*`allSites`/);
  assert.deepEqual(await capture(path, { allSites: true }), []);
  assert.equal((await storedSites(name)).length, 26);
  assert.equal((await hosting.psp.load(name)).origins.length, 26);
});

test("a sign-in, a link and a client's own credentials add sites, and closing names the rest", RARE, async (t) => {
  const { name, context, page, path } = await atShop(t);
  await page.goto(web.at('form.test'));
  await signIn(page);
  await page.goto(web.at('link.test', `/magic?token=${randomUUID()}`));
  await context.addCookies([{ name: 'session', value: 'given', url: web.at('cookie.test') }]);
  await page.goto(web.at('storage.test', '/article'));
  await page.evaluate((token) => globalThis.localStorage.setItem('user', JSON.stringify({ token })), randomUUID());
  await page.route('**/app', (route) => route.fulfill({ contentType: 'text/html', body: tokenPage() }));
  await page.goto(web.at('unseen.test', '/app'));
  await page.goto(web.at(SHOP));
  const warnings = await close(path);
  assert.deepEqual(await storedSites(name), ['cookie.test', 'form.test', 'link.test', SHOP, 'storage.test']);
  const stored = await hosting.psp.load(name);
  assert.ok(web.works(stored, 'form.test') && web.works(stored, 'link.test'));
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], /unseen\.test.*`allSites`/);
});

const tokenPage = () => `<script>localStorage.access_token = '${randomUUID()}'</script>`;

test('`allSites` of connect, and an empty login, take every site', RARE, async () => {
  for (const [state, options] of [[web.login(SHOP), { allSites: true }], []]) {
    const name = await hosting.store(state);
    const url = web.at('news.test', '/article');
    const { browserId } = await hosting.call('POST', `sessions/@${name}/connect`, { url, ...options });
    assert.deepEqual(await close(`browsers/${browserId}`), []);
    assert.ok((await storedSites(name)).includes('news.test'));
  }
});

test("one site's oversized cache does not cost another site's new login", RARE, async (t) => {
  const name = await hosting.store();
  const { page, path } = await hosting.connect(t, name, web.at('maps.test', '/article'));
  await page.evaluate(fillDatabase('tiles', 56));
  await page.goto(web.at(SHOP));
  await signIn(page);
  assert.match(String(await capture(path)), /"tiles" of http:\/\/maps\.test.* too large/);
  assert.ok(web.works(await hosting.psp.load(name), SHOP));
  assert.match(String(await close(path)), /maps\.test/);
});

for (const kind of ['a form', 'a link', 'a script']) {
  test(`a login is ok after an agent has waited at the sign-in page and logged in: ${kind}`, RARE, async (t) => {
    const site = await startRotatingSite('localStorage', 'app.test');
    t.after(site.stop);
    const hasCookie = kind !== 'a script';
    const plain = withoutBrowser({ ...site, url: site.url.replace('app.test', '127.0.0.1') });
    const tokens = JSON.parse(JSON.stringify(await plain.login()).replaceAll('127.0.0.1', 'app.test'));
    const name = await hosting.store(hasCookie ? web.login(SHOP) : tokens);
    web.sessions.clear();
    site.revoke();
    const health = async () => Object.values(await sitesOf(name))[0].health;
    const { page, path } = await hosting.connect(t, name, hasCookie ? web.at(SHOP) : site.url);
    await until('the end is reported', async () => (await health()) === 'needs_login');
    if (kind === 'a link') await page.goto(web.at(SHOP, '/magic'));
    else await (hasCookie ? signIn(page) : site.options.login(page));
    await close(path);
    assert.equal(await health(), 'ok');
  });
}

test(
  'a login in a context of the client is not lost silently, and does not disturb the shared one',
  RARE,
  async (t) => {
    const { name, browser, page: shared, path } = await atShop(t);
    await shared.goto('about:blank');
    const page = await browser.newPage();
    await page.goto(web.at(SHOP));
    await signIn(page);
    assert.match(String(await capture(path)), /shop\.test.*`browser\.newPage\(\)`.*`browser\.contexts\(\)\[0\]`/);
    assert.match(JSON.stringify(await hosting.psp.load(name)), /dark/);
    await page.close();
    assert.match(String(await close(path)), /`browser\.newPage\(\)`/);
  },
);

const CLEARS = {
  async clearCookies(address) {
    const browser = await chromium.connectOverCDP(address);
    const [context] = browser.contexts();
    await context.clearCookies();
    return { browser, page: context.pages()[0] };
  },
  async deleteCookie(browserWSEndpoint) {
    const browser = await puppeteer.connect({ browserWSEndpoint });
    await browser.deleteCookie(...(await browser.cookies()));
    return { browser, page: await browser.newPage() };
  },
  async clearDataForOrigin(browserWSEndpoint) {
    const browser = await puppeteer.connect({ browserWSEndpoint });
    const page = await browser.newPage();
    const session = await page.createCDPSession();
    await session.send('Storage.clearDataForOrigin', { origin: web.at(SHOP), storageTypes: 'all' });
    return { browser, page };
  },
};

for (const [way, clear] of Object.entries(CLEARS)) {
  test(`a client cannot log the stored login out: ${way}`, RARE, async (t) => {
    const name = await hosting.store(web.login(SHOP));
    const other = await hosting.connect(t, name);
    const { browser, page } = await clear(hosting.stableAddress(name));
    await page.goto(web.at(SHOP));
    assert.match(page.url(), /login$/);
    await browser.close();
    const isBack = async () => web.works({ cookies: await other.context.cookies() }, SHOP);
    await until('the browser has the stored login again', isBack);
    await close(other.path);
    assert.ok(web.works(await hosting.psp.load(name), SHOP));
    assert.notEqual((await sitesOf(name))[SHOP].health, 'needs_login');
  });
}

test('the last save keeps a cleared login, and takes a new login or a logout at the site', RARE, async (t) => {
  const name = await hosting.store(web.login(SHOP));
  const { context, path } = await hosting.connect(t, name);
  await context.clearCookies();
  await close(path);
  const first = await hosting.psp.load(name);
  assert.ok(web.works(first, SHOP));

  const second = await hosting.connect(t, name);
  await second.context.clearCookies();
  await second.page.goto(web.at(SHOP));
  await signIn(second.page);
  await capture(second.path);
  const renewed = await hosting.psp.load(name);
  assert.ok(web.works(renewed, SHOP));
  assert.notEqual(renewed.cookies[0].value, first.cookies[0].value);

  await second.page.click('a');
  await second.page.getByText('Goodbye').waitFor();
  const warnings = String(await close(second.path));
  assert.deepEqual((await hosting.psp.load(name)).cookies, []);
  assert.doesNotMatch(warnings, /NAME/);
});

test("a client's script can give a site its token, and cannot take the stored one", RARE, async (t) => {
  const origins = [{ origin: web.at(SHOP), localStorage: [{ name: 'access_token', value: randomUUID() }] }];
  const name = await hosting.store({ cookies: [], origins });
  const { context, page, path } = await hosting.connect(t, name, web.at(SHOP, '/article'));
  await page.evaluate(() => globalThis.localStorage.clear());
  await context.addInitScript(() => globalThis.localStorage.setItem('user', 'ada'));
  await page.goto(web.at('app.test', '/article'));
  await close(path);
  const stored = JSON.stringify(await hosting.psp.load(name));
  assert.ok(stored.includes(origins[0].localStorage[0].value));
  assert.deepEqual(await storedSites(name), ['app.test', SHOP]);
});

/** A login whose token is in localStorage, with a tab that shows its origin. */
async function withToken(t) {
  const token = randomUUID();
  const localStorage = [
    { name: 'access_token', value: token },
    { name: 'draft', value: 'tea' },
  ];
  const name = await hosting.store({ cookies: [], origins: [{ origin: web.at(SHOP), localStorage }] });
  return { name, token, ...(await hosting.connect(t, name, web.at(SHOP, '/article'))) };
}

const SUSPECTS = {
  storageState: ({ context }) => context.storageState(),
  'another store': ({ page }) => page.evaluate('sessionStorage.step = 1; sessionStorage.clear()'),
  'another key': ({ page }) => page.evaluate('localStorage.removeItem("access_token_hint")'),
};

for (const [way, run] of Object.entries(SUSPECTS)) {
  test(`a script that leaves the login alone changes no save: ${way}`, RARE, async (t) => {
    const agent = await withToken(t);
    const { name, context, page, path } = agent;
    await (await context.newPage()).goto(web.at('news.test', '/article'));
    await page.evaluate('self.store = localStorage');
    await page.evaluate('store.removeItem("draft"); store.cart = "coffee"');
    await run(agent);
    await capture(path);
    assert.match(JSON.stringify(await hosting.psp.load(name)), /coffee/);
    assert.deepEqual(await storedSites(name), [SHOP]);
  });
}

const healthOf = async (name) => (await sitesOf(name))[SHOP].health;

test('a sign-out with a token is not reported as ok', RARE, async (t) => {
  const { name, token, page, path } = await withToken(t);
  await page.evaluate(async (authorization) => {
    await fetch('/api/logout', { method: 'POST', headers: { authorization } });
    await fetch('/api/goodbye', { headers: { authorization } });
  }, `Bearer ${token}`);
  await capture(path);
  assert.notEqual(await healthOf(name), 'ok');
});

test('a sign-in that waits for a second factor is not reported as ok', RARE, async (t) => {
  const name = await hosting.store(web.login(SHOP));
  const { page, path } = await hosting.connect(t, name, web.at(SHOP, '/login'));
  await page.evaluate('document.forms[0].action = "/login/first"');
  await signIn(page);
  await capture(path);
  assert.notEqual(await healthOf(name), 'ok');
  await page.reload();
  await close(path);
  assert.notEqual(await healthOf(name), 'ok');
});

test('a logout at the site is saved although the client then clears its cookies', RARE, async (t) => {
  const { name, context, page, path } = await atShop(t);
  await page.click('a');
  await page.getByText('Goodbye').waitFor();
  await context.clearCookies();
  await close(path);
  assert.equal(await healthOf(name), 'needs_login');
});

for (const way of ['/magic', '/callback?code=0123456789&state=0123456789']) {
  test(`a login without a password is saved after a client has cleared the old one: ${way}`, RARE, async (t) => {
    const { name, context, page, path } = await atShop(t);
    await context.clearCookies();
    await page.goto(web.at(SHOP, way));
    await capture(path);
    const [{ value }] = await context.cookies();
    assert.equal((await hosting.psp.load(name)).cookies[0].value, value);
  });
}

test("a page from before a client's clearing does not make a guest's cookie the login", RARE, async (t) => {
  const { name, context, page, path } = await atShop(t);
  await context.clearCookies();
  await page.evaluate('fetch("/login").then(() => {})');
  await close(path);
  assert.ok(web.works(await hosting.psp.load(name), SHOP));
});

test('a response over plain HTTP names the login', RARE, async (t) => {
  const name = await hosting.store(web.login(SHOP));
  web.sessions.clear();
  const { path } = await hosting.connect(t, name, web.at(SHOP));
  assert.match(String(await close(path)), new RegExp(`psp-edge login ${name} `));
});

test('a version that has worked outlasts the versions of a page that polls', RARE, async (t) => {
  const { name, path } = await atShop(t, '/poll');
  const { count } = await versionsOf(name);
  for (let saves = count; saves < 30; saves++) {
    await sleep(500);
    await capture(path);
  }
  const { revisions } = await versionsOf(name);
  assert.ok(revisions.some(({ goodFor }) => goodFor?.includes(SHOP)));
});

test('a page that polls while no agent works is saved ever more rarely', RARE, async (t) => {
  const { name } = await atShop(t, '/poll');
  // Saves are due after 2, 17, 34 and 68 s. At a fixed interval, there would be five.
  await sleep(66_000);
  const { revisions } = await versionsOf(name);
  assert.ok(revisions.length >= 1 && revisions.length <= 3, `${revisions.length} saves`);
});
