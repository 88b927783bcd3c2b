// Where a plain file works, `use` gives the same results in a real browser. It also takes an existing context.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { chromium } from 'playwright';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { SessionApi } from '../js/dist/sharing/api.js';
import { cookie } from './sharing/scripted.mjs';
import { call, open, withoutBrowser } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import { folderWith } from './support/commands.mjs';
import { startPages } from './support/pages.mjs';
import './support/programs.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';
import { FORMATS, cookiesIn, random } from './support/sessions.mjs';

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

  async function stored(state) {
    const name = randomUUID();
    const warnings = [];
    const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
    const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
    if (state) await psp.save(name, state);
    const has = async (text) => JSON.stringify(await psp.load(name)).includes(text);
    return { name, psp, warnings, has, use: (work, options = {}, own = browser) => psp.use(name, own, options, work) };
  }

  async function tabAt(context, url) {
    const page = await context.newPage();
    await page.goto(url);
    return page;
  }

  const withCookie = (name, value, origins = []) => ({
    cookies: [cookie(name, value, { domain: 'shop.localhost', secure: false })],
    origins,
  });

  /** Runs a scenario with a file and with `use`. It gets a function that runs an agent's work. */
  async function assertBoth(state, expected, scenario) {
    const withFile = async (work) => {
      const context = await browser.newContext({ storageState: state });
      return work(context).finally(() => context.close());
    };
    assert.deepEqual(await scenario(withFile), expected, 'with a file');
    const { use, warnings } = await stored(state);
    assert.deepEqual([await scenario(use), warnings], [expected, []]);
  }

  test('three agents choose a workspace each in a session that the site encrypts anew', async (t) => {
    const { read, write } = FORMATS.opaque;
    const site = await startPages(t, {
      '/': (at, { url, headers }, response) => {
        const chosen = Object.fromEntries(new URL(url, at('shop')).searchParams);
        const session = { ...read(cookiesIn(headers.cookie).app), ...chosen };
        response.setHeader('Set-Cookie', `app=${write(session)}; HttpOnly`);
        return session.workspace;
      },
    });
    const names = ['one', 'two', 'three'];
    await assertBoth(withCookie('app', write({})), names, (agent) => {
      let chosen = 0;
      const work = async (context, name) => {
        const page = await tabAt(context, `${site.at('shop')}/?workspace=${name}`);
        chosen++;
        await until('all have chosen', () => chosen === names.length);
        await page.goto(site.at('shop'));
        return page.textContent('body');
      };
      return Promise.all(names.map((name) => agent((context) => work(context, name))));
    });
  });

  test('a long cookie that never changes lets no request wait for a slow page or a long poll', async (t) => {
    const held = [];
    const hold = () => new Promise((resolve) => held.push(resolve));
    const site = await startPages(t, {
      '/report': hold,
      '/socket': (_, { method }) => (method === 'GET' ? hold() : `${held.length} are running`),
    });
    const url = site.at('shop');
    // Each wait for a turn has a bound, after which the request would leave with the same result.
    const turns = t.mock.method(SessionApi.prototype, 'acquire');
    await assertBoth(withCookie('ticket', random(900)), '2 are running', (agent) =>
      agent((first) =>
        agent(async (second) => {
          const report = tabAt(first, `${url}/report`);
          const page = await tabAt(second, url);
          await page.evaluate("void fetch('/socket')");
          await until('both are running', () => held.length === 2);
          const text = await page.evaluate("fetch('/socket', { method: 'POST' }).then((it) => it.text())");
          for (const respond of held.splice(0)) respond('done');
          await report;
          return text;
        }),
      ),
    );
    assert.equal(turns.mock.callCount(), 0);
  });

  test('a page sees only its own keys, and each tab has its own id', async (t) => {
    const script = `for (const name of ['tabId', 'visit']) sessionStorage[name] ??= Math.random();
      sessionStorage.setItem('token', 'mirrored');
      sessionStorage.removeItem('token');
      function keysOf(store) {
        const listed = [];
        for (const name in store) if (Object.hasOwn(store, name)) listed.push(name);
        const indexed = Array.from({ length: store.length }, (_, index) => store.key(index));
        const ways = [Object.keys(store), Object.keys({ ...store }), Reflect.ownKeys(store), listed, indexed];
        return [...new Set(ways.map((names) => names.sort().join()))];
      }`;
    const site = await startPages(t, { '/': () => `<script>${script}</script>` });
    const origin = site.at('shop');
    const state = withCookie('sid', random(32), [{ origin, localStorage: [{ name: 'theme', value: 'dark' }] }]);
    await assertBoth(state, { ids: 6, keys: [['theme'], ['tabId,visit']] }, async (agent) => {
      const ids = new Set();
      const look = async (context) => {
        const page = await tabAt(context, origin);
        for (const id of await page.evaluate('[sessionStorage.tabId, sessionStorage.visit]')) ids.add(id);
        return page.evaluate('[localStorage, sessionStorage].map(keysOf)');
      };
      await agent((context) => look(context).then(() => look(context)));
      const keys = await agent(look);
      return { ids: ids.size, keys };
    });
  });

  test("a login in sessionStorage reaches each tab without the tab's id, and storage works as usual", async (t) => {
    const site = await startPages(t, { '/': () => '<script>sessionStorage.tabId ??= Math.random()</script>' });
    const origin = site.at('shop');
    const sessionStorage = Object.entries({ token: 'secret', tabId: 'old' }).map(([name, value]) => ({ name, value }));
    const { use } = await stored({ cookies: [], origins: [{ origin, localStorage: [], sessionStorage }] });
    await use(async (context) => {
      const pages = [await tabAt(context, origin), await tabAt(context, origin)];
      const [first, second] = await Promise.all(pages.map((page) => page.evaluate('({ ...sessionStorage })')));
      assert.deepEqual(
        [Object.keys(first).sort(), first.token, second.token],
        [['tabId', 'token'], 'secret', 'secret'],
      );
      assert.equal(new Set(['old', first.tabId, second.tabId]).size, 3);

      await pages[1].evaluate(`void (self.told = new Promise((resolve) => (onstorage = resolve)))`);
      await pages[0].evaluate("localStorage.cart = 'tea'");
      const facts = `told.then(({ key, storageArea }) => [key, storageArea === localStorage,
        JSON.stringify(localStorage),
        localStorage instanceof Storage, Storage.prototype.getItem.call(localStorage, 'cart'),
        new StorageEvent('storage', { storageArea }).storageArea === localStorage, delete localStorage.cart,
        localStorage.length])`;
      assert.deepEqual(await pages[1].evaluate(facts), ['cart', true, '{"cart":"tea"}', true, 'tea', true, true, 0]);
    });
  });

  test('a login in sessionStorage with a plain name is saved after a sign-out and a sign-in', async (t) => {
    const origin = (await startPages(t, { '/': () => '' })).at('shop');
    const sessionStorage = [{ name: 'user', value: 'of-ada' }];
    const { use, has } = await stored({ cookies: [], origins: [{ origin, localStorage: [], sessionStorage }] });
    await use(async (context) => {
      const page = await tabAt(context, origin);
      await page.evaluate('sessionStorage.clear()');
      await page.reload();
      await page.evaluate("sessionStorage.setItem('user', 'of-bob')");
    });
    assert.ok(await has('of-bob'));
  });

  async function loggedIn(t, mode = 'localStorage') {
    const site = await startRotatingSite(mode);
    t.after(site.stop);
    return { site, ...(await stored(await withoutBrowser(site).login())) };
  }

  test('`context.close()` closes and ends the recordings, and the end of the work decides what is saved', async (t) => {
    const { site, use, has, warnings } = await loggedIn(t);
    const folder = folderWith(t);
    const work = (item, end) => async (context) => {
      const page = await open(context, site);
      site.expire();
      assert.ok(await call(page));
      await page.evaluate(`localStorage.cart = '${item}'`);
      await context.close();
      assert.deepEqual([page.isClosed(), existsSync(join(folder, item))], [true, true]);
      await context.close();
      return end();
    };
    const recorded = (item) => ({ context: { recordHar: { path: join(folder, item) } } });
    const { url, check } = site.options;
    await use(work('green-tea', String), { url, check, ...recorded('green-tea') });
    await assert.rejects(use(work('oat-milk', assert.fail), recorded('oat-milk')), /Failed/);
    assert.deepEqual([await has('green-tea'), await has('oat-milk'), warnings], [true, false, []]);
    site.expire();
    assert.ok(await use(async (context) => call(await open(context, site))));
    assert.equal(site.counts.reuses, 0);
  });

  /** The default context of a browser that runs elsewhere, as a vendor hands it out. */
  async function remoteContext(t) {
    const profile = await mkdtemp(join(tmpdir(), 'remote-'));
    const args = ['--remote-debugging-port=0'];
    const host = await chromium.launchPersistentContext(profile, { executablePath: process.env.CHROMIUM, args });
    t.after(() => host.close().then(() => rm(profile, { recursive: true, force: true, maxRetries: 5 })));
    const [port] = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
    return (await chromium.connectOverCDP(`http://127.0.0.1:${port}`)).contexts()[0];
  }

  for (const mode of ['localStorage', 'cookies']) {
    test(`an existing context shares a login in ${mode}, stays open, and keeps its other sites`, async (t) => {
      const { site, use, has, warnings } = await loggedIn(t, mode);
      const context = await remoteContext(t);
      const pages = await startPages(t, { '/': () => '<script>document.cookie = "token=of-the-mail"</script>' });
      const mail = await tabAt(context, pages.at('mail'));
      const methods = () => [context.close, context.addCookies, mail.close, context.listenerCount('request')];
      const original = methods();
      let page;
      const work = async (given) => {
        assert.equal(given, context);
        await assert.rejects(use(String, {}, context), /in another `use`/);
        page = await open(context, site);
        await use(async (own) => {
          for (const caller of [await open(own, site), page, page]) {
            site.expire();
            assert.ok(await call(caller));
          }
        });
      };
      for (let round = 0; round < 2; round++) await use(work, {}, context);
      assert.deepEqual([site.counts.rotations >= 6, site.counts.reuses, warnings], [true, 0, []]);
      assert.deepEqual([page.url(), await mail.evaluate('document.cookie')], ['about:blank', 'token=of-the-mail']);
      assert.deepEqual([await has('of-the-mail'), methods()], [false, original]);
    });
  }

  test('`login` fills an existing context, and a failure leaves that open', async (t) => {
    const site = await startRotatingSite('cookies');
    t.after(site.stop);
    const { use } = await stored();
    const context = await remoteContext(t);
    await assert.rejects(use(String, { context }), /Pass an existing one in place of the browser/);
    await assert.rejects(use(String, {}, context), { code: 'needs_login' });
    assert.ok(await use(async () => call(await open(context, site)), site.options, context));
    await assert.rejects(use(assert.fail.bind(null, 'mine'), {}, context), /mine/);
    await context.newPage();
    assert.equal(site.counts.logins, 1);
  });
});
