// The ways in which a request can leave a real browser, or Playwright. No agent here has options, unless it says so.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer, request as forward } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { chromium } from 'playwright';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { Driver } from '../js/dist/sharing/driver.js';
import { ScriptedSite } from './sharing/scripted.mjs';
import { call, open, withoutBrowser } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import { startPages } from './support/pages.mjs';
import { CLIENTS } from './support/programs.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';

describe('with a browser', { skip: !process.env.RARE && 'needs RARE=1' }, () => {
  let cluster, browser;
  before(async () => {
    cluster = await startCluster(1);
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  });
  after(async () => {
    await browser?.close();
    await cluster?.stop();
  });

  function freeName() {
    const [name, warnings] = [randomUUID(), []];
    const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
    const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
    return { name, psp, warnings, use: (work, options = {}, own = browser) => psp.use(name, own, options, work) };
  }

  async function loggedIn(t, mode = 'localStorage') {
    const [site, login] = [await startRotatingSite(mode), freeName()];
    t.after(site.stop);
    await login.psp.save(login.name, await withoutBrowser(site).login());
    const tab = (work, ...rest) => login.use(async (context) => work(await open(context, site)), ...rest);
    return { ...login, site, tab };
  }

  const post = (path) => `fetch(${path}, { method: 'POST', body }).then((it) => it.status)`;
  const SENDERS = {
    'a frame': (page, body) => page.evaluate(`new Promise((onload) => document.body.append(Object.assign(
      document.createElement('iframe'), { src: '/echo', onload })))`).then(() => page.frames()[1].evaluate(
      `const body = ${JSON.stringify(body)}; ${post("'/api/refresh'")}`)),
    'a worker': (page, body) => page.evaluate((script) => new Promise((resolve) => {
      new globalThis.Worker(URL.createObjectURL(new Blob([script]))).onmessage = ({ data }) => resolve(data);
    }), `const body = ${JSON.stringify(body)}; ${post("origin + '/api/refresh'")}.then(postMessage)`),
    'a redirect': (page, body) => page.evaluate(`const body = ${JSON.stringify(body)}; ${post("'/api/moved'")}`),
    'context.request': (page, data, { url }) =>
      page.request.post(`${url}/api/refresh`, { data }).then((it) => it.status()),
    'route.fetch()': async (page, body) => {
      await page.route('**/api/refresh', async (route) => route.fulfill({ response: await route.fetch() }));
      return page.evaluate(`const body = ${JSON.stringify(body)}; ${post("'/api/refresh'")}`);
    },
  };
  for (const [sender, send] of Object.entries(SENDERS)) {
    for (const mode of ['localStorage', 'cookies']) {
      test(`${sender} of an agent that is behind sends the newest token, from ${mode}`, async (t) => {
        const { site, tab } = await loggedIn(t, mode);
        await tab(async (idle) => {
          await tab((page) => (site.expire(), call(page)));
          // The further field keeps it from being replayed.
          const body = JSON.stringify({ token: await idle.evaluate('tokens().refresh'), attempt: 1 });
          assert.equal(await send(idle, body, site), 200);
        });
        site.expire();
        assert.ok(await tab(call));
        assert.deepEqual([site.counts.rotations, site.counts.reuses], [3, 0]);
      });
    }
  }

  test('a cookie that each page replaces is shared, also with a popup and across an icon', async (t) => {
    const { site, use, warnings } = await loggedIn(t, 'page');
    await Promise.all([1, 2, 3].map(() => use(async (context) => {
      const page = await context.newPage();
      for (let count = 0; count < 3; count++) await page.goto(`${site.url}/plain.html`);
      const [popup] = await Promise.all([page.waitForEvent('popup'), page.evaluate('void open("/")')]);
      await popup.getByText('Sign out').waitFor();
      await page.evaluate('new Promise((onerror) => Object.assign(new Image(), { src: "/favicon.ico", onerror }))');
    })));
    assert.deepEqual([site.counts.rotations >= 15, site.counts.reuses, warnings], [true, 0, []]);
  });

  test('a mocked refresh is not stored, and other contexts are left alone', async (t) => {
    const { site, name, psp, tab } = await loggedIn(t);
    const [{ etag }, other] = [await psp.get(name), await browser.newPage()];
    t.after(() => other.close());
    await assert.rejects(tab(async (page) => {
      await page.route('**/api/refresh', (route) => route.fulfill({ json: { access: 'fake', refresh: 'fake' } }));
      await page.evaluate('getTokens("/api/refresh")');
      site.hold();
      await other.goto(`${site.url}/echo`);
      await other.evaluate('void (self.answer = fetch("/api/later").then(({ status }) => status))');
      await until('it has arrived', () => site.counts.held.length);
      throw new Error('mine');
    }), /mine/);
    site.release();
    assert.deepEqual([await other.evaluate('answer'), (await psp.get(name)).etag], [401, etag]);
  });

  test("a remote browser sends the refresh itself, through its own proxy", async (t) => {
    const { site, tab } = await loggedIn(t);
    const proxied = [];
    const proxy = createServer((request, response) => {
      if (!request.url.startsWith(site.url)) return response.destroy();
      proxied.push(request.url);
      request.pipe(forward(request.url, { method: request.method, headers: request.headers }, (answer) => {
        answer.pipe(response.writeHead(answer.statusCode, answer.rawHeaders));
      }));
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    t.after(() => proxy.close().closeAllConnections());
    const profile = await mkdtemp(join(tmpdir(), 'remote-'));
    const args = ['--remote-debugging-port=0', `--proxy-server=127.0.0.1:${proxy.address().port}`,
      '--proxy-bypass-list=<-loopback>'];
    const host = await chromium.launchPersistentContext(profile, { executablePath: process.env.CHROMIUM, args });
    t.after(() => host.close().then(() => rm(profile, { recursive: true, force: true, maxRetries: 5 })));
    const [port] = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
    const remote = await chromium.connectOverCDP(`http://127.0.0.1:${port}`);
    await tab(async (page) => {
      site.expire();
      assert.ok(await call(page));
    }, { refresh: '**/api/refresh' }, remote);
    assert.deepEqual([proxied.filter((url) => url.endsWith('/api/refresh')).length, site.counts.rotations], [1, 1]);
  });

  test('an agent that dies at a Playwright server leaves its browser usable', async (t) => {
    const { site, name, tab } = await loggedIn(t);
    const server = await chromium.launchServer({ executablePath: process.env.CHROMIUM });
    t.after(() => server.kill());
    const script = `const [{ chromium }, { PSP }] = [require('playwright'), require('../js')];
      chromium.connect('${server.wsEndpoint()}')
        .then((remote) => new PSP().use('${name}', remote, () => process.kill(process.pid, 'SIGKILL')))`;
    const options = { cwd: join(CLIENTS, 'tests'), env: { ...process.env, ...cluster.env } };
    assert.equal((await once(spawn(process.execPath, ['-e', script], options), 'exit'))[1], 'SIGKILL');
    const remote = await chromium.connect(server.wsEndpoint());
    await tab((idle) => tab(async (page) => {
      site.expire();
      assert.ok(await call(page));
      const body = JSON.stringify({ token: await idle.evaluate('tokens().refresh'), attempt: 1 });
      assert.equal(await SENDERS['a frame'](idle, body), 200);
    }, {}, remote), {}, remote);
    assert.deepEqual([site.counts.reuses, remote.contexts()], [0, []]);
  });

  test("`serviceWorkers: 'allow'` is honored, and a refresh from one is shared", async (t) => {
    const { use } = freeName();
    const spent = [];
    const site = await startPages(t, {
      '/': () => `<script>localStorage.refresh ??= 'token-0-0123456789';
        async function renew() {
          await navigator.serviceWorker.register('/worker.js');
          (await navigator.serviceWorker.ready).active.postMessage(localStorage.refresh);
          localStorage.refresh =
            await new Promise((got) => (navigator.serviceWorker.onmessage = ({ data }) => got(data)));
        }</script>`,
      '/worker.js': () => `onmessage = async ({ data, source }) =>
        source.postMessage((await (await fetch('/again',
          { method: 'POST', body: 'refresh=' + data })).json()).refresh)`,
      '/again': async (_, request) =>
        JSON.stringify({ refresh: `token-${spent.push(await text(request))}-0123456789` }),
    });
    const tab = (work, options) => use(async (context) => {
      const page = await context.newPage();
      await page.goto(site.at('shop'));
      return work(page);
    }, options);
    await tab(async (page) => assert.equal(await page.evaluate("navigator.serviceWorker.register('/worker.js')"),
      undefined),
      { create: true });
    const allowed = { context: { serviceWorkers: 'allow' } };
    await tab((first) => tab(async (second) => {
      for (const page of [first, second, first]) await page.evaluate('renew()');
    }, allowed), allowed);
    assert.deepEqual(spent, [0, 1, 2].map((number) => `refresh=token-${number}-0123456789`));
  });

  test("a token in a database, or in another site's frame, is saved by `login` and after each rotation", async (t) => {
    const DATABASE = `const store = async () => (await new Promise((opened) => Object.assign(indexedDB.open('app'), {
        onupgradeneeded: ({ target }) => target.result.createObjectStore('all'), onsuccess: ({ target }) =>
          opened(target.result),
      }))).transaction('all', 'readwrite').objectStore('all');
      const done = (request) => new Promise((resolve) => (request.onsuccess = () => resolve(request.result)));
      const read = async () => (await done((await store()).get('user')))?.refreshToken;
      const write = async (refreshToken) => done((await store()).put({ refreshToken, at: new Date() }, 'user'));`;
    const STORAGE = 'const read = () => localStorage.refresh, write = (token) => (localStorage.refresh = token);';
    const app = (storage) => `<script>${storage} const renew = async () =>
      write((await (await fetch('/again',
        { method: 'POST', body: 'refresh=' + await read() })).json()).refresh)</script>`;
    // The whole browser denies storage to other sites' frames.
    for (const path of existsSync(process.env.HEADLESS_SHELL) ? ['/database', '/framed'] : ['/database']) {
      const [{ name, psp, use, warnings }, spent] = [freeName(), []];
      const site = await startPages(t, {
        '/database': () => app(DATABASE),
        '/framed': (at) => `<iframe src="${at('vault')}/vault"></iframe>`,
        '/vault': () => app(STORAGE),
        '/again': async (_, request) =>
          JSON.stringify({ refresh: `token-${spent.push(await text(request))}-0123456789` }),
      });
      const url = site.at('shop') + path;
      const inApp = (page, script) => page.frames().at(-1).evaluate(script);
      const tab = (work, options) => use(async (context) => {
        const page = await context.newPage();
        await page.goto(url);
        return work(page);
      }, options);
      const login = (page) => inApp(page, 'write("token-0-0123456789")');
      await tab((first) => tab(async (second) => {
        for (const page of [first, second, first]) await inApp(page, 'renew()');
        await until('it is saved', async () => (await psp.history(name))[0].version === '1.4');
      }), { url, login, check: async (page) => Boolean(await inApp(page, 'read()')) });
      assert.match(JSON.stringify(await psp.load(name)), /token-3/);
      assert.deepEqual([spent, warnings], [[0, 1, 2].map((number) => `refresh=token-${number}-0123456789`), []]);
    }
  });

  test('`route.fetch()` sends the cookie that another agent has got since the request was routed', async (t) => {
    const { site, use, tab } = await loggedIn(t, 'cookies');
    await tab(async (page) => {
      await page.route('**/api/refresh', async (route) => {
        await use((other) => other.request.post(route.request().url()));
        await route.fulfill({ response: await route.fetch() });
      });
      site.expire();
      assert.ok(await call(page));
    });
    assert.deepEqual([site.counts.rotations, site.counts.reuses], [2, 0]);
  });

  test('a cookie that begins to rotate in a chain of redirects stays alive', async (t) => {
    const [{ name, psp }, site] = [freeName(), new ScriptedSite()];
    const server = createServer(({ url, headers: { cookie } }, response) => {
      const hops = Number(url.slice(1));
      const next = hops > 0 && site.rotate(cookie);
      if (next) response.writeHead(302, { 'Set-Cookie': `sid=${next}; HttpOnly`, Location: `/${hops - 1}` });
      response.end('page');
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => server.close().closeAllConnections());
    for (const [login, paths] of [[name, [5]], [`${name}-late`, [0, 0, 5]]]) {
      await psp.save(login, [{ name: 'sid', value: site.issue(), domain: '127.0.0.1', path: '/', httpOnly: true }]);
      await psp.use(login, browser, async (context) => {
        const page = await context.newPage();
        for (const path of paths) await page.goto(`http://127.0.0.1:${server.address().port}/${path}`);
      });
      assert.deepEqual([site.reuses, site.works(JSON.stringify(await psp.load(login)))], [0, true]);
    }
    assert.equal(site.rotations, 10);
  });

  test('the save of a rotation opens no hidden tab, which would spoil one that the work opens then', async (t) => {
    const [site, { name, psp, use }] = [await startRotatingSite('session'), freeName()];
    t.after(site.stop);
    const read = t.mock.method(Driver.prototype, 'read');
    await use(async (context) => {
      read.mock.resetCalls();
      const page = await open(context, site);
      site.expire();
      assert.ok(await call(page));
      await page.close();
      const stored = JSON.stringify(await psp.load(name, { format: 'psp' }));
      const { access } = await (await open(context, site)).evaluate('tokens()');
      assert.deepEqual([stored.includes(access), read.mock.callCount()], [true, 0]);
    }, site.options);
  });

  test('the HTTP cache stays on', async (t) => {
    const { name, psp, use } = freeName();
    let loads = 0;
    const site = await startPages(t, {
      '/': () => '<script src=/app.js></script>',
      '/app.js': (_at, _request, response) => void (loads++, response.setHeader('Cache-Control', 'max-age=600')),
    });
    await psp.save(name, { cookies: [],
      origins: [{ origin: site.at('shop'), localStorage: [{ name: 'refresh', value: randomUUID() }] }] });
    await use(async (context) => {
      const page = await context.newPage();
      for (const query of [1, 2, 3]) await page.goto(`${site.at('shop')}/?${query}`);
    });
    assert.equal(loads, 1);
  });
});
