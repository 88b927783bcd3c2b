// Orders of events in `use`, `lock` and `refresh`, with a real node and a scripted page in the place of a browser.

import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSPError } from '../js/dist/index.js';
import { SessionApi } from '../js/dist/sharing/api.js';
import { Transport } from '../js/dist/transport.js';
import { Updates } from '../js/dist/sharing/updates.js';
import { SITE, cookie, jar, storage } from './sharing/scripted.mjs';
import { client, fail, loggedIn, psp, refresh, scripted } from './sharing/scripted-logins.mjs';

const FIRST = randomUUID();

test('`check` marks a loaded, a saved and a refreshed login as good, and no state that it has not seen', async () => {
  const { name, use } = await loggedIn();
  const goodAfter = async (work) => {
    await use(work, { check: scripted });
    return (await psp.history(name)).find(({ goodFor }) => goodFor.includes(SITE))?.version;
  };
  assert.equal(await goodAfter(() => {}), '1.1');
  assert.equal(await goodAfter((page) => page.set({ cart: 'tea' })), '1.2');
  assert.equal(await goodAfter(refresh), '1.3');
  const overtaken = (page) => {
    page.set({ cart: 'milk' });
    return psp.save(name, storage({ guest: 'yes' }));
  };
  assert.equal(await goodAfter(overtaken), '1.3');
  await assert.rejects(psp.rollback(name, '1.2'), { code: 'spent_token', sites: [SITE] });
  assert.deepEqual((await psp.rollback(name, 'last-good')).restored, { [SITE]: '1.3' });
});

test('a checked save is marked as good even if no watch has told of it', async (t) => {
  t.mock.method(Updates.prototype, 'follow', async () => {});
  const { name, use } = await loggedIn();
  await use((page) => page.set({ cart: 'tea' }), { check: scripted });
  const [{ version, goodFor }] = await psp.history(name);
  assert.deepEqual([version, goodFor], ['1.2', [SITE]]);
});

test('a login in the middle of the work is marked as good', async () => {
  const { name, site, use } = await loggedIn();
  site.status = 401;
  await use(refresh, { check: scripted, login: scripted });
  const [{ version, goodFor }] = await psp.history(name);
  assert.deepEqual([site.logins, version, goodFor], [1, '1.2', [SITE]]);
});

test('a false `check` names its page without secrets, its time, and what to try', async () => {
  const { use } = await loggedIn();
  await assert.rejects(use(assert.fail, { check: scripted, script: () => ({ isLoggedIn: () => false }) }),
    /returned false for \d+ s \(at https:\/\/shop.example\/signin; if .*`url`.*make `check` wait/);
});

test('a false `check` after a 429 of the site reports nothing', async () => {
  const { site, use, health } = await loggedIn();
  site.status = 429;
  const script = (page) => ({ isLoggedIn: () => page.refresh().then(() => false) });
  await assert.rejects(use(assert.fail, { check: scripted, script }), { code: 'site_failed' });
  await use((page) => Object.assign(page, script(page)).set({ cart: 'tea' }), { check: scripted });
  assert.equal(await health(), 'ok');
});

test('one failure of the site during `check` causes no login', async () => {
  const { site, use } = await loggedIn();
  const statuses = [503, 200];
  const script = (page) => ({ isLoggedIn: async () =>
    ((site.status = statuses.shift() ?? 200), (await page.refresh()).status === 200) });
  await use(() => undefined, { check: scripted, login: scripted, script });
  assert.equal(site.logins, 0);
});

const twoSites = (token) =>
  ({ cookies: [], origins: [SITE, 'mail.example'].flatMap((it) => storage({ refresh: it + token }, it).origins) });
const both = { sites: [SITE, 'mail.example'], login: scripted };

test('a login leaves another of the `sites` that it has not touched', async () => {
  const { site, use, stored } = await loggedIn(twoSites);
  site.status = 401;
  await use(refresh, both);
  assert.equal(site.logins, 1);
  assert.match(await stored(), /mail.example/);
});

test('the wait for a login ends with the work', { timeout: 20_000 }, async () => {
  const { site, use, health } = await loggedIn();
  site.status = 401;
  await assert.rejects(use(async (page) => {
    void page.refresh();
    await until('the agent waits', async () => (await health()) === 'needs_login');
    await use(assert.fail).catch(fail);
  }, { refresh: '**/refresh', waitForLogin: 30 }), /mine/);
});

test('an exclusive agent saves a rotation although `check` throws', async () => {
  const { use, stored } = await loggedIn();
  const options = { exclusive: true, check: scripted };
  const script = (page) => ({ isLoggedIn: () => (page.set({ refresh: 'second' }), fail()) });
  await assert.rejects(use(assert.fail, { ...options, script }), /mine/);
  assert.match(await stored(), /second/);
  for (const token of ['third', '']) {
    const work = (page) => Object.assign(page, { isLoggedIn: fail }).set({ refresh: token });
    await assert.rejects(use(work, options), /mine/);
    assert.match(await stored(), /third/);
  }
});

test('exclusive work that has lost its lock fails', async () => {
  const { use, http } = await loggedIn();
  await assert.rejects(use(() => http('/lock?force=true', 'DELETE'), { exclusive: true }), { code: 'lock_lost' });
});

test('work fails if its lock has run out while the cluster was out of reach', async (t) => {
  const { name } = await loggedIn();
  for (const method of ['renew', 'release']) {
    t.mock.method(SessionApi.prototype, method, () => Promise.reject(new PSPError('cut', { code: 'unreachable' })));
  }
  await assert.rejects(psp.lock(name, { ttlSeconds: 1 }, () => {
    const end = performance.now() + 1000;
    return until('the lock has run out', () => performance.now() > end);
  }), { code: 'lock_lost' });
});

test('a renewal that fails in an outage is retried before the next one is due', async (t) => {
  const { name } = await loggedIn();
  const times = [];
  t.mock.method(SessionApi.prototype, 'renew', () => {
    times.push(performance.now());
    return Promise.reject(new PSPError('cut', { code: 'unreachable' }));
  });
  await psp.lock(name, { ttlSeconds: 6 }, () => until('a second renewal', () => times.length > 1));
  assert.ok(times[1] - times[0] < 1900, `${times}`);
});

test('`refresh` saves a cookie that only lasts longer', async () => {
  const now = Math.round(Date.now() / 1000);
  const sid = { name: 'sid', value: FIRST, domain: SITE, path: '/', httpOnly: true };
  const lasting = (seconds) => ({ cookies: [{ ...sid, expires: now + seconds }], origins: [] });
  const { name, health } = await loggedIn(() => lasting(600));
  await psp.refresh(name, () => lasting(6_000));
  assert.equal((await psp.load(name)).cookies[0].expires, now + 6_000);
  assert.notEqual(await health(), 'needs_login');
});

test('`refresh` refuses a state that has lost its refresh token', async () => {
  const { name, first, stored } = await loggedIn();
  await assert.rejects(psp.refresh(name, () => storage({ error: 'invalid_grant' })), /no refresh token/);
  assert.ok((await stored()).includes(first));
});

test('an exclusive agent saves a rotation that follows its own save', async () => {
  const { name, use, stored } = await loggedIn();
  await use(async (page) => {
    page.set({ refresh: 'second' });
    await psp.save(name, page.state);
    page.set({ refresh: 'third' });
  }, { exclusive: true });
  assert.match(await stored(), /third/);
});

test('an exclusive agent whose `check` is false keeps a token that has not changed', async () => {
  const { use } = await loggedIn();
  const options = { exclusive: true, check: scripted };
  await assert.rejects(use(assert.fail, { ...options, script: () => ({ isLoggedIn: () => false }) }), /returned false/);
  await use((page) => Object.assign(page, { isLoggedIn: () => false }).set({ cart: 'tea' }), options);
  await use(() => undefined, options);
});

test('the errors after a deletion name the way back', async () => {
  const { name, use, http } = await loggedIn();
  const { id } = await (await http('/sites')).json();
  await psp.delete(name);
  await assert.rejects(use(assert.fail, { check: scripted }), /no login is stored.*`login`.*`undelete`.*`last-good`/);
  await psp.save(name, storage({ refresh: FIRST }));
  await assert.rejects(psp.undelete(name), { code: 'name_taken', message: /run these commands in order\.$/ });
  await assert.rejects(psp.undelete(id), new RegExp(`takes a name.*pspd session undelete ${id}`));
});

test("a misspelt name is an error with similar ones, and a visitor's cookie gets a warning", async () => {
  const [{ name, use }, warnings] = [await loggedIn(), []];
  const by = client((warning) => warnings.push(warning));
  await psp.delete(name);
  await psp.save(`${name}s`, storage({ refresh: FIRST }));
  const similar = new RegExp(`Similar names: ${name}s`);
  await assert.rejects(use(assert.fail, { check: scripted }), similar);
  const cookies = [{ name: 'visitor', value: randomUUID(), domain: SITE, path: '/', expires: -1 }];
  await assert.rejects(use(() => undefined), { name: 'NotLoggedInError', message: /stored. Similar names.*`create`/ });
  await assert.rejects(use(assert.fail, { create: true, check: scripted }), { code: 'invalid_argument' });
  await use((page) => (page.state = { cookies, origins: [] }), { by, create: true });
  assert.deepEqual(warnings, []);
  await use(() => undefined, { by });
  assert.match(warnings.join(), /may begin logged out/);
  await assert.rejects(psp.use(name, { launch() {} }, assert.fail), /chromium\.launch/);
});

test('a login that does not fix the failed site fails the work', async () => {
  const { site, use } = await loggedIn(twoSites);
  site.status = 401;
  const atMail = (page) => page.fetch('https://mail.example/refresh', {
    body: `refresh_token=${page.state.origins.find(({ origin }) => origin.includes('mail')).localStorage[0].value}`,
  });
  await assert.rejects(use(atMail, both), /not logged in to mail.example/);
});

test('the agents that wait for a login get its failure, and make no attempt of their own', async () => {
  for (const stateOf of [null, undefined]) {
    const { site, use } = await loggedIn(stateOf);
    const signIn = () => sleep(1_000).then(() => Promise.reject(new TypeError('fill("hunter2") has failed')));
    const options = { login: scripted, check: scripted, script: () => ({ signIn, isLoggedIn: () => false }) };
    const errors = await Promise.all([1, 2, 3, 4, 5, 6].map(() => use(assert.fail, options).catch(String)));
    assert.equal(site.logins, 1);
    assert.equal(errors.filter((it) => /another agent has just failed.*threw TypeError/.test(it)).length, 5);
    assert.equal(errors.filter((it) => it.includes('hunter2')).length, 1);
    await use(() => undefined, { ...options, script: () => ({ isLoggedIn: () => site.logins > 1 }) });
  }
});

test('a login keeps the hosts of its site that it never visited', async () => {
  const [production, staging] = ['app', 'staging'].map((name) => `${name}.${SITE}`);
  const { use, stored, warnings } = await loggedIn(() => ({
    ...storage({ refresh: 'of-production' }, production),
    cookies: [cookie('sid', 'in-production', { domain: production }), cookie('old', 'outdated', { domain: staging })],
  }));
  let isLoggedIn = false;
  const script = () => ({
    isLoggedIn: () => isLoggedIn,
    signIn: () => ((isLoggedIn = true), jar(cookie('sid', 'in-staging', { domain: staging }))),
    found: { visited: [staging], requested: [`https://${staging}/login`] },
  });
  await use(() => undefined, { login: scripted, check: scripted, script });
  assert.match(await stored(), /^(?=.*of-production)(?=.*in-production)(?=.*in-staging)(?!.*outdated)/);
  assert.deepEqual(warnings, []);
});

test('a login that is bound to a key, or whose token stays in a frame, is named as not portable', async () => {
  const { name, use, warnings } = await loggedIn(null);
  const found = (it) => ({ login: scripted, check: scripted, script: () => ({ found: it }) });
  await assert.rejects(use(assert.fail, found({ usesProofs: true })), { code: 'not_portable' });
  await assert.rejects(psp.load(name), { code: 'session_not_found' });
  await use(() => undefined, found({ framed: storage({ token: FIRST }, 'id.example').origins }));
  assert.match(warnings.join(), /frame of https:..id.example .* not portable/);
});

test('an agent that waits for a person, or is idle, sends no request until the login changes', async (t) => {
  const open = t.mock.method(Transport.prototype, 'open');
  const expectSilence = async () => {
    await until('a watch has begun', () =>
      open.mock.calls.some(({ arguments: [, it] }) => /events/.test(it.route ?? it.api)));
    await sleep(1_500);
    const count = open.mock.callCount();
    await sleep(2_500);
    assert.equal(open.mock.callCount(), count);
  };
  for (const stateOf of [null, undefined]) {
    const { name, use } = await loggedIn(stateOf);
    if (stateOf !== null) await psp.report(name, { site: SITE, status: 'needs_login' });
    open.mock.resetCalls();
    const waiting = use((page) =>
      (stateOf === null ? expectSilence() : sleep(0)).then(page.token), { waitForLogin: 60 });
    await expectSilence();
    await psp.save(name, storage({ refresh: FIRST }));
    assert.equal(await waiting, FIRST);
  }
});

for (const exclusive of [false, true]) {
  test(`a page refreshes inside a \`lock\` of the work or of a test, with exclusive: ${exclusive}`, async () => {
    const { name, site, use, stored } = await loggedIn();
    const lock = { waitSeconds: 0 };
    const body = async (page) => {
      assert.equal((await psp.lock(name, lock, () => page.refresh())).status, 200);
      assert.ok(site.works(await stored()));
    };
    await use(body, { exclusive, lock });
    // A test runs outside the asynchronous context of its fixture.
    await use(AsyncResource.bind(body), { by: client(), isLent: true, exclusive, lock });
  });
}

test('a warning that throws does not prevent the save', async () => {
  const { use, stored } = await loggedIn();
  const logOut = (page) => page.set({ refresh: undefined, visitor: 'yes' });
  await assert.rejects(use(logOut, { by: client(assert.fail) }), /A logout/);
  assert.match(await stored(), /visitor/);
});

test('`refresh` inside work gets the token of the context, which gets the new one', async () => {
  for (const exclusive of [false, true]) {
    const { name, site, use, stored } = await loggedIn();
    const renew = (state) => storage({ refresh: site.rotate(JSON.stringify(state)) });
    await use(async (page) => {
      await page.refresh();
      await psp.lock(name, () => psp.refresh(name, renew));
      // Shared work is restored only when it needs the token.
      if (!exclusive) await page.refresh();
      assert.deepEqual([(await page.refresh()).status, page.events], [200, ['restore']]);
    }, { exclusive });
    assert.deepEqual([site.rotations, site.reuses, site.works(await stored())], [3, 0, true]);
  }
});

test('a `refresh` whose callback cannot connect changes nothing, and another failure gets one more try', async () => {
  const { name, site, health, stored } = await loggedIn();
  const renew = (state) => storage({ refresh: site.rotate(JSON.stringify(state)) });
  const unreachable = () => Promise.reject(new TypeError('fetch failed', { cause: { code: 'ECONNREFUSED' } }));
  for (let count = 0; count < 2; count++) await assert.rejects(psp.refresh(name, unreachable), /fetch failed/);
  assert.notEqual(await health(), 'needs_login');
  await assert.rejects(psp.refresh(name, fail), /mine/);
  await assert.rejects(psp.refresh(name, fail), { code: 'needs_login', message: /failed again/ });
  await psp.refresh(name, renew);
  assert.deepEqual([await health() === 'needs_login', site.works(await stored())], [false, true]);
  await assert.rejects(psp.refresh(name, fail), /mine/);
  await psp.refresh(name, fail, { login: () => storage({ refresh: FIRST }) });
  assert.ok((await stored()).includes(FIRST));
});

test('the `login` of an exclusive agent may save in the middle of the work', { timeout: 20_000 }, async () => {
  const { name, site, use } = await loggedIn();
  site.status = 401;
  const login = () => psp.save(name, twoSites(FIRST), { sites: ['mail.example'] });
  const script = (page) => ({ signIn: () => login().then(() => storage({ refresh: page.site.issue() })) });
  await use(refresh, { exclusive: true, login: scripted, script });
  assert.equal(site.logins, 1);
});

test('outside Chromium, a pattern needs `exclusive`, and a refresh token warns', async () => {
  const { site, use, stored, warnings } = await loggedIn();
  const [type, refusal] = ['firefox', /firefox.*Chromium.*`exclusive`/];
  await use(() => undefined, { type });
  assert.match(warnings.join(), /not shared in firefox/);
  await assert.rejects(use(assert.fail, { type, refresh: '**/refresh' }), refusal);
  await use(refresh, { type, refresh: '**/refresh', exclusive: true });
  await assert.rejects(use(assert.fail, { type }), refusal);
  assert.ok(site.works(await stored()));
});

for (const [kind, stateOf, rotate] of [
  ['token', undefined, refresh],
  ['cookie', (token) => jar(cookie('sid', token)), (page) => page.goto()],
]) {
  test(`the save of a rotated ${kind} takes no idempotency key, and survives a lost response`, async (t) => {
    const [{ site, use, stored, warnings }, { fetch: send }, keys] = [await loggedIn(stateOf), globalThis, []];
    // Such a long turn is not kept.
    const single = { lock: { ttlSeconds: 11 } };
    t.mock.method(globalThis, 'fetch', async (url, init) => {
      const response = await send(url, init);
      const isFirst = /release/.test(init.headers?.Prefer) && keys.push(init.headers['Idempotency-Key']) === 1;
      if (!isFirst) return response;
      await use(rotate, single);
      throw new TypeError('fetch failed');
    });
    await use((page) => rotate(page).then(() => rotate(page)).then(() => rotate(page)), single);
    assert.deepEqual([site.reuses, site.works(await stored()), warnings], [0, true, []]);
    assert.deepEqual([keys.length > 2, keys.filter(Boolean)], [true, []]);
  });
}
