// Which cookies agents share and which they keep separate, with a real node and a scripted page.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { SessionApi } from '../js/dist/sharing/api.js';
import { treatmentsOf } from '../js/dist/sharing/treatments.js';
import { SITE, cookie, jar, storage } from './sharing/scripted.mjs';
import { cluster, fail, loggedIn, psp, scripted } from './sharing/scripted-logins.mjs';
import { command } from './support/commands.mjs';
import { FORMATS, cookiesIn, random } from './support/sessions.mjs';

const visit = (page) => page.goto();
const valueOf = (page, name = 'app') => page.state.cookies.find((it) => it.name === name)?.value;
const kindsIn = async ({ status }) =>
  Object.fromEntries(treatmentsOf(await status()).map(({ name, kind }) => [name, kind]));

/** Waits until a running agent's watch has brought the stored version. */
async function caughtUp(t, { name }, work) {
  const load = t.mock.method(SessionApi.prototype, 'load');
  await work();
  const { etag } = await psp.get(name);
  const hasLoaded = async ({ result }) => etag.includes((await result).version);
  await until('it is loaded', async () => (await Promise.all(load.mock.calls.map(hasLoaded))).includes(true));
  load.mock.restore();
}

/** A site that writes its session anew in each response. A query changes it. `refuses` says which values it rejects. */
async function withSession(format, refuses = () => false) {
  const { read, write } = FORMATS[format];
  const fresh = () => jar(cookie('app', write({ user: 'ada' })));
  const login = await loggedIn(fresh);
  login.site.serve = ({ url, headers }) => {
    const { app } = cookiesIn(headers.cookie);
    if (refuses(app, url)) return { status: 401 };
    const session = { ...read(app), ...Object.fromEntries(new URL(url).searchParams) };
    return { json: session, cookies: [cookie('app', write(session))] };
  };
  const storedSession = async () => read((await psp.load(login.name)).cookies[0].value);
  return { ...login, fresh, storedSession };
}

/** Rejects each value that it has seen before. */
function onlyOnce() {
  const seen = new Set();
  return (value) => seen.size === seen.add(value).size;
}

/** Two agents choose a project each. Returns the projects that they see afterwards. */
function projectsOf({ use }, options) {
  const choose = async (first, second) => {
    await first.goto('/?project=one');
    await second.goto('/?project=two');
    return [(await first.goto()).json.project, (await second.goto()).json.project];
  };
  return use((first) => use((second) => choose(first, second), options), options);
}

for (const format of ['opaque', 'framework', 'jwt']) {
  test(`each agent keeps its own session in a cookie that is ${format}, and the last one saves it`, async (t) => {
    const login = await withSession(format);
    const acquire = t.mock.method(SessionApi.prototype, 'acquire');
    assert.deepEqual(await projectsOf(login), ['one', 'two']);
    assert.equal(acquire.mock.callCount(), 2, 'only the two saves lock');
    assert.equal((await login.storedSession()).project, 'one');
    assert.deepEqual([await kindsIn(login), login.warnings], [{ app: 'separate' }, []]);
    assert.equal((await login.status()).generation, 1);
  });

  test(`a test saves no session that is ${format}, and gets no warning`, async () => {
    const { use, stored, warnings } = await withSession(format);
    const before = await stored();
    for (const cart of ['tea', 'milk']) {
      const work = async (page) => {
        assert.equal((await page.goto()).json.cart, undefined);
        await page.goto(`/?cart=${cart}`);
      };
      await use(work, { save: 'rotations' });
    }
    assert.deepEqual([await stored(), warnings], [before, []]);
  });
}

test("another agent's save does not reach a running agent's session", async (t) => {
  const login = await withSession('framework');
  await login.use(async (running) => {
    await caughtUp(t, login, () => login.use((page) => page.goto('/?project=two')));
    assert.equal((await running.goto()).json.project, undefined);
  });
});

test('a long cookie that never changes takes no turn', async (t) => {
  const login = await loggedIn(() => jar(cookie('ticket', random(900))));
  login.site.serve = () => ({});
  const acquire = t.mock.method(SessionApi.prototype, 'acquire');
  await login.use((page) => Promise.all([page.goto(), page.fetch('/poll')]));
  assert.deepEqual([acquire.mock.callCount(), await kindsIn(login)], [0, { ticket: 'steady' }]);
});

test('a sealed session is shared, until an option says otherwise, also for agents without it', async () => {
  const login = await withSession('sealed');
  assert.deepEqual(await projectsOf(login), ['two', 'two']);
  await login.use(() => undefined, { separate: ['app'] });
  assert.deepEqual([await projectsOf(login), await kindsIn(login)], [['one', 'two'], { app: 'separate' }]);
  await login.use(() => undefined, { rotating: ['app'] });
  assert.deepEqual([await projectsOf(login), await kindsIn(login)], [['two', 'two'], { app: 'shared' }]);
});

test('`separate` and `rotating` are checked', async () => {
  const { use, warnings } = await withSession('opaque');
  await use(visit, { separate: ['app'], rotating: ['ap'] });
  assert.match(warnings.join('\n'), /^[^\n]*`rotating` has "ap", but the login has no such cookie[^\n]*$/);
  await assert.rejects(use(visit, { separate: [1] }), /`separate` is invalid/);
  await assert.rejects(use(visit, { separate: ['app'], rotating: ['app'] }), /both name "app"/);
});

test("a name that an earlier release has stored stays shared, unless it has a framework's format", async () => {
  for (const [format, projects] of Object.entries({ opaque: ['two', 'two'], framework: ['one', 'two'] })) {
    const login = await withSession(format);
    await login.http('/sites', 'PATCH', {}, JSON.stringify({ site: SITE, rotating: ['app'] }));
    assert.deepEqual(await projectsOf(login), projects);
  }
});

test('an opaque cookie is shared if the server has set it for an authorization code', async () => {
  const { name, fresh, ...login } = await withSession('opaque', onlyOnce());
  await psp.delete(name);
  const script = () => ({ signIn: fresh, found: { redeemers: [`https://${SITE}`] } });
  await login.use(() => undefined, { login: scripted, check: scripted, script });
  assert.deepEqual(await projectsOf(login), ['two', 'two']);
});

for (const format of ['opaque', 'jwt']) {
  test(`a cookie that is ${format} and works once costs one login and a warning, and is then shared`, async () => {
    const login = await withSession(format, onlyOnce());
    const { name, use, fresh, warnings, status } = login;
    await use(async (first) => {
      await first.goto();
      await until('its trace is stored', async () => (await status()).steady?.length > 0);
      assert.equal((await use(visit)).status, 401);
    });
    assert.equal(warnings.filter((warning) => /share that cookie from now on/.test(warning)).length, 1);
    assert.deepEqual(await kindsIn(login), { app: 'shared' });
    assert.ok((await status()).rotating.includes('app'), 'earlier releases read the plain name');
    await psp.save(name, fresh());
    assert.deepEqual(await projectsOf(login), ['two', 'two']);
  });
}

test('a `check` that fails on a value which a test has spent marks the cookie before the new login', async () => {
  const login = await withSession('opaque', onlyOnce());
  const script = (page) => ({ isLoggedIn: async () => (await page.goto()).status === 200, signIn: login.fresh });
  const options = { save: 'rotations', check: scripted, login: scripted, script };
  for (let count = 0; count < 4; count++) assert.equal((await login.use(visit, options)).status, 200);
  assert.equal(login.site.logins, 1);
});

test("a refused agent takes another one's newer value, and marks the cookie only if that works", async (t) => {
  for (const [works, kind] of [
    [true, 'shared'],
    [false, 'separate'],
  ]) {
    const rejected = new Set();
    const login = await withSession('framework', (value) => rejected.has(value));
    await login.use(async (running) => {
      await running.goto();
      await caughtUp(t, login, () => login.use((page) => page.goto('/?project=two')));
      rejected.add(valueOf(running));
      if (!works) rejected.add((await psp.load(login.name)).cookies[0].value);
      assert.equal((await running.goto()).status, 401);
      assert.equal((await running.goto()).json.project, works ? 'two' : undefined);
      rejected.clear();
      await running.goto();
    });
    assert.deepEqual(await kindsIn(login), { app: kind });
  }
});

test('a forbidden page, a passing 401 and a revoked login that two agents have used mark nothing', async (t) => {
  let isRefusing = false;
  const login = await withSession('opaque', (_, url) => isRefusing || url.endsWith('/admin'));
  const { use, status, warnings } = login;
  const traces = async () => (await status()).steady?.filter((entry) => entry.includes('=used')).length;
  const isolated = { save: 'rotations' };
  await use(visit, isolated);
  await use((page) => page.goto('/admin'), isolated);
  assert.equal(await traces(), 1);
  await use(async (page) => {
    isRefusing = true;
    await page.goto();
    isRefusing = false;
    await page.goto();
  }, isolated);
  isRefusing = true;
  await use(visit, isolated);
  isRefusing = false;
  await use(async (running) => {
    await running.goto('/?project=one');
    await caughtUp(t, login, () => use((page) => page.goto('/?project=two')));
    await running.goto('/admin');
    assert.equal((await running.goto()).json.project, 'one');
  });
  assert.deepEqual([await kindsIn(login), /from now on/.test(warnings.join())], [{ app: 'separate' }, false]);
});

test("a refusal that another credential explains leaves an agent's session alone", async (t) => {
  const causes = [
    { headers: { authorization: `Bearer ${random(32)}` } },
    { beside: cookie('access', FORMATS.jwt.write({ exp: 1 })) },
    { beside: cookie('refresh_token', random(32), { path: '/refresh' }) },
  ];
  for (const { headers, beside = [] } of causes) {
    let isRefusing = false;
    const login = await withSession('framework', () => isRefusing);
    await psp.save(login.name, jar(...login.fresh().cookies.concat(beside)));
    await login.use(async (running) => {
      await running.goto('/?project=one');
      await caughtUp(t, login, () => login.use((page) => page.goto('/?project=two')));
      isRefusing = true;
      await running.fetch('/', { headers });
      isRefusing = false;
      assert.equal((await running.goto()).json.project, 'one');
    });
    assert.equal((await kindsIn(login)).app, 'separate');
  }
});

test('a refusal of another record or another method at a path leaves the session alone', async (t) => {
  const login = await withSession('framework', (_, url) => url.endsWith('?id=7'));
  const { serve } = login.site;
  login.site.serve = (request) => (request.method === 'POST' ? { status: 401 } : serve(request));
  await login.use(async (running) => {
    await running.goto('/reports?project=one');
    await running.goto('/reports');
    await caughtUp(t, login, () => login.use((page) => page.goto('/?project=two')));
    for (const refused of [() => running.goto('/reports?id=7'), () => running.fetch('/reports', { body: 'a=b' })]) {
      assert.equal((await refused()).status, 401);
      assert.equal((await running.goto('/reports')).json.project, 'one');
    }
  });
  assert.deepEqual([await kindsIn(login), login.warnings], [{ app: 'separate' }, []]);
});

for (const [format, path] of [
  ['jwt', '/auth/refresh'],
  ['opaque', '/auth/refresh'],
  ['opaque', '/session/renew'],
]) {
  test(`a cookie that is ${format} and is all that ${path} gets is its refresh token`, async () => {
    const { read, write } = FORMATS[format];
    const login = await loggedIn((token) => jar(cookie('jid', write({ token }))));
    const { site, use, warnings } = login;
    site.serve = ({ headers }) => {
      const token = site.rotate(read(cookiesIn(headers.cookie).jid).token);
      return token ? { cookies: [cookie('jid', write({ token }))] } : { status: 403 };
    };
    const refresh = async (page) => assert.equal((await page.fetch(path, { method: 'POST' })).status, 200);
    const work = async (first, second) => {
      for (const page of [first, second, first]) await refresh(page);
    };
    await use((first) => use((second) => work(first, second)));
    await use(refresh);
    assert.deepEqual([site.reuses, warnings, await kindsIn(login)], [0, [], { jid: 'shared' }]);
  });
}

test("a choice that another agent has saved does not come with a rotation, nor go with another host's", async () => {
  const choice = (value, more) => cookie('view', value, { httpOnly: false, ...more });
  const usual = random(32);
  const other = random(32);
  const elsewhere = { domain: `app.${SITE}` };
  const login = await loggedIn((token) => jar(cookie('sid', token), choice(usual), choice(usual, elsewhere)));
  const { name, use } = login;
  await use(async (running) => {
    await use((page) => page.setCookies([choice(other)]));
    await use(async (page) => {
      page.setCookies([choice(other, elsewhere)]);
      await page.goto();
      page.setCookies([choice(usual, elsewhere)]);
      await running.goto();
      const stored = (await psp.load(name)).cookies.find(({ domain }) => domain === elsewhere.domain);
      assert.equal(stored.value, usual);
    });
    const views = running.state.cookies.filter((it) => it.name === 'view').map(({ value }) => value);
    assert.deepEqual(views, [usual, usual]);
  });
});

test('a last save does not bring back a separate cookie that another agent has renewed', async () => {
  const session = () => cookie('app', FORMATS.framework.write({ user: 'ada' }));
  const remembered = () => cookie('remember', FORMATS.opaque.write({ user: 'ada' }));
  const { name, site, use } = await loggedIn(() => jar(session(), remembered()));
  const renewed = remembered();
  site.serve = ({ url }) => ({ cookies: url.endsWith('/back') ? [session(), renewed] : [session()] });
  await use(async (late) => {
    await late.goto();
    await use((page) => page.goto('/back'));
  });
  assert.equal((await psp.load(name)).cookies.find((it) => it.name === 'remember').value, renewed.value);
});

test('a silent sign-in that leaves a changed session as it is replaces no login', async () => {
  const { site, use, status } = await withSession('framework');
  await use(async (page) => {
    await page.goto();
    site.serve = () => ({});
    await page.fetch('/token', { body: 'grant_type=authorization_code&code=01234567' });
  });
  assert.equal((await status()).generation, 1);
});

/** A site that ties a CSRF cookie to its JWT. With `rotates`, its refresh token works once. */
async function withPair({ rotates }) {
  const { read, write } = FORMATS.jwt;
  const pair = (csrf = random(16)) => [cookie('access', write({ csrf })), cookie('check', csrf, { httpOnly: false })];
  const login = await loggedIn((token) => jar(...pair(), cookie('refresh_token', token)));
  const { site } = login;
  site.serve = ({ url, headers }) => {
    const { access, check, refresh_token: token } = cookiesIn(headers.cookie);
    if (!url.endsWith('/refresh')) return { status: read(access).csrf === check ? 200 : 401 };
    return { cookies: [...pair(), ...(rotates ? [cookie('refresh_token', site.rotate(token))] : [])] };
  };
  return login;
}

for (const rotates of [false, true]) {
  for (const save of ['all', 'rotations']) {
    test(`a JWT keeps its CSRF cookie, with \`save\` ${save} and a token that rotates: ${rotates}`, async () => {
      const { site, use, warnings } = await withPair({ rotates });
      const write = async (page) => assert.equal((await page.fetch('/orders', { body: 'item=tea' })).status, 200);
      const refresh = (page) => page.fetch('/refresh', { method: 'POST' });
      const work = async (first, second) => {
        const before = valueOf(first, 'access');
        await refresh(second);
        await write(first);
        assert.equal(valueOf(first, 'access'), rotates ? valueOf(second, 'access') : before);
        await refresh(first);
        await Promise.all([write(first), write(second)]);
      };
      await use((first) => use((second) => work(first, second), { save }), { save });
      await use(write);
      assert.deepEqual([site.reuses, warnings], [0, []]);
    });
  }
}

test('a separate session does not travel with a shared cookie that the same response renews', async () => {
  const { read, write } = FORMATS.framework;
  const login = await loggedIn((token) => jar(cookie('sid', token), cookie('app', write({ user: 'ada' }))));
  const { site, use, stored } = login;
  site.serve = ({ url, headers }) => {
    const { sid, app } = cookiesIn(headers.cookie);
    const session = { ...read(app), ...Object.fromEntries(new URL(url).searchParams) };
    return { json: session, cookies: [cookie('sid', site.rotate(sid)), cookie('app', write(session))] };
  };
  assert.deepEqual(await projectsOf(login), ['one', 'two']);
  await assert.rejects(
    use((page) => page.goto('/?project=three').then(fail)),
    /mine/,
  );
  assert.deepEqual([(await use(visit)).json.project, site.reuses, site.works(await stored())], ['one', 0, true]);
});

test('`status` shows how each credential is treated and why, and `forget` removes that', async () => {
  const login = await loggedIn((token) => ({
    ...storage({ refresh_token: random(32) }),
    cookies: [
      cookie('sid', token),
      cookie('app', FORMATS.framework.write({ user: 'ada' })),
      cookie('ticket', random(900)),
    ],
  }));
  const { name, site, use } = login;
  site.serve = ({ headers }) => ({
    cookies: [cookie('sid', site.rotate(headers.cookie)), cookie('app', FORMATS.framework.write({ user: 'ada' }))],
  });
  await use(visit);
  const run = (...words) => command('psp-edge', words, cluster.env);
  const { stdout } = await run('status', name);
  assert.match(stdout, /shop\.example +app +separate +it has the format of a web framework's session\n/);
  assert.match(stdout, /refresh_token +shared +it is a refresh token in the page's storage\n/);
  assert.match(stdout, /sid +shared +the site replaces it on ordinary requests\n/);
  assert.match(stdout, /ticket +steady +it has not been seen to change\n/);

  assert.equal((await run('forget', name, 'sid')).code, 0);
  assert.deepEqual(await kindsIn(login), { app: 'separate', refresh_token: 'shared', ticket: 'steady' });
  assert.match((await run('forget', name, 'sid')).stderr, /Nothing is stored about a cookie "sid"/);
});

test('a warning about lost changes names the entry, and does not ask to repeat the work', async () => {
  const { name, site, use, warnings } = await loggedIn();
  await use(async (page) => {
    page.set({ draft: 'mine', theme: 'dark' });
    await use((other) => other.set({ draft: 'theirs' }));
  });
  await use(async (page) => {
    page.set({ cart: 'tea' });
    await psp.save(name, storage({ refresh: site.issue() }));
  });
  assert.equal(warnings.length, 2);
  assert.match(warnings[0], /only browser storage \(localStorage "draft"\).*do not repeat it/);
  assert.match(warnings[1], /replaced the login.*only browser storage \(localStorage "cart"\).*do not repeat it/);
});
