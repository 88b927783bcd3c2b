// Cookies that the site's server replaces, with a real node and a scripted page.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { SessionApi } from '../js/dist/sharing/api.js';
import { cookie, jar } from './sharing/scripted.mjs';
import { client, cluster, fail, loggedIn, psp } from './sharing/scripted-logins.mjs';

const withCookie = (more) => loggedIn((token) => jar(cookie('sid', token, more)));
const visit = (page) => page.goto();
const valueOf = (page) => page.state.cookies.map(({ value }) => value).join();

test('a cookie that each request replaces works for agents that start together', async () => {
  const { site, use, stored, status, warnings } = await withCookie();
  await Promise.all([1, 2, 3].map(() => use(async (page) => {
    for (let count = 0; count < 5; count++) await Promise.all([page.goto(), page.fetch('/api/me')]);
  })));
  assert.deepEqual([site.rotations, site.reuses, warnings], [30, 0, []]);
  assert.deepEqual([site.works(await stored()), (await status()).rotating], [true, ['sid']]);
});

test('a cookie that has stayed takes no more turns, until it rotates and reaches the running agents', async (t) => {
  const { site, use, stored, status } = await withCookie();
  const { serve } = site;
  site.serve = () => ({});
  await use(visit);
  assert.deepEqual((await status()).steady, ['sid']);
  const acquire = t.mock.method(SessionApi.prototype, 'acquire');
  await use(async (idle) => {
    await assert.rejects(use(async (page) => {
      await Promise.all([page.goto(), page.fetch('/api/orders', { body: 'item=tea' })]);
      assert.equal(acquire.mock.callCount(), 0);
      site.serve = serve;
      await page.goto();
      await fail();
    }), /mine/);
    assert.ok(site.works(await stored()));
    await until('the idle agent has the cookie', () => site.works(valueOf(idle)));
  });
  assert.deepEqual((await status()).rotating, ['sid']);
});

test('a prolonged cookie is saved at once, but not after each visit', async () => {
  const now = Math.round(Date.now() / 1000);
  const { name, site, first, use } = await withCookie({ expires: now + 600 });
  const ends = async () => (await psp.load(name)).cookies[0].expires - now;
  await use((idle) => use(async (page) => {
    for (const seconds of [610, 6_000]) {
      site.serve = () => ({ cookies: [cookie('sid', first, { expires: now + seconds })] });
      await page.goto();
    }
    await until('it is saved', async () => (await ends()) === 6_000);
    await until('the idle agent has it', () => idle.state.cookies[0].expires === now + 6_000);
  }));
  assert.equal((await psp.history(name)).length, 2);
});

test('the chunks of a large cookie are replaced as a whole, and a nonce stays with its agent', async () => {
  const padding = 'x'.repeat(500);
  const { site, use, stored } =
    await loggedIn((token) => jar(cookie('app.0', token + padding), cookie('app.1', padding)));
  site.serve = ({ headers }) => ({ cookies: [
    cookie('app', site.rotate(headers.cookie)), cookie('nonce', 'mine'),
    ...['app.0', 'app.1'].map((name) => cookie(name, '', { expires: 1 })),
  ] });
  await use(async (idle) => {
    await assert.rejects(use((page) => page.goto().then(fail)), /mine/);
    assert.deepEqual(JSON.parse(await stored()).cookies.map(({ name }) => name), ['app']);
    await idle.goto();
    assert.match(site.requests.at(-1).headers.cookie, /^app=[\w-]+$/);
  });
  assert.equal(site.reuses, 0);
});

test('the response to a stale cookie never beats the live one', async () => {
  const responses = [{ cookies: [cookie('sid', '', { expires: 1 })] }, { cookies: [cookie('sid', 'of-a-visitor')] }];
  for (const late of responses) {
    const { site, use, stored, health } = await withCookie();
    const { serve } = site;
    site.serve = () => ({});
    await use(visit);
    await use(async (slow) => {
      site.serve = async () => {
        site.serve = serve;
        await use(visit);
        return late;
      };
      await slow.goto();
      await until('it has the live cookie', () => site.works(valueOf(slow)));
    });
    assert.deepEqual([site.works(await stored()), await health() === 'needs_login'], [true, false]);
  }
});

test("a sign-in waits for the end of the work, and its cookie never reaches a running agent's page", async () => {
  const { site, first, use, stored } = await withCookie();
  const asBob = async (page) => {
    site.serve = ({ body }) => ({ cookies: body ? [cookie('sid', 'of-bob')] : [] });
    await page.fetch('/session', { body: 'user=bob&password=secret', type: 'Document' });
    await page.goto();
  };
  await assert.rejects(use((page) => asBob(page).then(fail)), /mine/);
  assert.ok((await stored()).includes(first));
  await use(async (running) => {
    await use(asBob);
    await running.goto();
    assert.equal(valueOf(running), first);
  });
  assert.match(await stored(), /of-bob/);
});

test('a sign-out is saved and reported', async () => {
  const { site, use, health, warnings } =
    await loggedIn((token) => jar(cookie('sid', token), cookie('theme', 'dark', { httpOnly: false })));
  site.serve = () => ({ cookies: [cookie('sid', '', { expires: 1 })] });
  await use((page) => page.goto('/logout'));
  assert.deepEqual([await health(), /A logout of/.test(warnings.join())], ['needs_login', true]);
});

test('a credential that the work has set or removed is neither shared nor replaced', async () => {
  for (const [cookies, expected] of [[[], ''], [[cookie('sid', 'of-bob')], 'of-bob']]) {
    const { site, use, stored } = await withCookie();
    await assert.rejects(use(async (page) => {
      await page.replaceCookies(...page.state.cookies, cookie('flag', 'on', { httpOnly: false }));
      await page.goto();
      await page.replaceCookies(...cookies);
      await use(visit);
      await page.goto();
      assert.equal(valueOf(page), expected);
      await fail();
    }), /mine/);
    assert.deepEqual([site.rotations, site.works(await stored())], [2, true]);
  }
});

test('a cookie is still followed after a script has rewritten it, or a 401 has rotated it', async () => {
  const { site, use, stored } = await withCookie();
  const { serve } = site;
  await assert.rejects(use(async (page) => {
    await page.goto();
    page.setCookies([cookie('sid', `${valueOf(page)}.rewritten`)]);
    await use(visit);
    await page.goto();
    site.serve = (request) => ({ ...serve(request), status: 401 });
    await page.fetch('/api/admin');
    await fail();
  }), /mine/);
  assert.deepEqual([site.rotations, site.reuses, site.works(await stored())], [4, 0, true]);
});

test('a changed CSRF cookie, or a silent sign-in, does not replace the login of running agents', async () => {
  const { site, use, status } = await loggedIn((token) => jar(cookie('sid', token), cookie('csrf', 'first')));
  site.serve = () => ({ cookies: [cookie('csrf', 'second'), cookie('attempt', 'third')] });
  await use((page) => page.fetch('/token', { body: 'grant_type=authorization_code&code=01234567' }));
  assert.equal((await status()).generation, 1);
});

test('a new login reaches a navigation without a reload, but no form that was filled in for the old one', async () => {
  for (const [body, events] of [['', []], ['order=tea', ['restore']]]) {
    const { name, site, use, warnings } = await withCookie();
    await use(async (page) => {
      await page.goto();
      await page.goto();
      await psp.save(name, jar(cookie('sid', site.issue())));
      assert.deepEqual([(await page.fetch('/', { type: 'Document', body })).status, page.events],
        [body ? 0 : 200, events]);
    });
    assert.equal(/POST .* was not sent/.test(warnings.join()), Boolean(body));
  }
});

test('a cookie jar outside `lock` is warned of a cookie that rotates', async (t) => {
  const { name, use, warnings } = await withCookie();
  await use(visit);
  const { fetch: real } = globalThis;
  t.mock.method(globalThis, 'fetch', (url, ...rest) =>
    (`${url.url ?? url}`.includes('shop.example') ? new Response() : real(url, ...rest)));
  const send = async () => (await psp.cookieJar(name)).fetch('https://shop.example/');
  await psp.lock(name, send);
  assert.deepEqual(warnings, []);
  await send();
  assert.match(warnings.join(), /rotates its cookies/);
});

test('a long poll holds a turn once, and what it rotates late is saved', async () => {
  const { site, use, stored } = await withCookie();
  const { serve } = site;
  let respond;
  await use(async (page) => {
    await page.goto();
    site.serve = (request) => (request.url.endsWith('/poll') ? new Promise((resolve) => (respond = resolve)) : {});
    for (const boundMs of [10_000, 2_500]) {
      const [polling, count, start] = [page.fetch('/poll'), site.requests.length, performance.now()];
      await until('the poll has arrived', () => site.requests.length > count);
      await use(visit);
      assert.ok(performance.now() - start < boundMs);
      respond(serve(site.requests[count]));
      await polling;
      await until('its cookie is saved', async () => site.works(await stored()));
    }
  });
});

test('the work ends although its page never stops sending', { timeout: 30_000 }, async () => {
  const { site, use, stored } = await withCookie();
  await use(async (page) => {
    await page.goto();
    const keepBusy = async () => (await page.fetch('/api/me')).status === 200 && keepBusy();
    void keepBusy();
  });
  assert.deepEqual([site.reuses, site.works(await stored())], [0, true]);
});

test('a plain save waits out the turns of busy agents, and an explicit lock refuses it', async () => {
  const { name, site, use } = await withCookie();
  const other = jar(cookie('id', '1', { domain: 'mail.example' }));
  let isSaving = true;
  const busy = Promise.all([1, 2, 3].map(() => use(async (page) => {
    while (isSaving) await page.goto();
  })));
  await until('the agents take turns', () => site.rotations > 6);
  for (let count = 0; count < 5; count++) {
    await psp.save(name, other, { sites: ['mail.example'] }).finally(() => (isSaving = count < 4));
  }
  await busy;
  await psp.lock(name, () => assert.rejects(client().save(name, other), { code: 'locked' }));
  assert.equal(site.reuses, 0);
});

test('a `use` counts as a load and at most a save, however often its cookie rotates', async () => {
  const { site, use, name } = await loggedIn(null);
  const key = cluster.keys.professional;
  const by = client(assert.fail, key);
  await by.save(name, jar(cookie('sid', site.issue())));
  const remaining = async () => Number((await fetch(`${cluster.nodes[0].http}/api/v2/sessions/@${name}`,
    { headers: { Authorization: `Bearer ${key}` } })).headers.get('ratelimit-remaining'));
  const before = await remaining();
  await use((idle) => use(async (page) => {
    for (let count = 0; count < 10; count++) await page.goto();
    page.set({ cart: 'tea' });
    await until('the idle agent has the cookie', () => site.works(valueOf(idle)));
  }, { by }), { by });
  // Two loads, one save, and the look at the limit.
  assert.equal(before - (await remaining()), 4);
});

test('a logout that looks like a rotation fails `check`, and the checked version stays the last good one', async () => {
  const { name, site, use, stored, health, warnings } = await withCookie();
  await use(async (page) => {
    site.serve = () => ({ cookies: [cookie('sid', `guest-${site.requests.length}`)] });
    for (let count = 0; count < 8; count++) await page.goto('/bye');
  }, { check: () => true, script: (page) => ({ isLoggedIn: () => site.works(valueOf(page)) }) });
  assert.match(warnings.join(), /`check` returned false.*`last-good`/);
  assert.equal(await health(), 'needs_login');
  await psp.rollback(name, 'last-good', { force: true });
  assert.ok(site.works(await stored()));
});

for (const steady of [0, 3]) {
  test(`a request that follows a first rotation at once, as a redirect does, after ${steady} without`, async () => {
    const { site, use, stored } = await withCookie();
    const { serve } = site;
    site.serve = (request) => (site.requests.length > steady ? sleep(50, serve(request)) : {});
    await use(async (page) => {
      for (let count = 0; count < steady + 4; count++) await page.goto();
    });
    assert.deepEqual([site.rotations, site.reuses, site.works(await stored())], [4, 0, true]);
  });
}

test("a test's new cookie is saved only if an option says that it rotates, and never one from a mock", async () => {
  for (const options of [{}, { rotating: ['sid'] }, { exclusive: true }]) {
    const { site, use, stored, warnings } = await loggedIn((token) => jar(cookie('sid', token)));
    await use((page) => page.goto(), { save: 'rotations', ...options });
    const [isKnown, before] = [Object.keys(options).length > 0, await stored()];
    assert.deepEqual([site.works(before), /`rotating`/.test(warnings.join())], [isKnown, !isKnown]);
    await use(async (page) => {
      page.setCookies([cookie('sid', site.issue())]);
      await page.goto();
    }, { save: 'rotations', ...options });
    assert.equal(await stored(), before);
  }
});
