// Agents share a login whose refresh token works once, with a real node and a real browser.
// `.ci/clients rare` also runs the tests that are marked as rare.

import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { cp, mkdir, mkdtemp, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { startAgents } from './sharing/processes.mjs';
import { call, open, withoutBrowser } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { MODES, startRotatingSite } from './support/rotating-site.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };
const warnings = [];
const unverified = [];
let cluster, browser, psp;
let names = 0;

const client = () => new PSP({
  endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY,
  onWarning: (warning) => (/saved unverified/.test(warning) ? unverified : warnings).push(warning),
});

before(async () => {
  cluster = await startCluster(1);
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  psp = client();
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/** A site and a free name. `expect` compares the site's counts, and that it has seen no token twice. */
async function setUp(t, mode, host) {
  const site = await startRotatingSite(mode, host);
  // No agent names the refresh, unless a test does.
  delete site.options.refresh;
  t.after(site.stop);
  warnings.length = 0;
  const name = `shop-${names++}`;
  const headers = { Authorization: `Bearer ${cluster.env.PSP_API_KEY}` };
  const http = (path, method) => fetch(`${cluster.nodes[0].http}/api/v2/sessions/@${name}${path}`, { method, headers });
  const sites = async () => (await http('/sites')).json();
  const use = (options, work) => psp.use(name, browser, options, work);
  return {
    site, name, http, sites, use,
    plain: withoutBrowser(site),
    health: async () => (await sites()).sites['127.0.0.1'].health,
    expect: (counts) => assert.deepEqual(site.counts, { ...site.counts, reuses: 0, ...counts }),
    /** Runs work with a tab of the site. Without `check`, it takes fewer pages. */
    tab: (work, options) =>
      use({ ...site.options, check: undefined, ...options }, async (context) => work(await open(context, site))),
    /** Makes a page refresh, and returns when the site holds the answer back. */
    beginRefresh: async (page) => {
      site.expire();
      site.hold();
      await page.evaluate('void api()');
      await until('the refresh has arrived', () => site.counts.held.length);
    },
  };
}

/** The same with a stored login. */
async function loggedIn(t, mode) {
  const shop = await setUp(t, mode);
  await psp.save(shop.name, await shop.plain.login());
  return shop;
}

test('the first login happens once, and work that changes nothing writes nothing', async (t) => {
  const { site, use, sites, expect } = await setUp(t, 'localStorage');
  assert.deepEqual(await Promise.all([1, 2, 3].map((number) => use(site.options, () => number))), [1, 2, 3]);
  const earlier = await sites();
  await use(site.options, () => undefined);
  assert.deepEqual([await sites(), earlier.version, warnings, browser.contexts()], [earlier, '1.1', [], []]);
  expect({ logins: 1 });
});

for (const mode of MODES) {
  const when = mode === 'localStorage' ? {} : RARE;
  test(`agents, tabs and parallel requests share each rotation, with the token in ${mode}`, when, async (t) => {
    const { site, name, use, tab, plain, expect } = await loggedIn(t, mode);
    await tab((first) => use({}, async (context) => {
      const pages = [first, await open(context, site), await open(context, site)];
      for (const owner of [first, context]) await owner.route('**/*', (route) => route.continue());
      for (const callers of [pages, [first], [first], pages, [pages[1]], [pages[2]], pages]) {
        site.expire();
        const results = await Promise.all(callers.map((page) => page.evaluate('Promise.all([api(), api()])')));
        assert.ok(results.flat().every(Boolean));
      }
    }));
    assert.ok(await plain.works(await psp.refresh(name, plain.renew)));
    expect({ logins: 1 });
    assert.deepEqual(warnings, []);
  });
}

test('two browsers log in to two sites under one name at once', RARE, async (t) => {
  const { site, use } = await setUp(t, 'cookies');
  const { site: other } = await setUp(t, 'localStorage', 'localhost');
  await Promise.all([site, other].map(({ options }) => use(options, () => undefined)));
  await use({}, (context) => Promise.all([open(context, site), open(context, other)]));
  assert.deepEqual([site.counts.logins, other.counts.logins, warnings], [1, 1, []]);
});

test('an agent that dies in its refresh costs one login, and the others go on', RARE, async (t) => {
  const { site, name, tab } = await loggedIn(t, 'localStorage');
  const doomed = startAgents(cluster.env, { name, site, agents: ['browser'], ttlSeconds: 2 });
  t.after(() => doomed.kill().then(doomed.clean));
  await tab((first) => tab(async (second) => {
    site.expire();
    site.hold();
    await Promise.all([doomed.order('browser'), until('it refreshes', () => site.counts.held[0]).then(doomed.kill)]);
    site.release();
    assert.deepEqual(await Promise.all([call(first), call(second)]), [true, true]);
  }));
  // The token gets one more try.
  assert.deepEqual([site.counts.logins, site.counts.reuses > 0], [2, true]);
});

test('a state whose check is false is reported and not saved', async (t) => {
  const { site, name, use, tab, health } = await loggedIn(t, 'localStorage');
  const { etag } = await psp.get(name);
  await tab((page) => page.evaluate('localStorage.clear()'), { check: site.options.check });
  assert.match(warnings.join(), /not saved.*`check` returned false/);
  assert.deepEqual([(await psp.get(name)).etag, await health()], [etag, 'needs_login']);
  await assert.rejects(use({}, assert.fail), { name: 'NotLoggedInError', message: /reported.*Pass `login`/ });
});

test('exclusive agents take turns, and one that throws still saves', async (t) => {
  const { tab, expect, health } = await setUp(t, 'page');
  const options = { exclusive: true };
  await assert.rejects(tab(() => Promise.reject(new Error('mine')), options), /mine/);
  await Promise.all([tab(call, options), tab(call, options)]);
  expect({ logins: 1, rotations: 3 });
  assert.deepEqual([await health(), warnings], ['unknown', []]);
});

test('a tab that closes, and work that throws, in the middle of a refresh cost no login', async (t) => {
  const { site, tab, beginRefresh, expect, sites } = await loggedIn(t, 'localStorage');
  await assert.rejects(tab(async (page) => {
    await beginRefresh(page);
    await page.context().unrouteAll();
    const closing = Promise.all([page.close(), page.context().close()]);
    site.release();
    await closing;
    throw new Error('mine');
  }), /mine/);
  const { generation, savedGeneration } = (await sites()).sites['127.0.0.1'];
  assert.equal(savedGeneration, generation);
  expect({ logins: 1, rotations: 1 });
});

test('concurrent refreshes without a browser cost one, and one that the site has failed costs no login', async (t) => {
  const { site, name, plain: { renew, login }, expect } = await loggedIn(t, 'cookies');
  const five = () => Promise.all([1, 2, 3, 4, 5].map(() => client().refresh(name, renew, { login })));
  await five();
  expect({ logins: 1, rotations: 1 });
  await psp.refresh(name, (state) => state);
  site.failOnce(500);
  await assert.rejects(psp.refresh(name, renew), /500/);
  await five();
  expect({ logins: 1, rotations: 2 });
});

test('a lock is renewed, admits only the writes inside it, and tells when it was lost', async (t) => {
  const { name, plain, sites, http } = await setUp(t, 'cookies');
  await psp.lock(name, { ttlSeconds: 3, holder: 'ada' }, async () => {
    await psp.save(name, await plain.login());
    await psp.refresh(name, plain.renew);
    await assert.rejects(client().save(name, []), { code: 'locked', message: /"ada"/ });
    await assert.rejects(client().lock(name, { waitSeconds: 0 }, assert.fail), { code: 'locked' });
    const { expires } = (await sites()).lock;
    await until('the lock is renewed', async () => (await sites()).lock.expires > expires);
  });
  await assert.rejects(psp.lock(name, () => http('/lock?force=true', 'DELETE')), { code: 'lock_lost' });
  await psp.lock(name, () => psp.delete(name));
});

test('saves by site merge, and a report of a replaced login is ignored', async () => {
  const jar = (a, b) => Object.entries({ a, b }).map(([host, value]) =>
    ({ name: 'id', value, domain: `${host}.example`, path: '/', httpOnly: true }));
  const { etag: base } = await psp.save('merged', jar('1', '1'));
  await psp.save('merged', jar('2', '2'), { sites: ['https://www.a.example'] });
  assert.deepEqual((await psp.save('merged', jar('3', '3'), { base })).kept, ['a.example']);
  assert.deepEqual((await psp.load('merged')).cookies.map(({ value }) => value).sort(), ['2', '3']);
  const report = { site: 'a.example', status: 'needs_login' };
  assert.ok((await psp.report('merged', { ...report, version: base })).ignored);
  assert.equal((await psp.report('merged', report)).health, 'needs_login');
});

test('four workers of Playwright Test log in once, and pass across a rotation', RARE, async (t) => {
  const { site, expect } = await setUp(t, 'localStorage');
  const cwd = await mkdtemp(join(tmpdir(), 'clients-workers-'));
  t.after(() => rm(cwd, { recursive: true }));
  await mkdir(join(cwd, 'node_modules'));
  await symlink(join(CLIENTS, 'js/node_modules/@playwright'), join(cwd, 'node_modules/@playwright'));
  for (const part of ['package.json', 'dist']) {
    await cp(join(CLIENTS, 'js', part), join(cwd, 'node_modules/psp-edge', part), { recursive: true });
  }
  await symlink(join(CLIENTS, 'js/node_modules'), join(cwd, 'node_modules/psp-edge/node_modules'));
  await cp(join(CLIENTS, 'tests/sharing/workers.spec.mjs'), join(cwd, 'workers.spec.mjs'));
  const command = 'node node_modules/@playwright/test/cli.js test --workers=4 --fully-parallel --timeout=150000';
  const output = await run(command.split(' '), { cwd, env: { ...cluster.env, SITE: site.url } });
  assert.match(output, /5 passed/);
  assert.doesNotMatch(output, /PSPWarning/);
  expect({ logins: 1, rotations: 1 });
});

test('a site that refreshes at each load passes login and check', RARE, async (t) => {
  const { site, tab, expect } = await setUp(t, 'memory');
  await Promise.all([1, 2, 3].map(() => tab(call, site.options)));
  expect({ logins: 1 });
  assert.deepEqual(warnings, []);
});

for (const mode of MODES) {
  test(`an idle browser goes on after refreshes of all kinds, with the token in ${mode}`, RARE, async (t) => {
    const { site, name, tab, plain, expect } = await loggedIn(t, mode);
    await tab((idle) => tab(async (busy) => {
      const idleTab = await open(busy.context(), site);
      for (const page of [...Array(10).fill(busy), idleTab, idle]) {
        site.expire();
        assert.ok(await call(page));
      }
      site.expire();
      await psp.refresh(name, plain.renew);
      assert.deepEqual(await Promise.all([idle, busy, idleTab].map(call)), [true, true, true]);
    }));
    expect({ logins: 1 });
  });

  test(`a page that reloads in its refresh loses no token, with the token in ${mode}`, RARE, async (t) => {
    const { site, tab, beginRefresh, expect } = await loggedIn(t, mode);
    await tab(async (page) => {
      await beginRefresh(page);
      await Promise.all([page.reload(), page.waitForRequest(`${site.url}/`).then(() => sleep(300)).then(site.release)]);
      assert.ok(await call(page));
    });
    await tab(call);
    expect({ logins: 1 });
  });
}

test('a revoked login fails the work with its reason, and an agent can wait for a person', RARE, async (t) => {
  const { site, name, tab, plain, health, expect } = await loggedIn(t, 'cookies');
  const revoked = (page) => (site.revoke(), call(page));
  await assert.rejects(tab(revoked, { login: undefined, refresh: '**/api/refresh' }),
    { code: 'needs_login', message: /status 401/ });
  const person = async () => {
    await until('the login is reported', async () => (await health()) === 'needs_login');
    await psp.lock(name, async () => psp.save(name, await plain.login()));
  };
  await Promise.all([tab(revoked, { login: undefined, refresh: '**/api/refresh', waitForLogin: 60 }), person()
    .then(person)]);
  site.revoke();
  await tab(call, site.options);
  expect({ logins: 4 });
});

test('the last save waits for the lock, and keeps changes that follow another agent\'s refresh', RARE, async (t) => {
  const lockOutsideWork = AsyncResource.bind(psp.lock.bind(psp));
  const { site, name, tab, sites } = await loggedIn(t, 'localStorage');
  await tab(async (page) => {
    site.expire();
    await tab(call);
    await call(page);
    await page.evaluate('localStorage.cart = "tea"');
    await new Promise((locked) => lockOutsideWork(name, { ttlSeconds: 3 }, async () => {
      const { expires } = (await sites()).lock;
      locked();
      await until('the lock is renewed', async () => (await sites()).lock.expires > expires);
    }));
  });
  assert.match(JSON.stringify(await psp.load(name)), /"tea"/);
});

test('a login that fails saves nothing, and callbacks may open their own pages', RARE, async (t) => {
  const { site, name, use, expect } = await setUp(t, 'page');
  await assert.rejects(use({ ...site.options, login: () => undefined }, assert.fail), /false after `login`/);
  await assert.rejects(psp.load(name), { code: 'session_not_found' });
  const own = (callback) => (page) => page.goto(site.url).then(() => page.getByText('Sign').waitFor())
    .then(() => callback(page));
  const options = { check: own(site.options.check), login: own(site.options.login), exclusive: true };
  await Promise.all([1, 2].map(() => use(options, (context) => open(context, site))));
  expect({ logins: 1 });
});

test('work with `create` may log in itself, also to two sites at once', RARE, async (t) => {
  const { site, use } = await setUp(t, 'cookies');
  const { site: other } = await setUp(t, 'localStorage', 'localhost');
  await Promise.all([site, other].map(({ url, options }) => use({ create: true }, async (context) => {
    const page = await context.newPage();
    await page.goto(url);
    await options.login(page);
  })));
  await use({}, (context) => Promise.all([open(context, site), open(context, other)]));
});

test('a refresh at another site is shared, and groups the two', RARE, async (t) => {
  const { site, name, tab, plain, sites, expect } = await setUp(t, 'localStorage');
  const state = await plain.login();
  state.origins[0].localStorage.push({ name: 'provider', value: site.url.replace('127.0.0.1', 'localhost') });
  await psp.save(name, state);
  await tab((first) => tab(async (second) => {
    for (const end of [site.expire, site.expire, site.revoke]) {
      // Both agents may try a revoked token.
      expect({ logins: 1 });
      end();
      assert.deepEqual(await Promise.all([call(first), call(second)]), [true, true]);
    }
  }));
  assert.deepEqual((await sites()).sites.localhost.group, ['127.0.0.1', 'localhost']);
  assert.equal(site.counts.logins, 2);
});

test('an exclusive agent also shares its refreshes', RARE, async (t) => {
  const { site, tab, expect, health } = await setUp(t, 'memory');
  await Promise.all([1, 2].map(() => tab((page) => (site.expire(), call(page)), { ...site.options, exclusive: true })));
  expect({ logins: 1 });
  assert.deepEqual([await health(), warnings], ['ok', []]);
});

test('a session that has expired gets one new login', RARE, async (t) => {
  const { name, tab, plain, expect } = await setUp(t, 'cookies');
  const expires = Date.now() / 1000 + 2;
  await psp.save(name, (await plain.login()).cookies.map((cookie) => ({ ...cookie, expires })));
  await until('the cookies have expired', () => Date.now() / 1000 > expires + 1);
  await Promise.all([tab(call), tab(call)]);
  expect({ logins: 2 });
});

test('without `check`, a login and a logout warn', RARE, async (t) => {
  const { site, tab, health } = await setUp(t, 'localStorage');
  unverified.length = 0;
  await tab((page) => (site.expire(), call(page)));
  await tab((page) => page.evaluate('localStorage.clear(); localStorage.visitor = 1'));
  assert.match(warnings.join(), /^[^,]*A logout of/);
  assert.deepEqual([await health(), unverified.length], ['needs_login', 1]);
});

test('a page that logs out with an outdated login leaves the stored login', RARE, async (t) => {
  const { site, tab, expect } = await setUp(t, 'localStorage');
  await tab(async (idle) => {
    await tab((page) => (site.expire(), call(page)));
    await call(idle);
    await idle.evaluate('localStorage.clear(); localStorage.visitor = 1');
  });
  assert.match(warnings.join(), /lost its credentials/);
  assert.ok(await tab(call));
  expect({ logins: 1 });
});
