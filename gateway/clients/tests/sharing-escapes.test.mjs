// Refresh requests that a route alone would not hold. The tests with a browser are rare: `.ci/clients rare`.

import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { Lock } from '../js/dist/sharing/lock.js';
import { matches } from '../js/dist/sharing/patterns.js';
import { passes } from '../js/dist/sharing/playwright/callbacks.js';
import { PlaywrightDriver } from '../js/dist/sharing/playwright/driver.js';
import { logInAtNewSite } from './sharing/logged-in.mjs';
import { call, open } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import './support/programs.mjs';

test('the path of a pattern is not found in a query, and its origin is read as a browser does', () => {
  assert.ok(!matches('**/api/refresh', 'https://shop.example/log?failed=/api/refresh'));
  assert.ok(matches('**/rpc?to=*/refresh', 'https://shop.example/rpc?to=api/refresh'));
  assert.ok(matches('**/graphql*Refresh', 'https://shop.example/graphql?op=Refresh'));
  assert.ok(matches('https://Shop.example:443/Refresh', 'https://shop.example/Refresh'));
});

test('a check that returns a locator or a method is refused', async () => {
  const locator = { isVisible: () => false, waitFor: () => undefined };
  for (const result of [locator, locator.isVisible]) await assert.rejects(passes({}, () => result), /always true/);
});

test('both packages give documents the same script', () => {
  const [js, python] = ['js/src/sharing/playwright/guard.ts', 'python/src/psp_edge/_sharing/playwright/guard.py']
    .map((path) => /\(sources,.*?\n\}/s.exec(readFileSync(new URL(`../${path}`, import.meta.url), 'utf8'))[0]);
  assert.equal(js, python);
});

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

  test('an agent that began before the pattern was stored shares its refresh', async (t) => {
    const { site, tab, warnings, expect } = await loggedIn(t);
    await tab(async (early) => {
      await tab((page) => (site.expire(), call(page)));
      assert.ok(await call(early));
    }, {});
    expect({ rotations: 1 });
    assert.deepEqual(warnings, []);
  });

  test('such an agent saves its first refresh at once if the token has an unknown name', async (t) => {
    const { site, name, psp, tab, warnings, expect } = await loggedIn(t);
    await psp.save(name, JSON.parse(JSON.stringify(await psp.load(name)).replace('refresh', 'ticket')));
    await assert.rejects(tab(async (early) => {
      await tab(() => undefined);
      await early.evaluate('localStorage.tokens = localStorage.tokens.replace("ticket", "refresh")');
      await early.evaluate('getTokens("/api/refresh")');
      throw new Error('mine');
    }, {}), /mine/);
    assert.match(warnings.join(), /not shared/);
    assert.ok(await tab((page) => (site.expire(), call(page))));
    expect({ rotations: 2 });
  });

  for (const mode of ['localStorage', 'cookies']) {
    test(`a refresh behind a redirect is saved at once, with the token in ${mode}`, async (t) => {
      const { site, name, psp, tab, warnings, expect } = await loggedIn(t, mode);
      await tab((first) => tab(async (second) => {
        await first.evaluate('getTokens("/api/moved")');
        await until('the state is saved', async () => !(await psp.get(name)).etag.includes('1.1'));
        for (const page of [second, first]) assert.ok(await (site.expire(), call(page)));
      }));
      expect();
      assert.match(warnings.join(), /not shared.*api\/moved/);
    });

    test(`a pattern can name the request that redirects, with the token in ${mode}`, async (t) => {
      const { tab, warnings, expect } = await loggedIn(t, mode);
      await tab((first) => tab(async (second) => {
        for (const page of [first, second]) assert.ok(await page.evaluate('getTokens("/api/moved")'));
      }), { refresh: '**/api/moved' });
      expect({ rotations: 1 });
      assert.deepEqual(warnings, []);
    });
  }

  test('context.request and route.fetch() refuse a redirect to the refresh URL, also by a late pattern', async (t) => {
    const { site, tab, expect } = await loggedIn(t, 'cookies');
    await tab(async (early) => {
      await early.route('**/api/moved', (route) =>
        route.fetch().then(() => 'sent', String).then((body) => route.fulfill({ body })));
      await tab(() => undefined);
      for (const path of ['/api/refresh', '/api/moved']) {
        await assert.rejects(early.request.post(site.url + path), /would spend/);
      }
      assert.match(await early.evaluate('fetch("/api/moved").then((it) => it.text())'), /would spend.*`exclusive`/);
    }, {});
    expect({ rotations: 0 });
    assert.ok(await tab(async (page) => (await page.request.post(`${site.url}/api/moved`)).ok(), { exclusive: true }));
  });

  test('context.request follows other redirects as Playwright does', async (t) => {
    const [{ site, name, psp, warnings }, other] = [await loggedIn(t), await loggedIn(t)];
    const echoes = async (context) => {
      const seen = [];
      for (const headers of [{ Authorization: 'own' }, undefined]) {
        for (const path of ['302?/echo', '303?/echo', '307?/echo', `308?${other.site.url}/echo`]) {
          seen.push(await (await context.request.post(`${site.url}/redirect/${path}`, { data: 'a', headers })).json());
        }
        await context.setExtraHTTPHeaders({ Authorization: 'extra' });
      }
      await context.setExtraHTTPHeaders({});
      await assert.rejects(context.request.get(`${site.url}/redirect/302?/orders`, { maxRedirects: 1 }), /Max redir/);
      return [...seen, (await context.request.get(`${site.url}/api/moved`, { maxRedirects: 0 })).status()];
    };
    const httpCredentials = { username: 'ada', password: 'secret', send: 'always' };
    for (const context of [{ httpCredentials }, { extraHTTPHeaders: { Authorization: 'first' } }, {}]) {
      const seen = await psp.use(name, browser, { refresh: '**/api/refresh', context }, echoes);
      assert.deepEqual(seen, await echoes(await browser.newContext(context)));
    }
    assert.deepEqual(warnings, []);
  });

  const CREDENTIALS = [
    { httpCredentials: { username: 'ada', password: 'secret', send: 'always' } },
    { extraHTTPHeaders: { Authorization: 'extra' } },
    { extraHTTPHeaders: { Cookie: 'extra=1' } },
  ];

  test('a context that adds credentials refuses a redirect to the refresh URL, also by another origin', async (t) => {
    const [{ site, name, psp, expect }, other] = [await loggedIn(t, 'cookies'), await loggedIn(t)];
    for (const context of CREDENTIALS) {
      await psp.use(name, browser, { refresh: '**/api/refresh', context }, async ({ request }) => {
        for (const detour of ['', `${site.url}/redirect/307?${other.site.url}/redirect/307?`]) {
          await assert.rejects(request.post(`${detour}${site.url}/api/moved`), /would spend/);
        }
      });
    }
    expect({ rotations: 0 });
  });

  test('the redirects of such a context send and set cookies as Playwright does', async (t) => {
    const { site, name, psp } = await loggedIn(t);
    const echoes = async (context) => {
      const seen = [];
      for (const origin of [site.url, site.url.replace('127.0.0.1', 'localhost')]) {
        for (const line of ['a=1', 'b=2', 'a=3', 'b=;Max-Age=0', 'a=;Max-Age=0']) {
          const response = await context.request.get(`${site.url}/redirect/302?${origin}/cookie?${line}`);
          seen.push(await response.json(), await context.cookies());
        }
      }
      return seen;
    };
    for (const context of CREDENTIALS) {
      const seen = await psp.use(name, browser, { refresh: '**/api/refresh', context }, async (shared) => {
        const contexts = browser.contexts().length;
        const result = await echoes(shared);
        assert.ok(browser.contexts().length <= contexts + 1);
        return result;
      });
      assert.deepEqual(seen, await echoes(await browser.newContext(context)));
    }
  });

  for (const mode of ['localStorage', 'cookies']) {
    test(`an agent that is behind sends no token through a redirect, with the token in ${mode}`, async (t) => {
      const { site, tab, expect } = await loggedIn(t, mode);
      await tab((first) => tab(async (second) => {
        await first.evaluate('getTokens("/api/refresh")');
        assert.ok(await second.evaluate('getTokens("/api/moved")'));
        expect({ rotations: mode === 'cookies' ? 2 : 1 });
        assert.ok(await second.evaluate('getTokens("/api/moved")'));
        await first.evaluate('getTokens("/api/moved")').catch(() => 'restored');
        for (const page of [first, second]) assert.ok(await (site.expire(), call(page)));
      }));
      expect();
    });
  }

  test('a request or frame that is behind never gets the answer to a refresh as its own', async (t) => {
    const { site, tab, expect } = await loggedIn(t, 'cookies');
    const frame = `new Promise((resolve) => document.body.append(Object.assign(document.createElement('iframe'),
      { src: '/orders', onload: ({ target }) => resolve(target.contentWindow.location.href) })))`;
    for (const script of ['fetch("/orders").then(({ url }) => url)', frame]) {
      await tab((first) => tab(async (second) => {
        assert.ok(await (site.expire(), call(first)));
        assert.equal(await second.evaluate(script), `${site.url}/orders`);
        assert.equal(await (site.expire(), second.evaluate(script)), `${site.url}/orders`);
      }));
    }
    expect();
  });

  test('such a request fails if cookies cannot bring its page up to date', async (t) => {
    const { site, tab, expect } = await loggedIn(t);
    await tab((first) => tab(async (second) => {
      assert.ok(await (site.expire(), call(first)));
      await assert.rejects(second.evaluate('fetch("/orders", { method: "POST" }).then(({ ok }) => ok)'));
      assert.ok(await call(second));
    }));
    expect({ rotations: 1 });
  });

  test('tabs and agents whose navigations lead through the refresh URL take turns', async (t) => {
    const { site, tab, expect } = await loggedIn(t, 'cookies');
    await tab((first) => tab(async (second) => {
      const pages = [first, second, await open(second.context(), site)];
      const visit = async (page) => assert.ok((await page.goto(`${site.url}/orders`)).ok());
      site.expire();
      await first.evaluate('api()');
      await visit(second);
      for (let round = 0; round < 2; round++) {
        for (const page of pages) await page.getByText('Sign out').waitFor();
        site.expire();
        await Promise.all(pages.map(visit));
      }
    }));
    expect({ rotations: 3 });
  });

  test('a navigation at the refresh URL begins again if the storage must be restored', async (t) => {
    const { site, tab, expect } = await loggedIn(t, 'cookies');
    await tab((first) => tab(async (second) => {
      await first.evaluate('localStorage.cart = "tea"');
      site.expire();
      await first.goto(`${site.url}/orders`);
      await second.evaluate('location.href = "/orders"');
      await until('the tab has arrived', () => second.url().endsWith('/orders'));
      assert.ok(await call(second));
    }));
    expect({ rotations: 1 });
  });

  test('a worker and `no-cors` send no token after the end of the route', async (t) => {
    const { site, tab, expect } = await loggedIn(t, 'cookies');
    await tab(async (page) => {
      const start = 'void (self.worker = new Worker(URL.createObjectURL(new Blob([""]))))';
      const [worker] = await Promise.all([page.waitForEvent('worker'), page.evaluate(start)]);
      const send = `fetch('${site.url}/api/refresh', { method: 'POST', mode: 'no-cors' }).then((it) => it.ok, () => 0)`;
      for (const sender of [page, worker]) assert.ok(await sender.evaluate(send));
      await Object.getPrototypeOf(page.context()).unrouteAll.call(page.context(), { behavior: 'wait' });
      for (const sender of [page, worker]) await sender.evaluate(send);
    });
    expect({ rotations: 2, refused: 0 });
  });

  test('a refresh that could outlive its agent warns', async (t) => {
    const { site, tab, warnings } = await loggedIn(t, 'cookies');
    await tab((page) => page.goto(`${site.url}/api/refresh`));
    assert.match(warnings.join(), /process dies.*`exclusive`/);
  });

  test('an unshared refresh whose answer is lost interrupts the login', async (t) => {
    const { site, name, psp, plain, tab, expect } = await loggedIn(t);
    await tab(async (page) => {
      site.hold();
      await page.evaluate('void getTokens("/api/moved")');
      await until('the refresh has arrived', () => site.counts.held.length);
      await page.close();
      site.release();
    });
    await assert.rejects(psp.refresh(name, plain.renew), /may be spent/);
    expect();
  });

  test('a refresh that the browser sends after the end of the route spends no token', async (t) => {
    const { site, tab, expect } = await loggedIn(t, 'cookies');
    await tab(async (page) => {
      const xhr = `new Promise((onloadend) => {
        const xhr = Object.assign(new XMLHttpRequest(), { onloadend });
        xhr.open('POST', '/api/refresh');
        xhr.send();
      })`;
      await page.evaluate(xhr);
      assert.ok(await (site.expire(), call(page)));
      // So it is when the agent's process dies.
      await Object.getPrototypeOf(page.context()).unrouteAll.call(page.context(), { behavior: 'wait' });
      await page.evaluate(`Promise.allSettled([${xhr}, fetch(new Request('/api/refresh', { method: 'POST' }))])`);
    });
    expect({ rotations: 2, refused: 1 });
  });

  test('a request that matches the pattern, but spends no token, reaches the site', async (t) => {
    const { tab, expect } = await loggedIn(t);
    const exchange = `fetch('/api/login', { method: 'POST', body: 'grant_type=authorization_code' })`;
    assert.ok(await tab((page) => page.evaluate(`${exchange}.then(({ ok }) => ok)`), { refresh: '**/api/login' }));
    expect({ logins: 2, refused: 0 });
  });

  test('a popup that closes itself, a page that unloads and a shared worker send no token', async (t) => {
    const { site, name, psp, tab, expect } = await loggedIn(t, 'cookies');
    const lockOutsideWork = AsyncResource.bind(psp.lock.bind(psp));
    const send = `fetch('/api/refresh', { method: 'POST', keepalive: true }); navigator.sendBeacon('/api/refresh');
      const xhr = new XMLHttpRequest(); xhr.open('POST', '/api/refresh'); xhr.send();`;
    await tab(async (page) => {
      // The lock keeps the package from sending them.
      await lockOutsideWork(name, async () => {
        for (const script of [send, `onpagehide = document.onvisibilitychange = () => { ${send} };`]) {
          const [popup] = await Promise.all([page.waitForEvent('popup'), page.evaluate('void open("/")')]);
          await popup.getByText('Sign out').waitFor();
          let requests = 0;
          popup.on('request', () => requests++);
          await popup.evaluate(`${script} undefined`);
          if (script === send) await until('all three requests are held', () => requests >= 3);
          await Promise.all([popup.waitForEvent('close'), popup.evaluate('setTimeout(close)').catch(() => undefined)]);
        }
      });
      site.expire();
      assert.ok(await call(page));
      assert.equal(await page.evaluate('typeof SharedWorker'), 'undefined');
    });
    expect({ rotations: 1 });
  });

  test('an exclusive agent saves the rotations after a save during which its page has written', async (t) => {
    const { site, name, psp, tab, warnings, expect } = await loggedIn(t, 'page');
    await tab(async (page) => {
      const { noteSave } = Lock.prototype;
      t.mock.method(Lock.prototype, 'noteSave', async function (...given) {
        await page.evaluate('localStorage.seen = 1');
        return noteSave.apply(this, given);
      });
      await psp.save(name, page);
      await page.goto(site.url);
    }, { exclusive: true });
    await tab(() => undefined, { exclusive: true });
    expect({ rotations: 3 });
    assert.deepEqual(warnings, []);
  });

  for (const send of ['fetch("/orders", { keepalive: true })', 'navigator.sendBeacon("/orders")']) {
    test(`a redirect that waits for the lock ends with its tab, after ${send}`, async (t) => {
      const { site, name, psp, tab, expect } = await loggedIn(t, 'cookies');
      const lockOutsideWork = AsyncResource.bind(psp.lock.bind(psp));
      await tab((page) => lockOutsideWork(name, async () => {
        const hold = t.mock.method(Lock.prototype, 'hold');
        site.expire();
        await page.evaluate(`void ${send}`);
        await until('the redirect waits', () => hold.mock.callCount() > 0);
        await page.close();
        // A request that has escaped arrives before that of a new tab.
        await (await page.context().newPage()).goto(`${site.url}/echo`);
      }));
      expect({ rotations: 0 });
    });
  }

  test('`refresh` in exclusive work fails at once if its callback waits for the refresh of a page', async (t) => {
    const { site, name, psp, tab, expect } = await loggedIn(t);
    await tab(async (page) => {
      const refreshing = psp.refresh(name, async () => {
        await page.evaluate('getTokens("/api/refresh")');
        return page.context().storageState();
      });
      const outcome = await Promise.race([refreshing.catch(String), sleep(10_000, 'hangs', { ref: false })]);
      if (outcome === 'hangs') await page.close();
      assert.match(outcome, /callback of `refresh`.*page/);
      await page.waitForURL(site.url);
    }, { refresh: '**/api/refresh', exclusive: true });
    expect({ rotations: 0 });
  });

  test('a page that refreshes by itself during that callback goes on with the new state', async (t) => {
    const { site, name, psp, plain, tab, expect } = await loggedIn(t);
    await tab(async (page) => {
      await psp.refresh(name, async (state) => {
        await Promise.all([page.waitForRequest('**/api/refresh'), page.evaluate('void getTokens("/api/refresh")')]);
        await sleep(500);
        return plain.renew(state);
      });
      assert.ok(await (site.expire(), call(page)));
    }, { refresh: '**/api/refresh', exclusive: true });
    expect({ rotations: 2 });
  });

  test('`refresh` in shared work fails at once if its callback waits for the refresh of a page', async (t) => {
    const { site, name, psp, tab, expect } = await loggedIn(t);
    await tab(async (page) => {
      const refreshing = psp.refresh(name, async () => {
        await page.evaluate('getTokens("/api/refresh")');
        return page.context().storageState();
      });
      const outcome = await Promise.race([refreshing.catch(String), sleep(10_000, 'hangs', { ref: false })]);
      if (outcome === 'hangs') await page.close();
      assert.match(outcome, /callback of `refresh`.*page/);
      await page.waitForURL(site.url);
    });
    expect({ rotations: 0 });
  });

  test('a page of shared work that refreshes during that callback goes on with the new state', async (t) => {
    const { site, name, psp, plain, tab, expect } = await loggedIn(t);
    await tab(async (page) => {
      await psp.refresh(name, async (state) => {
        await Promise.all([page.waitForRequest('**/api/refresh'), page.evaluate('void getTokens("/api/refresh")')]);
        await sleep(500);
        return plain.renew(state);
      });
      assert.ok(await (site.expire(), call(page)));
    });
    expect({ rotations: 2 });
  });

  test('a redirect between that callback and the restore of exclusive work sends no token', async (t) => {
    const { site, name, psp, plain, tab, expect } = await loggedIn(t);
    const { restore } = PlaywrightDriver.prototype;
    await tab(async (page) => {
      t.mock.method(PlaywrightDriver.prototype, 'restore', async function (...given) {
        await page.evaluate('getTokens("/api/moved")').catch(() => 'the page is unloaded');
        return restore.apply(this, given);
      }, { times: 1 });
      await psp.refresh(name, plain.renew);
      expect({ rotations: 1 });
      assert.ok(await (site.expire(), call(page)));
    }, { refresh: '**/api/refresh', exclusive: true });
    expect({ rotations: 2 });
  });

  for (const mode of ['localStorage', 'cookies']) {
    test(`\`refresh\` in exclusive work waits for a passed redirect, with the token in ${mode}`, async (t) => {
      const { site, name, psp, plain, tab, expect } = await loggedIn(t, mode);
      await tab(async (page) => {
        site.hold();
        await page.evaluate('void getTokens("/api/moved")');
        await until('the refresh has arrived', () => site.counts.held.length);
        await Promise.all([psp.refresh(name, plain.renew), sleep(2_000).then(site.release)]);
      }, { refresh: '**/api/refresh', exclusive: true });
      expect({ rotations: 2 });
    });
  }

  test('routeFromHAR replays a navigation that redirects', async (t) => {
    const { site, tab } = await loggedIn(t);
    const [path, url] = [join(cluster.folder, 'redirect.har'), `${site.url}/redirect/302?/echo`];
    const recorder = await browser.newContext({ recordHar: { path } });
    await (await recorder.newPage()).goto(url);
    await recorder.close();
    await tab(async (page) => {
      await page.context().routeFromHAR(path);
      await page.goto(url);
      assert.equal(page.url(), `${site.url}/echo`);
    });
  });

  test('a page of exclusive work goes on after `refresh`', async (t) => {
    const { site, name, psp, plain, tab, expect } = await loggedIn(t);
    await tab(async (page) => {
      assert.ok(await (site.expire(), call(page)));
      await psp.refresh(name, plain.renew);
      assert.ok(await (site.expire(), call(page)));
    }, { exclusive: true });
    await psp.refresh(name, plain.renew);
    expect({ rotations: 4 });
  });

  test('a mocked refresh raises no alarm, and unrouteAll keeps its behavior', async (t) => {
    const { tab, warnings } = await loggedIn(t);
    await tab(async (page) => {
      const context = page.context();
      await context.route('**/api/refresh', (route) => route.fulfill({ json: {} }));
      await page.evaluate('fetch("/api/refresh").then(() => 0)');
      let [hasBegun, hasEnded] = [false, false];
      await context.route('**/api/me', async (route) => {
        hasBegun = true;
        await page.waitForFunction('performance.now() > (self.end ??= performance.now() + 1000)');
        await route.abort();
        hasEnded = true;
      });
      await page.evaluate('void fetch("/api/me")');
      await until('the handler runs', () => hasBegun);
      await context.unrouteAll({ behavior: 'wait' });
      assert.ok(hasEnded);
    });
    assert.deepEqual(warnings, []);
  });
});
