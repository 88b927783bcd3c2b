// The browsers of one `psp-edge worker`: what agents get from them, and what they cannot reach.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { chmodSync, existsSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { PSP } from '../js/dist/index.js';
import { WebSocket } from '../js/node_modules/ws/wrapper.mjs';
import { ALWAYS, RARE, until } from './program/commands.mjs';
import { withoutBrowser } from './sharing/visitors.mjs';
import { folderWith } from './support/commands.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';
import { EMPTY, descendants, listen, startHosting } from './worker/hosting.mjs';
import { inSandboxes } from './worker/sandbox-files.mjs';

const SECRET = randomUUID();
let hosting, worker;

before(async () => {
  hosting = await startHosting();
  worker = await hosting.addWorker({ args: ['--memory', '1024', '--allow', 'localhost'], env: { SECRET } });
});

after(async () => {
  await worker?.stop();
  await hosting?.cluster.stop();
});

async function loggedIn(t, mode) {
  const site = await startRotatingSite(mode, 'localhost');
  t.after(site.stop);
  const plain = withoutBrowser(site);
  const state = await plain.login();
  const intoTab = ({ origin, localStorage }) => ({ origin, localStorage: [], sessionStorage: localStorage });
  if (mode === 'session') state.origins = state.origins.map(intoTab);
  return { site, plain, name: await hosting.store(state) };
}

async function shop(t, handle = (_, response) => response.end('shop')) {
  const server = createServer((request, response) => handle(request, response.setHeader('Content-Type', 'text/html')));
  return `http://shop.localhost:${(await listen(t, server)).port}`;
}

const connectMany = (t, count, name, url) =>
  Promise.all(Array.from({ length: count }, () => hosting.connect(t, name, url)));
const works = (page) => page.evaluate('api()');

for (const mode of ['localStorage', 'cookies', 'memory', 'session']) {
  test(`three agents in one browser survive rotations: ${mode}`, mode === 'localStorage' ? ALWAYS : RARE, async (t) => {
    const { name, site } = await loggedIn(t, mode);
    const agents = await connectMany(t, 3, name, site.url);
    for (let round = 0; round < 3; round++) {
      site.expire();
      assert.deepEqual(await Promise.all(agents.map(({ page }) => works(page))), [true, true, true]);
    }
    assert.deepEqual(agents.map(({ context }) => context.pages().length), [1, 1, 1]);
    await Promise.all(agents.map(({ path }) => hosting.call('DELETE', path)));
    assert.equal(await worker.metric('browsers'), 0);
    site.expire();
    assert.ok(await works((await hosting.connect(t, name, site.url)).page));
    assert.deepEqual([site.counts.logins, site.counts.reuses], [1, 0]);
  });
}

test('four agents survive a cookie that every request rotates, without grace', RARE, async (t) => {
  let value = randomUUID();
  const url = await shop(t, ({ headers }, response) => {
    if (headers.cookie !== `sid=${value}`) return response.writeHead(401).end();
    response.setHeader('Set-Cookie', `sid=${(value = randomUUID())}; HttpOnly; Path=/`).end('shop');
  });
  const cookie = { name: 'sid', value, domain: 'shop.localhost', path: '/', expires: -1, httpOnly: true };
  const name = await hosting.store({ ...EMPTY, cookies: [cookie] });
  await Promise.all((await connectMany(t, 4, name)).map(async ({ page }) => {
    for (let round = 0; round < 3; round++) {
      assert.equal((await page.goto(url)).status(), 200);
      for (let call = 0; call < 5; call++) assert.ok(await page.evaluate('fetch("/data").then(({ ok }) => ok)'));
    }
  }));
  await until('the last cookie is saved', async () => (await hosting.psp.load(name)).cookies[0].value === value);
});

test("a browser reaches neither the worker's files nor its network", ALWAYS, async (t) => {
  const [folder, server] = [folderWith(t, { planted: SECRET }), await listen(t)];
  chmodSync(folder, 0o755);
  const { browser, page } = await hosting.connect(t, await hosting.store(), await shop(t));
  const refused = await worker.metric('egress_refused_total');
  const canFetch = (url) => page.evaluate((it) => fetch(it, { mode: 'no-cors' }).then(() => true, () => false), url);
  assert.ok(await canFetch(page.url()));
  for (const host of ['127.0.0.1', '[::ffff:127.0.0.1]', 'other.localhost', 'inward.test']) {
    assert.equal(await canFetch(`http://${host}:${server.port}`), false, host);
  }
  assert.ok((await worker.metric('egress_refused_total')) >= refused + 4);

  // CDP can choose another proxy, and try to open files.
  const other = await browser.newContext({ proxy: { server: `127.0.0.1:${server.port}` } });
  await assert.rejects((await other.newPage()).goto(page.url()), /ERR_PROXY_CONNECTION_FAILED/);
  assert.equal(server.connections, 0);
  await assert.rejects(page.goto(`file://${join(folder, 'planted')}`), /ERR_BLOCKED_BY_ADMINISTRATOR/);
  assert.deepEqual(inSandboxes(worker, join(folder, 'planted')), []);

  const engines = descendants(worker.pid).filter((pid) => /worker-sandbox/.test(read(pid, 'cmdline')));
  assert.ok(engines.length > 0);
  for (const pid of engines) assert.ok(!read(pid, 'environ').includes(SECRET));
  for (const pid of engines.filter((it) => read(it, 'comm') !== 'bwrap\n')) {
    assert.doesNotMatch(read(pid, 'status'), /^(Uid:\t0|CapEff:\t0*[^0\n])/m);
  }
});

/** A file about one of the worker's processes. It is empty if that has ended. */
function read(pid, file) {
  try {
    return readFileSync(`/proc/${pid}/${file}`, 'utf8');
  } catch {
    return '';
  }
}

async function download(page, text) {
  await page.setContent(`<a download="report.txt" href="data:text/plain,${text}">Save</a>`);
  const [file] = await Promise.all([page.waitForEvent('download'), page.click('a')]);
  assert.equal(await file.failure(), null);
}

test("another tenant's browser is unreachable, and outlives a page that takes all memory", RARE, async (t) => {
  const [other, url] = [hosting.tenant(hosting.cluster.keys.professional), await shop(t)];
  const theirs = await other.connect(t, await other.store(), url);
  const ours = await hosting.connect(t, await hosting.store(), url);
  await theirs.page.goto('chrome://version');
  const portFile = `${await theirs.page.innerText('#profile_path')}/../DevToolsActivePort`;
  const port = parseInt(readFileSync(inSandboxes(worker, portFile)[0], 'utf8'));
  const openDirectly = async ({ browser }) => {
    const context = await browser.newContext({ proxy: { server: url, bypass: '<-loopback>,127.0.0.1' } });
    return (await context.newPage()).goto(`http://127.0.0.1:${port}/json/version`);
  };
  assert.match(await (await openDirectly(theirs)).text(), /webSocketDebuggerUrl/);
  await assert.rejects(openDirectly(ours), /ERR_CONNECTION_REFUSED/);
  await assert.rejects((await ours.context.newPage()).goto(`file://${portFile}`), /ERR_BLOCKED_BY_ADMINISTRATOR/);
  await ours.page.goto('chrome://version');
  const [ourProfile] = inSandboxes(worker, await ours.page.innerText('#profile_path'));
  assert.ok(!existsSync(ourProfile.replace(/\/tmp\/.*/, portFile)));
  await ours.page.goto(url);

  const takeMemory = 'window.kept = Array.from({ length: 24 }, () => new Uint8Array(2 ** 26).fill(1)); 0';
  await Promise.all([once(ours.browser, 'disconnected'), ours.page.evaluate(takeMemory).catch(() => undefined)]);
  await until('the end is counted', () => worker.metric('ends_total{reason="memory"}'));
  assert.equal((await theirs.page.goto(url)).status(), 200);
});

test('a group keeps its tabs, popups and downloads across connections', RARE, async (t) => {
  const [name, url] = [await hosting.store(), await shop(t)];
  const { path, address, browser, context, page } = await hosting.connect(t, name, url);
  await page.evaluate('localStorage.cart = "tea"');
  await page.goto(await shop(t));
  let opened = 0;
  context.on('page', () => opened++);
  await hosting.call('POST', `${path}/capture`, {});
  await page.setContent('<a href="/clicked">Open</a>');
  await Promise.all([context.waitForEvent('page'), page.click('a', { modifiers: ['Control'] })]);
  assert.equal(opened, 1, "the engine's tab is hidden");

  const visitor = await puppeteer.connect({ browserWSEndpoint: hosting.stableAddress(name) });
  await (await visitor.newPage()).goto(url);
  await Promise.all([page.waitForEvent('popup'), page.evaluate('void open("/popup")')]);
  assert.equal((await visitor.pages()).length, 2);
  await visitor.close();
  const other = await hosting.connect(t, name);
  await other.browser.close();

  await download(page, 'figures');
  const { downloads: [{ id, ...file }] } = await hosting.call('GET', `${path}/downloads`);
  assert.deepEqual(file, { name: 'report.txt', bytes: 7 });
  assert.equal(await (await hosting.send('GET', `${path}/downloads/${id}`)).text(), 'figures');
  assert.equal((await hosting.send('GET', `${other.path}/downloads/${id}`)).status, 404);
  const large = 'x'.repeat(8 * 2 ** 20);
  assert.ok((await page.evaluate((it) => it, large)) === large);
  await browser.close();
  assert.equal((await chromium.connectOverCDP(address)).contexts()[0].pages().length, 3);
});

test('an empty login gets a browser, and a new login reaches one that needs a person', RARE, async (t) => {
  const { site, plain } = await loggedIn(t, 'localStorage');
  const name = await hosting.store();
  const first = await hosting.connect(t, name, site.url);
  await site.options.login(first.page);
  await hosting.call('DELETE', first.path);
  assert.match(JSON.stringify(await hosting.psp.load(name)), /refresh/);

  site.revoke();
  await hosting.psp.report(name, { site: 'localhost', status: 'needs_login' });
  for (const waiting of [name, await hosting.store()]) {
    const { page } = await hosting.connect(t, waiting, site.url);
    await page.getByText('Sign in').waitFor();
    await hosting.psp.save(waiting, await plain.login());
    await page.getByText('Sign out').waitFor();
  }
});

test('an agent can log in again after the site has ended the login', RARE, async (t) => {
  const { name, site, plain } = await loggedIn(t, 'localStorage');
  site.revoke();
  const { page, path } = await hosting.connect(t, name, site.url);
  await page.getByText('Sign in').waitFor();
  await assert.rejects(hosting.call('POST', `${path}/capture`, {}), /400 .*logged out of localhost/);
  await hosting.call('POST', `${path}/capture`, { origins: ['http://shop.test'] });
  await site.options.login(page);
  await hosting.call('POST', `${path}/capture`, {});
  assert.ok(await plain.works(await hosting.psp.load(name)));
  assert.ok(!worker.output().includes(site.url), "the operator's log names none of the tenant's pages");
});

test('closing warns each agent, also the last, that the browser has lost its login', RARE, async (t) => {
  const { name, site } = await loggedIn(t, 'localStorage');
  const [{ PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey }, warnings] = [hosting.cluster.env, []];
  const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
  const agents = [await psp.connect(name), await psp.connect(name)];
  await psp.connect(name, () => undefined);
  assert.deepEqual(warnings, []);
  site.revoke();
  const [page] = (await agents[0].attach(chromium)).pages();
  await page.goto(site.url);
  await page.getByText('Sign in').waitFor();
  for (const agent of agents) {
    await agent.close();
    assert.match(warnings.splice(0).join(), new RegExp(`^Session "${name}": .*psp-edge login ${name} `));
  }
});

test("capture takes a first login, and ignores another site's sign-in page", RARE, async (t) => {
  const { site, plain } = await loggedIn(t, 'cookies');
  const url = await shop(t, (_, response) => response.setHeader('Set-Cookie', `sid=${randomUUID()}; HttpOnly`)
    .end('<form><input name="user"><input type="password"><button>Sign in</button></form>'));
  const name = await hosting.store();
  const { page, path } = await hosting.connect(t, name, site.url);
  await hosting.call('POST', `${path}/capture`, {});
  await site.options.login(page);
  for (const route of ['/', '/', '/login']) {
    await page.goto(url + route);
    await hosting.call('POST', `${path}/capture`, {});
  }
  assert.ok(await plain.works(await hosting.psp.load(name)));
});

test('a refresh that waits for a person neither delays nor prevents a save', RARE, async (t) => {
  const { name, site } = await loggedIn(t, 'localStorage');
  await hosting.call('PATCH', `sessions/@${name}/sites`, { site: 'localhost', refresh: [site.options.refresh] });
  site.revoke();
  const { context, path } = await hosting.connect(t, name, site.url);
  await until('a person is needed', async () => /needs_login/.test(JSON.stringify(await hosting.psp.status(name))));
  const start = performance.now();
  await hosting.send('POST', `${path}/capture`, {});
  assert.ok(performance.now() - start < 20_000);
  await context.addCookies([{ name: 'cart', value: 'tea', url: 'http://shop.test' }]);
  await hosting.call('DELETE', path);
  assert.ok((await hosting.psp.load(name)).cookies.some(({ value }) => value === 'tea'));
});

test('closing a group whose page keeps rotating a cookie logs nobody out', RARE, async (t) => {
  const LATENCY_MS = 200;
  let value = randomUUID();
  const url = await shop(t, ({ headers }, response) => {
    if (headers.cookie !== `sid=${value}`) return response.writeHead(401).end();
    response.setHeader('Set-Cookie', `sid=${(value = randomUUID())}; HttpOnly; Path=/`);
    setTimeout(() => response.end('<link rel="icon" href="data:,">shop'), LATENCY_MS);
  });
  const cookie = { name: 'sid', value, domain: 'shop.localhost', path: '/', expires: -1, httpOnly: true };
  const name = await hosting.store({ ...EMPTY, cookies: [cookie] });
  const staying = await hosting.connect(t, name, url);
  for (const isFramed of [false, true]) {
    const { page, path } = await hosting.connect(t, name, url);
    if (isFramed) await page.setContent('<iframe src="/inner"></iframe>');
    await page.frames().at(-1).evaluate('void (async () => { for (;;) await fetch("/data"); })()');
    await hosting.call('DELETE', path);
    assert.equal((await staying.page.goto(url)).status(), 200);
  }
});

test('many open requests fit through the proxy', RARE, async (t) => {
  let waiting = 0;
  const urls = await Promise.all(Array.from({ length: 16 }, () => shop(t, () => waiting++)));
  const { page } = await hosting.connect(t, await hosting.store(), await shop(t));
  const polls = urls.flatMap((url) => [1, 2, 3, 4, 5].map((path) => `${url}/${path}`));
  await page.evaluate((all) => all.forEach((url) => fetch(url)), polls);
  await until('all have arrived', () => waiting === polls.length);
});

test('the stored user agent, locale and time zone hold, and do not reach the next login', RARE, async (t) => {
  const seen = new Set();
  const identity = '[navigator.userAgent, navigator.language, Intl.DateTimeFormat().resolvedOptions().timeZone]';
  const url = await shop(t, ({ url: path, headers }, response) => {
    seen.add(`${headers['user-agent']} ${headers['accept-language'].split(',')[0]}`);
    if (path === '/worker.js') response.setHeader('Content-Type', 'text/javascript');
    response.end(`onconnect = ({ ports }) => ports[0].postMessage(${identity})`);
  });
  const browserContext = { userAgent: 'Stored/1', locale: 'de-DE', timezoneId: 'Asia/Tokyo' };
  const name = await hosting.store({ ...EMPTY, browserContext });
  const { page } = await hosting.connect(t, name, url);
  const [popup] = await Promise.all([page.waitForEvent('popup'), page.evaluate('void open("/popup")')]);
  const inWorker = 'new Promise((done) => (new SharedWorker("/worker.js").port.onmessage = ({ data }) => done(data)))';
  for (const code of [identity, inWorker]) assert.deepEqual(await popup.evaluate(code), Object.values(browserContext));
  assert.equal(await popup.evaluate('(1.5).toLocaleString()'), '1,5');
  assert.deepEqual([...seen], ['Stored/1 de-DE']);
  const next = await hosting.connect(t, await hosting.store());
  assert.match(String(await next.page.evaluate(identity)), /Chrome.*,en-US,UTC$/);
});

test('deleting or erasing a login ends its browser', RARE, async (t) => {
  for (const [method, route] of [['DELETE', ''], ['POST', '/erase']]) {
    const name = await hosting.store();
    const client = new WebSocket((await hosting.connect(t, name)).address);
    await once(client, 'open');
    const start = performance.now();
    const [[, reason]] = await Promise.all([once(client, 'close'), hosting.call(method, `sessions/@${name}${route}`)]);
    assert.match(String(reason), /deleted/);
    await until('the browser has ended', async () => (await worker.metric('browsers')) === 0);
    assert.ok(performance.now() - start < 10_000);
  }
});

test('a check refreshes the login, and starts no browser without need', RARE, async (t) => {
  const { name, site } = await loggedIn(t, 'cookies');
  const check = async () => (await hosting.call('POST', `sessions/@${name}/check`)).result;
  const starts = await worker.metric('starts_total{result="ok"}');
  assert.equal(await check(), 'no_page');
  const page = { url: site.url, until: 'text=Sign out' };
  await hosting.call('PATCH', `sessions/@${name}/sites`, { site: 'localhost', check: page });
  assert.equal(await hosting.psp.lock(name, check), 'skipped');
  assert.equal(await worker.metric('starts_total{result="ok"}'), starts);
  site.expire();
  assert.equal(await check(), 'ok');
  assert.equal(site.counts.rotations, 1);
  site.revoke();
  assert.equal(await check(), 'needs_login');
});
