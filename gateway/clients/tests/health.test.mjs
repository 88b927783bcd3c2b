// Health without a `check`, `psp-edge check` and `psp-edge why`, in a real browser. `apps/health.mjs` has real sites.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { chromium } from 'playwright';
import { masked } from '../js/dist/debug.js';
import { PSP } from '../js/dist/index.js';
import { explain } from '../js/dist/sharing/explain.js';
import { ALWAYS, RARE, start } from './program/commands.mjs';
import { startCluster } from './support/cluster.mjs';

const executablePath = process.env.HEADLESS_SHELL || process.env.CHROMIUM;
const [cluster, browser] = await Promise.all([startCluster(1), chromium.launch({ executablePath })]);
after(() => Promise.all([browser.close(), cluster.stop()]));

const SITE = 'shop.localhost';
const FORM = '<form method="post"><input name="user"><input type="password" name="password"><button>Go</button></form>';
const PAGES = {
  '/home': '<h1>Orders</h1><a href="/logout">Sign out</a>',
  '/plain': '<h1>Orders</h1>',
  '/password': '<form><input name="user"><input type="password" name="a"><input type="password" name="b"></form>',
  '/sudo': '<form><input type="password" name="password"></form>',
  '/connect-database': FORM,
  '/feed': '<h1>Orders</h1><script>fetch("/api/admin")</script>',
};

/** A shop with a login at each of some hosts. Without a session, `shop.refuse` responds. */
async function loggedIn(t, hosts = ['app']) {
  const [name, warnings, sessions] = [`n${randomUUID()}`, [], new Map(hosts.map((host) => [host, randomUUID()]))];
  const shop = { refuse: () => [302, { Location: '/login' }] };
  const respond = ({ url, headers: { host, cookie } }, [path] = url.split('?')) => {
    if (shop.isDown) return [503, {}, FORM];
    if (path === '/login') return [200, {}, FORM];
    if (cookie !== `sid=${sessions.get(host.split('.')[0])}`) return shop.refuse();
    const refusals = { '/admin': [403, {}, FORM], '/staff': [302, { Location: '/login' }], '/api/admin': [401] };
    return refusals[path] ?? [200, {}, PAGES[path]];
  };
  const server = createServer((request, response) => {
    const [status, headers, body] = request.url === '/favicon.ico' ? [404] : respond(request);
    response.writeHead(status, { 'Content-Type': 'text/html', ...headers }).end(body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
  const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
  const cookie = { name: 'sid', path: '/', httpOnly: true, expires: Date.now() / 1000 + 900_000 };
  const cookies = [...sessions].map(([host, value]) => ({ ...cookie, domain: `${host}.${SITE}`, value }));
  await psp.save(name, { cookies, origins: [] });
  const url = (path, host = 'app') => `http://${host}.${SITE}:${server.address().port}${path}`;
  const visit = (path, { host, then, ...options } = {}) => psp.use(name, browser, options, async (context) => {
    const page = await context.newPage();
    await page.goto(url(path, host), { waitUntil: path === '/feed' ? 'networkidle' : 'load' });
    return then?.(page);
  });
  const status = async () => (await psp.status(name)).sites[SITE];
  const run = (words, env) => start(t, words, { env: { ...cluster.env, CHROMIUM: executablePath, ...env } });
  return { name, psp, shop, sessions, warnings, url, visit, run, status, health: async () => (await status()).health };
}

const fail = () => Promise.reject(new Error('mine'));
const check = (page) => page.locator('h1').isVisible();

test('a visit tells working from not expired, and `why` names what has ended the login', ALWAYS, async (t) => {
  const { name, psp, sessions, warnings, url, visit, run, status, health } = await loggedIn(t);
  await run(['why', name]).ends(0, /at app.shop.localhost has not expired yet, but no agent has confirmed/);
  await visit('/home?token=secret');
  assert.ok(Date.now() - Date.parse((await status()).worked) < 60_000);
  assert.deepEqual((await psp.history(name))[0].goodFor, []);

  sessions.clear();
  await assert.rejects(visit('/home', { then: fail, lock: { holder: 'nightly' } }), /mine/);
  assert.equal(await health(), 'needs_login');
  assert.match(warnings.join(), /The login has ended: the site asked for a password/);
  const text = await run(['why', name]).ends(0, /password at .*Agent "nightly".* saw that .* last seen working/);
  assert.ok(text.endsWith(`login ${name} ${url('/home')}\n`), text);
});

const REFUSALS = {
  'a form in the place of the page': () => [200, {}, FORM],
  'a redirect by a script': () => [200, {}, '<script>location = "/login"</script>'],
  'a 401 and a button': () => [401, {}, '<button>Sign in</button>'],
  'a page that signs out after a 401': () => [401, {}, `${FORM}<script>fetch('/logout')</script>`],
  'a cleared cookie': () => [200, { 'Set-Cookie': 'sid=; Max-Age=0; Path=/' }, 'Welcome'],
  "a guest's cookie": () => [302, { 'Set-Cookie': `sid=${randomUUID()}; HttpOnly; Path=/`, Location: '/login' }],
};
for (const [kind, refuse] of Object.entries(REFUSALS)) {
  test(`${kind} means needs_login, also at another page, in a closed tab and in failed work`, RARE, async (t) => {
    const rest = (page) => page.waitForLoadState('networkidle');
    for (const then of [(page) => rest(page).then(() => page.close()), (page) => rest(page).then(fail)]) {
      const { name, psp, shop, sessions, visit } = await loggedIn(t);
      await visit('/home');
      sessions.clear();
      shop.refuse = refuse;
      await visit('/plain', { then }).catch((error) => assert.equal(error.message, 'mine'));
      assert.deepEqual((await psp.list()).find((it) => it.name === name).health, { [SITE]: 'needs_login' });
    }
  });
}

test('an outage, one refused page and other password forms raise no alarm', RARE, async (t) => {
  const { shop, warnings, visit, health } = await loggedIn(t);
  // These need no known page to compare with.
  await visit('/admin');
  await visit('/login');
  for (const path of ['/home', '/admin', '/staff', '/password', '/sudo', '/connect-database', '/feed']) {
    await visit(path);
    assert.equal(await health(), 'ok', path);
  }
  shop.isDown = true;
  await assert.rejects(visit('/plain', { then: fail }), /mine/);
  assert.deepEqual([await health(), warnings], ['ok', []]);
});

test('a form alone ends ok, and a wrong alarm stops no agent and corrects itself', RARE, async (t) => {
  const { sessions, warnings, visit, health } = await loggedIn(t);
  for (const path of ['/connect-database', '/staff']) {
    await visit(path);
    assert.equal(await health(), 'unknown');
  }
  const session = sessions.get('app');
  sessions.clear();
  await visit('/home');
  assert.equal(await health(), 'needs_login');
  sessions.set('app', session);
  assert.equal(await visit('/home', { then: check }), true);
  assert.match(warnings.at(-1), /needs a login: the site asked for a password/);
  assert.equal(await health(), 'ok');
});

test('a site that a page has emptied is reported, and one that a save removes is gone', RARE, async (t) => {
  const [emptied, removed] = [await loggedIn(t), await loggedIn(t)];
  const listed = async ({ psp, name }) => (await psp.list()).find((it) => it.name === name).health;
  await emptied.visit('/home', { then: (page) => page.context().clearCookies() });
  assert.deepEqual(await listed(emptied), { [SITE]: 'needs_login' });
  assert.equal(emptied.warnings.length, 1);
  await assert.rejects(emptied.visit('/home'), /nothing of the login is left.* an agent logged out at/);
  await removed.visit('/home');
  await removed.psp.save(removed.name, { cookies: [], origins: [] });
  assert.deepEqual(await listed(removed), {});
});

test('a failure on staging says nothing about production', RARE, async (t) => {
  const one = await loggedIn(t);
  await assert.rejects(one.visit('/home', { check, url: one.url('/home', 'staging') }), { code: 'needs_login' });
  await one.visit('/home');
  one.shop.refuse = REFUSALS["a guest's cookie"];
  for (let run = 0; run < 2; run++) await one.visit('/home', { host: 'staging' });
  assert.equal(await one.health(), 'ok');

  const { name, sessions, url, visit, run } = await loggedIn(t, ['app', 'staging']);
  sessions.delete('staging');
  await assert.rejects(visit('/home', { check, url: url('/home', 'staging') }), { code: 'needs_login' });
  assert.equal(await visit('/home', { then: check }), true);
  await visit('/home', { url: url('/home'), login: assert.fail });
  await assert.rejects(visit('/home', { url: url('/home', 'staging') }), { code: 'needs_login' });
  await run(['why', name])
    .ends(0, /staging.shop.localhost needs a login.*\/\/staging.*app.shop.localhost has not fail/s);
});

test('a new login at staging works, and leaves the alarm of production', RARE, async (t) => {
  const { name, psp, sessions, url, visit, status } = await loggedIn(t, ['app', 'staging']);
  for (const host of sessions.keys()) {
    await psp.report(name, { site: SITE, url: url('/', host), status: 'needs_login' });
  }
  const renew = async (host) => {
    const cookie = { name: 'sid', value: randomUUID(), url: url('/', host), httpOnly: true };
    sessions.set(host, cookie.value);
    const login = (page) => page.context().addCookies([cookie]).then(() => page.goto(url('/plain', host)));
    await visit('/plain', { host, login, ...(host === 'app' && { url: url('/plain') }) });
    return (await status()).health;
  };
  assert.deepEqual([await renew('staging'), await renew('app')], ['needs_login', 'unknown']);
});

test('`check` stores a page and a selector that work, and its exit code tells the result', RARE, async (t) => {
  const { name, psp, shop, sessions, url, run, health } = await loggedIn(t);
  await run(['check', name]).ends(2, /has no page to visit/);
  await run(['check', `${name}x`, '--every', '1m']).ends(6, /Similar names/);
  await run(['check', name, '--url', url('/plain')]).ends(0, /no sign of a logout/);
  await run(['check', name, '--until', 'Orders']).ends(2, /matches "Orders"/);
  assert.equal(await health(), 'ok');
  await run(['check', name, '--until', 'text=Orders']).ends(0, /works at/);
  assert.deepEqual((await psp.history(name))[0].goodFor, [SITE]);
  await run(['check', name, '--url', url('/staff')]).ends(1);
  assert.equal(await health(), 'ok');
  await psp.lock(name, () => run(['check', name]).ends(0, /skipped/));
  shop.isDown = true;
  await run(['check', `${name}*`]).ends(4, /status 503/);
  Object.assign(shop, { isDown: false, refuse: () => [200, {}, 'Welcome'] });
  sessions.clear();
  await run(['check', name]).ends(1, /needs a login: the login's check failed/);
  assert.equal(await health(), 'needs_login');
});

test('a cookie that the site clears is no outage, and a rollback does not end its alarm', RARE, async (t) => {
  const { name, psp, shop, sessions, url, run, health } = await loggedIn(t);
  await run(['check', name, '--url', url('/home')]).ends(0);
  sessions.clear();
  shop.refuse = () => [403, { 'Set-Cookie': 'sid=; Max-Age=0; Path=/' }, FORM];
  assert.doesNotMatch(await run(['check', name]).ends(1, /needs a login/), /rollback/);
  await psp.rollback(name, 'last-good');
  assert.equal(await health(), 'needs_login');
});

test('a maintenance page revives no login, and unsaved changes get a warning', RARE, async (t) => {
  const { shop, sessions, warnings, visit, health } = await loggedIn(t);
  await visit('/home');
  sessions.clear();
  await visit('/home', { then: (page) => page.evaluate('localStorage.cart = "tea"') });
  shop.refuse = () => [200, {}, 'Back soon'];
  await visit('/home');
  assert.deepEqual([await health(), /were not saved/.test(warnings.join())], ['needs_login', true]);
});

test('PSP_DEBUG logs requests and decisions, and no value', RARE, async (t) => {
  const { name, sessions, url, run } = await loggedIn(t);
  const log = await run(['check', name, '--url', url('/home?code=hush')], { PSP_DEBUG: '1' })
    .ends(0, /GET http.*\/sites -> 200.*takes a turn.*\/home -> 200.*reports shop.localhost as ok/s);
  for (const secret of [sessions.get('app'), cluster.env.PSP_API_KEY, 'hush']) assert.ok(!log.includes(secret), log);
});

test("a path's secret stays out of the log, and another client's text out of the command", () => {
  assert.equal(masked(`https://ada:hush@a.example/reset/${randomUUID()}/openid-configuration?a=hush`),
    'https://a.example/reset/*/openid-configuration');
  const failed = { time: new Date().toISOString(), status: 'needs_login', agent: 'a\n\x1b[2J', cause: 'constructor' };
  const hosts = [{ host: 'a.example', failing: true, failed, check: { url: 'https://a.example/$(reboot)' } }];
  const [{ text, command }] = explain({ name: 'shop', sites: { 'a.example': { health: 'needs_login', hosts } } });
  assert.equal(command, 'npx --no psp-edge login shop https://a.example');
  assert.match(text, /^[ -~]*an agent reported it as logged out[ -~]*$/);
});
