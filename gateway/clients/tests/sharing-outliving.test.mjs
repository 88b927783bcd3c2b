// Refresh requests that outlive their tab or their agent. These tests are rare: `.ci/clients rare`.

import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { Lock } from '../js/dist/sharing/lock.js';
import { BareRequests } from '../js/dist/sharing/playwright/bare-requests.js';
import { ClosedTabs } from '../js/dist/sharing/playwright/closed-tabs.js';
import { logInAtNewSite } from './sharing/logged-in.mjs';
import { startCluster } from './support/cluster.mjs';
import './support/programs.mjs';

/** Fails unless each CDP session that a mocked method has opened ends soon. */
async function untilDetached({ mock }) {
  for (const session of await Promise.all(mock.calls.map(({ result }) => result))) {
    await assert.rejects(async () => {
      for (let i = 0; i < 100; i++) await Promise.all([session.send('Browser.getVersion'), sleep(50)]);
    });
  }
}

describe('with a browser', { skip: !process.env.RARE && 'part of `make full`' }, () => {
  let cluster, browser;
  before(async () => {
    cluster = await startCluster(1);
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  });
  after(async () => {
    await browser?.close();
    await cluster?.stop();
  });

  const loggedIn = (t, mode) => logInAtNewSite(t, { cluster, browser }, mode);

  const ENDINGS = {
    'the work closes': (page) => page.close(),
    'a script closes': (page) => Promise.all([page.waitForEvent('close'), page.evaluate('void setTimeout(close)')]),
    'ends with the work': () => undefined,
  };
  for (const [ending, end] of Object.entries(ENDINGS)) {
    for (const exclusive of [false, true]) {
      test(`no beacon reaches the refresh URL from a tab that ${ending}, exclusive: ${exclusive}`, async (t) => {
        const { site, tab, expect } = await loggedIn(t, 'cookies');
        // Nothing shows that a request has not come.
        const release = () => (site.release(), sleep(1_000));
        await tab(async (page) => {
          const [popup] = await Promise.all([page.waitForEvent('popup'), page.evaluate('void open("/")')]);
          await popup.getByText('Sign out').waitFor();
          site.hold();
          await popup.evaluate(`navigator.sendBeacon('/api/later'); void fetch('/api/later?1', { keepalive: true });
            document.body.append(document.createElement('iframe'));
            frames[0].navigator.sendBeacon('/api/later')`);
          await until('all three have arrived', () => site.counts.held.length === 3);
          await end(popup);
          if (popup.isClosed()) await release();
        }, { refresh: '**/api/refresh', exclusive });
        await release();
        expect({ rotations: 0 });
      });
    }
  }

  test('a beacon of a closed tab follows other redirects, and those of other contexts', async (t) => {
    const { site, tab } = await loggedIn(t, 'cookies');
    await tab(async (page) => {
      await page.evaluate('void (onpagehide = () => navigator.sendBeacon("/redirect/307?/api/login"))');
      await page.close();
      await until('the beacon has arrived', () => site.counts.logins === 2);
      const plain = await browser.newPage();
      await plain.goto(`${site.url}/api/login`);
      await plain.evaluate('fetch("/api/moved").then(() => 0)');
      await plain.close();
    });
    assert.equal(site.counts.rotations, 1);
  });

  test('an agent that is behind sends no token through a redirect that needs a preflight', async (t) => {
    const [{ site, tab, expect }, other] = [await loggedIn(t), await loggedIn(t)];
    const send = `fetch('${other.site.url}/redirect/307?${site.url}/api/moved',
      { method: 'POST', headers: { 'X-App': '1' }, body: JSON.stringify({ token: tokens().refresh }) })
      .then(async (response) => (localStorage.tokens = await response.text()))`;
    await tab(async (page) => {
      await tab((first) => first.evaluate('getTokens("/api/refresh")'));
      for (const rotations of [1, 2]) {
        await page.evaluate(send);
        expect({ rotations, refused: 0 });
      }
    });
    assert.ok(await tab((page) => page.evaluate('getTokens("/api/refresh")')));
  });

  test('a redirect that needs a preflight reaches the site without padding', async (t) => {
    const [{ site, tab, expect }, other] = [await loggedIn(t), await loggedIn(t)];
    await tab(async (page) => {
      const body = await page.evaluate('JSON.stringify({ token: tokens().refresh })');
      await page.goto(`${other.site.url}/echo`);
      const send = ([url, body]) => fetch(url, { method: 'POST', headers: { 'X-App': '1' }, body }).then(Boolean);
      assert.ok(await page.evaluate(send, [`/redirect/307?${site.url}/api/refresh`, body]));
    }, { refresh: '**/api/refresh', exclusive: true });
    expect({ rotations: 1, refused: 0 });
  });

  for (const options of [{ exclusive: true }, { refresh: '**/api/refresh' }]) {
    test(`the browser's request for an icon spends no cookie, with ${Object.keys(options)}`, async (t) => {
      const { site, name, psp, expect } = await loggedIn(t, 'cookies');
      const opener = t.mock.method(browser, 'newBrowserCDPSession');
      await psp.use(name, browser, options, async (context) => {
        // So it is when the tab in which Playwright reads storage closes.
        await context.constructor.prototype.unrouteAll.call(context);
        await (await context.newPage()).goto(`${site.url}/echo`);
        // Nothing shows that a request has not come.
        await sleep(1_000);
        expect({ icons: 0 });
        const plain = await browser.newPage();
        await plain.goto(`${site.url}/echo`);
        assert.ok(await plain.evaluate('fetch("/favicon.ico").then(({ ok }) => ok)'));
        await plain.close();
      });
      await untilDetached(opener);
    });
  }

  test('a CDP session of the browser that opens after the work has ended is closed', async (t) => {
    const { name, psp } = await loggedIn(t);
    const { watch } = ClosedTabs.prototype;
    const opener = t.mock.method(browser, 'newBrowserCDPSession');
    let late;
    t.mock.method(ClosedTabs.prototype, 'watch', async function (globs) {
      late = () => watch.call(this, globs);
    });
    await psp.use(name, browser, { refresh: '**/api/refresh' }, () => undefined);
    await late().catch(() => 'its session is closed');
    await untilDetached(opener);
  });

  test('a second context that opens while the shared one closes is closed, too', async () => {
    const [shared, bare] = [await browser.newContext(), await browser.newContext()];
    const requests = new BareRequests(shared, () => shared.close().then(() => bare));
    await assert.rejects(requests.fetch('/', {}));
    await until('it is closed', () => !browser.contexts().includes(bare));
  });

  test('the running requests of an agent and of another context outlast a second agent', async (t) => {
    const [{ site, tab }, second] = [await loggedIn(t), await loggedIn(t)];
    await tab(async (page) => {
      const pages = [page, await browser.newPage()];
      await second.tab(async () => {
        site.hold();
        for (const each of pages) {
          await each.goto(`${site.url}/echo`);
          await each.evaluate('void (self.answer = fetch("/api/later").then(({ status }) => status))');
          await until('it has arrived', () => site.counts.held.length > pages.indexOf(each));
        }
      });
      site.release();
      // Neither request has a token.
      for (const each of pages) assert.equal(await each.evaluate('answer'), 401);
      await pages[1].close();
    }, { refresh: '**/api/refresh', exclusive: true });
  });

  test('a padded redirect takes no Authorization to another origin', async (t) => {
    const [{ site, tab }, other] = [await loggedIn(t), await loggedIn(t)];
    await tab(async (page) => {
      const send = (url) => fetch(url, { headers: { Authorization: 'own' } }).then((it) => it.json());
      assert.deepEqual(await page.evaluate(send, `/redirect/307?${site.url}/echo`), ['GET', '', 'own']);
      assert.deepEqual(await page.evaluate(send, `/redirect/307?${other.site.url}/echo`), ['GET', '', null]);
    }, { refresh: '**/echo', exclusive: true });
  });

  test('neither does the redirect of a request that matches the pattern and passes', async (t) => {
    const [{ tab }, other] = [await loggedIn(t), await loggedIn(t)];
    const body = 'grant_type=authorization_code';
    const echo = await tab((page) => page.evaluate(`new Promise((resolve) => {
      const request = Object.assign(new XMLHttpRequest(), { onloadend: () => resolve(request.responseText) });
      request.open('POST', '/redirect/307?${other.site.url}/echo');
      request.setRequestHeader('Authorization', 'own');
      request.send('${body}');
    })`), { refresh: '**/redirect/307' });
    assert.deepEqual(JSON.parse(echo), ['POST', body, null]);
  });

  const UNGUARDED = {
    'a navigation': 'location.href = "/api/refresh"',
    'a navigation that is redirected': 'location.href = "/api/moved"',
    'a redirect': 'fetch("/api/moved")',
    '`no-cors` to another origin': 'fetch(other + "/api/refresh", { mode: "no-cors", credentials: "include" })',
    'the first request of a worker':
      'self.worker = new Worker(URL.createObjectURL(new Blob([`fetch("${origin}/api/refresh")`])))',
  };
  for (const [kind, send] of Object.entries(UNGUARDED)) {
    test(`${kind} spends no token if it waits when its agent dies`, async (t) => {
      const [{ site, name, psp, tab, expect }, other] = [await loggedIn(t, 'cookies'), await loggedIn(t)];
      const lockOutsideWork = AsyncResource.bind(psp.lock.bind(psp));
      const { constructor: { prototype } } = await browser.newContext();
      const openers = [t.mock.method(browser, 'newBrowserCDPSession'), t.mock.method(prototype, 'newCDPSession')];
      await tab((page) => lockOutsideWork(name, async () => {
        const hold = t.mock.method(Lock.prototype, 'hold');
        if (send.includes('other')) await page.goto(`${other.site.url}/echo`);
        await page.evaluate(`self.other = '${site.url}'; void (${send})`);
        await until('the request waits', () => hold.mock.callCount() > 0);
        // So it is when the agent's process dies.
        const sessions = await Promise.all(openers.flatMap(({ mock }) => mock.calls.map(({ result }) => result)));
        for (const session of sessions) await session.send('Fetch.disable').catch(() => 'its tab is closed');
        await prototype.unrouteAll.call(page.context(), { behavior: 'ignoreErrors' });
        // A guarded request ends in the browser.
        for (let i = 0; i < 40 && site.counts.refused + site.counts.rotations === 0; i++) await sleep(50);
        await page.close();
      }));
      expect({ rotations: 0 });
    });
  }
});
