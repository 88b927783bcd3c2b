// What counts as evidence of a login's health, in a real browser, on a site without English words.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { PSP } from '../js/dist/index.js';
import { pageToLearn, withoutSecrets } from '../js/dist/sharing/pages.js';
import { RARE, start } from './program/commands.mjs';
import { startCluster } from './support/cluster.mjs';
import { folderWith } from './support/commands.mjs';
import { ACCOUNT, FORM, SITE, page, redirect, startShop } from './support/german-shop.mjs';

const executablePath = process.env.HEADLESS_SHELL || process.env.CHROMIUM;
const [cluster, browser] = await Promise.all([startCluster(1), chromium.launch({ executablePath })]);
after(() => Promise.all([browser.close(), cluster.stop()]));

const WELCOME = '<h1>Willkommen</h1>';
const SIGN_IN = '<ul><li id="nav-login-mobil"><a href="/anmelden">Anmelden</a></li></ul>';
const SIGN_OUT = '<ul><li id="pt-logout"><a href="/abmelden">Abmelden</a></li></ul>';
const CLEARS = { 'Set-Cookie': 'sitzung=; Max-Age=0; Path=/' };

/** A shop, and a stored login there that has not expired. */
async function loggedIn(t) {
  const shop = await startShop(t);
  const name = `n${randomUUID()}`;
  const warnings = [];
  const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
  const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
  await psp.save(name, shop.state);
  const visit = (paths, { then, ...options } = {}) =>
    psp.use(name, browser, options, async (context) => {
      const tab = await context.newPage();
      for (const path of [paths].flat()) await tab.goto(shop.url(path));
      await then?.(tab);
    });
  const check = (...words) =>
    start(t, ['check', name, ...words], { env: { ...cluster.env, CHROMIUM: executablePath } });
  const status = async () => (await psp.status(name)).sites[SITE];
  async function ownCheck() {
    const headers = { Authorization: `Bearer ${apiKey}` };
    const { sites } = await (await fetch(`${endpoint}/api/v2/sessions/@${name}/sites`, { headers })).json();
    return sites[SITE].hosts?.[0]?.check;
  }
  return { name, psp, shop, warnings, visit, check, ownCheck, health: async () => (await status()).health };
}

test('a logout that leaves a cookie behind raises a doubt, and the login stays stored', RARE, async (t) => {
  const { name, psp, shop, visit, check, health } = await loggedIn(t);
  await visit('/konto');
  const { etag } = await psp.get(name);
  Object.assign(shop, { isLive: false, guest: { '*': page(WELCOME, CLEARS) } });
  await visit('/konto');
  assert.deepEqual([await health(), (await psp.get(name)).etag], ['unknown', etag]);
  await check().ends(1, /may be logged out: the site cleared its credential/);
});

test('a message that the site shows once is no credential', RARE, async (t) => {
  const { name, psp, shop, warnings, visit, health } = await loggedIn(t);
  const message = { ...shop.state.cookies[0], name: 'messages', value: randomUUID() };
  await psp.save(name, { ...shop.state, cookies: [...shop.state.cookies, message] });
  shop.member['*'] = page(ACCOUNT, { 'Set-Cookie': 'messages=; Max-Age=0; Path=/' });
  await visit('/konto');
  assert.deepEqual([await health(), (await psp.load(name)).cookies.length, warnings], ['ok', 2, []]);
});

test('a cart that goes, a refused API and another view of the page raise no alarm', RARE, async (t) => {
  const { name, psp, shop, warnings, visit, check, health } = await loggedIn(t);
  const cookies = ['session', 'cart_id'].map((it) => ({ ...shop.state.cookies[0], name: it, value: randomUUID() }));
  await psp.save(name, { ...shop.state, cookies: [...shop.state.cookies, ...cookies] });
  shop.member['/konto'] = page(ACCOUNT, { 'Set-Cookie': 'cart_id=; Max-Age=0; Path=/' });
  await visit('/konto');
  assert.deepEqual([await health(), (await psp.load(name)).cookies.length], ['ok', 3]);

  await check('--until', '#konto').ends(0);
  shop.member['/api'] = { status: 401 };
  await visit('/konto', { then: (tab) => tab.evaluate('document.body.replaceChildren(); fetch("/api").then(String)') });
  shop.member['/preise'] = page(WELCOME);
  shop.requests.length = 0;
  await visit('/preise');
  assert.deepEqual([await health(), shop.requests, warnings], ['ok', ['/preise', '/konto'], []]);
});

test('a header that no gate needs is forgotten when an agent gets in without it', RARE, async (t) => {
  const { shop, visit, check, health } = await loggedIn(t);
  await visit('/konto', { context: { extraHTTPHeaders: { 'X-Lauf': '7' } } });
  await check().ends(0);
  shop.isLive = false;
  await visit('/konto');
  assert.equal(await health(), 'needs_login');
});

test('a stored page has no secret and no action', () => {
  const secrets = ['pw=hush', 'access_code=7F3K9Q', 'z=3q2%2B7w/AbC9/dE1fGh2iJk%3D%3D', 'next=%2Freset%3Ftoken%3Dhush'];
  for (const secret of secrets) {
    assert.equal(
      withoutSecrets(`https://ada:hush@a.example/i.php?r=konto/liste&${secret}#hush`),
      'https://a.example/i.php?r=konto/liste',
    );
  }
  assert.equal(
    pageToLearn('https://a.example/i.php?action=delete&seite=liste#/neu'),
    'https://a.example/i.php?seite=liste#/neu',
  );
  assert.equal(pageToLearn('https://a.example/app#/logout'), 'https://a.example/');
});

test('a stored selector is tried at its own page, and after any other page that lacks it', RARE, async (t) => {
  for (const path of ['/konto', '/preise']) {
    const { shop, visit, check, ownCheck, health } = await loggedIn(t);
    await check('--url', shop.url('/konto'), '--until', '#konto').ends(0, /works at/);
    assert.equal((await ownCheck()).until, '#konto');
    shop.requests.length = 0;
    await visit(path, { then: (tab) => tab.close() });
    assert.deepEqual([await health(), shop.requests], ['ok', [path]]);
    Object.assign(shop, { isLive: false, guest: { '*': page(WELCOME) } });
    await visit(path);
    assert.equal(await health(), 'needs_login', path);
  }
});

test('an agent that began earlier does not replace a selector with its own page', RARE, async (t) => {
  const { shop, visit, check, ownCheck } = await loggedIn(t);
  await visit('/preise', { then: () => check('--url', shop.url('/konto'), '--until', '#konto').ends(0) });
  assert.deepEqual(await ownCheck(), { url: shop.url('/konto'), until: '#konto' });
});

test('another page keeps the selector if it has that, and otherwise warns', RARE, async (t) => {
  const { shop, check, ownCheck } = await loggedIn(t);
  await check('--url', shop.url('/konto'), '--until', '#konto').ends(0);
  await check('--url', shop.url('/bestellungen')).ends(0, /works at/);
  shop.member['/preise'] = page(WELCOME);
  await check('--url', shop.url('/preise')).ends(0, /lacks the stored selector "#konto"/);
  assert.deepEqual(await ownCheck(), { url: shop.url('/preise') });
});

test("a sign-in page's own POST is no sign-in", RARE, async (t) => {
  for (const [path, headers] of [
    ['/api/login/options', {}],
    ['/webauthn/options', { 'Set-Cookie': `sitzung=${randomUUID()}; Max-Age=900000; HttpOnly; Path=/` }],
  ]) {
    const { shop, visit, health } = await loggedIn(t);
    await visit('/konto');
    const script = `<script>fetch('${path}', { method: 'POST', body: 'password=' })</script>`;
    Object.assign(shop, { isLive: false, guest: { [path]: page('{}', headers), '*': page(FORM + script) } });
    await visit('/konto', { then: (tab) => tab.waitForLoadState('networkidle') });
    assert.equal(await health(), 'needs_login', path);
  }
});

test("a page's own POST does not keep the selector from being tried", RARE, async (t) => {
  const { shop, visit, check, health } = await loggedIn(t);
  await check('--url', shop.url('/konto'), '--until', '#konto').ends(0);
  const script = `<script>fetch('/api/login/options', { method: 'POST' })</script>`;
  Object.assign(shop, { isLive: false, guest: { '*': page(WELCOME + script) } });
  await visit('/konto', { then: (tab) => tab.waitForLoadState('networkidle') });
  assert.equal(await health(), 'needs_login');
});

test('a page keeps its query, except for what looks like a secret', RARE, async (t) => {
  const { shop, visit, check, ownCheck, health } = await loggedIn(t);
  const path = '/index.php?titel=Spezial:Beobachtungsliste';
  shop.member = { [path]: page(ACCOUNT), '*': page(FORM) };
  const given = shop.url(`${path}&user_token=hush&z=${randomUUID()}`);
  await check('--url', given, '--until', '#konto').ends(0, /"user_token", "z" .*secret.*works at/s);
  assert.equal((await ownCheck()).url, shop.url(path));
  await check().ends(0, /works at/);
  await visit('/index.php?titel=Spezial:Kennwort');
  assert.equal(await health(), 'ok');
  shop.isLive = false;
  assert.ok((await check().ends(1)).includes(` "${shop.url(path)}"\``));

  const learned = await loggedIn(t);
  await learned.visit('/index.php?route=konto&add-to-cart=12');
  assert.equal((await learned.ownCheck()).url, learned.shop.url('/index.php?route=konto'));
});

const BASIC = `Basic ${btoa('qa:hush')}`;
const GATES = {
  'basic authentication': {
    context: { httpCredentials: { username: 'qa', password: 'hush' } },
    gate: ({ headers }) =>
      headers.authorization === BASIC ? undefined : { status: 401, headers: { 'WWW-Authenticate': 'Basic' } },
  },
  'a header, with status 401': {
    context: { extraHTTPHeaders: { 'X-Tor': 'hush' } },
    gate: ({ headers }) => (headers['x-tor'] ? undefined : { status: 401, body: 'Nein' }),
  },
  'a header, with a sign-in page': {
    context: { extraHTTPHeaders: { 'X-Tor': 'hush' } },
    gate: ({ url, headers }) => (headers['x-tor'] ? undefined : url === '/login' ? page(FORM) : redirect('/login')),
  },
};
for (const [kind, { context, gate }] of Object.entries(GATES)) {
  test(`a gate that needs ${kind} leaves the health, and \`check\` takes options for it`, RARE, async (t) => {
    const { shop, visit, check, health } = await loggedIn(t);
    shop.gate = gate;
    await visit('/konto', { context });
    assert.doesNotMatch(await check().ends(4, /--context/), /hush/);
    await visit('/konto').catch((error) => assert.match(error.message, /ERR_INVALID_AUTH_CREDENTIALS/));
    assert.equal(await health(), 'ok');

    const file = join(await folderWith(t, {}), 'context.json');
    await writeFile(file, `\uFEFF${JSON.stringify(context)}`);
    await check('--context', file, '--until', '#konto').ends(0, /works at/);
    await check().ends(4, /--context/);
    shop.isLive = false;
    await check('--context', JSON.stringify(context)).ends(1, /needs a login/);
    assert.equal(await health(), 'needs_login');
  });
}

test('`check` leaves the health at a bare 401, also if no agent has passed the gate', RARE, async (t) => {
  const { shop, check, health } = await loggedIn(t);
  await check('--url', shop.url('/konto'), '--until', '#konto').ends(0);
  shop.gate = () => ({ status: 401, body: 'Nein' });
  await check().ends(4, /status 401.*--context/);
  await check('--context', '{"extraHttpHeaders": {"X-Tor": "hush"}}').ends(2, /extraHTTPHeaders/);
  await check('--context', '{"httpCredentials": "qa:hush"}').ends(2, /"username"/);
  assert.doesNotMatch(await check('--context', '{"hush"').ends(2, /not JSON/), /hush/);
  assert.equal(await health(), 'ok');
});

test('`check` waits for a page whose script is busy, and does not call the site down', RARE, async (t) => {
  const { shop, check } = await loggedIn(t);
  const busy = 'for (const end = Date.now() + 3500; Date.now() < end; );';
  shop.member['/konto'] = page(`${SIGN_OUT}<script>onload = () => setTimeout(() => { ${busy} })</script>`);
  await check('--url', shop.url('/konto')).ends(0, / works at /);
});

test('a first page that asks for the password again is a doubt, which the front page settles', RARE, async (t) => {
  for (const [front, expected] of [
    [SIGN_OUT, 'ok'],
    [WELCOME, 'unknown'],
  ]) {
    for (const signIn of ['/login', '/anmelden']) {
      const { shop, visit, health } = await loggedIn(t);
      shop.member = { '/sicherheit': redirect(signIn), [signIn]: page(FORM), '*': page(front) };
      await visit('/sicherheit');
      assert.equal(await health(), expected, signIn);
      shop.isLive = false;
      await visit('/sicherheit');
      assert.equal(await health(), 'needs_login', signIn);
    }
  }
});

test('a site that guests can read raises a doubt only if its own page offers to sign in', RARE, async (t) => {
  const { shop, warnings, visit, ownCheck, health } = await loggedIn(t);
  shop.member = { '/': page(WELCOME + SIGN_IN), '/anmelden': page(FORM), '*': page(ACCOUNT) };
  await visit(['/', '/anmelden', '/konto', '/bestellungen']);
  assert.equal((await ownCheck()).url, shop.url('/konto'));
  await visit('/');
  assert.deepEqual([await health(), warnings], ['ok', []]);
  Object.assign(shop, { isLive: false, guest: { '*': page(WELCOME + SIGN_IN) } });
  await visit('/');
  assert.equal(await health(), 'unknown');
});

test('a redirect to a page that asks only for the user is a logout', RARE, async (t) => {
  const { shop, visit, health } = await loggedIn(t);
  await visit('/konto');
  const signIn = '/zugang?weiter=%2Fkonto';
  Object.assign(shop, { isLive: false, guest: { [signIn]: page('Wer? <input type="email">'), '*': redirect(signIn) } });
  await visit('/konto');
  assert.equal(await health(), 'needs_login');
});

test('the words on a button change no verdict', RARE, async (t) => {
  for (const text of ['Sign out', 'Abmelden']) {
    const { shop, check } = await loggedIn(t);
    shop.member['*'] = page(`<button>${text}</button>`);
    await check('--url', shop.url('/konto')).ends(0, /no sign of a logout/);
    shop.member['*'] = page(`<button class="btn logoutButton">${text}</button>`);
    await check().ends(0, /works at/);
    shop.member['*'] = page(`${WELCOME}<button id="logout" hidden>${text}</button>`);
    await check().ends(0, /no sign of a logout/);
  }
});

test('a DPoP login is named as not portable and is not ok, after a plain save and after an agent', RARE, async (t) => {
  const { name, psp, shop, warnings, visit, health } = await loggedIn(t);
  const encoded = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
  const exp = Math.floor(Date.now() / 1000) + 900_000;
  const tokens = [
    { token_type: 'DPoP', access_token: `${encoded({ alg: 'none' })}.${encoded({ exp })}.x` },
    ...['a', 'ab', 'abc'].map((sub) => `${encoded({ alg: 'none' })}.${encoded({ sub, cnf: { jkt: 'x' }, exp })}.x`),
  ];
  shop.member['*'] = page(SIGN_OUT);
  for (const token of tokens) {
    const localStorage = [{ name: 'zugang', value: JSON.stringify(token) }];
    const saved = await psp.save(name, { ...shop.state, origins: [{ origin: shop.url(''), localStorage }] });
    assert.match(saved.warnings.join(), /not portable/);
    assert.equal(await health(), 'unknown');
  }
  await psp.report(name, { site: SITE, status: 'unknown' });
  warnings.length = 0;
  await visit('/konto');
  assert.deepEqual([await health(), /not portable/.test(warnings.join())], ['unknown', true]);
});

test("Puppeteer's save names a frame of another site whose storage it leaves out", RARE, async (t) => {
  const { name, psp, shop } = await loggedIn(t);
  const frameAt = (host, path) => `<iframe src="${shop.url(path, host)}"></iframe>`;
  shop.guest = {
    '/': page(frameAt('zugang.localhost', '/rahmen') + frameAt('werbung.localhost', '/leer')),
    '/rahmen': page('<script>localStorage.wer = "hush"</script>'),
    '*': page(WELCOME),
  };
  const tool = await puppeteer.launch({ executablePath: process.env.CHROMIUM, args: ['--no-sandbox'] });
  t.after(() => tool.close());
  await (await tool.newPage()).goto(shop.url('/'));
  const { warnings } = await psp.save(name, tool);
  assert.ok(!JSON.stringify(await psp.load(name)).includes('hush'));
  assert.match(warnings.join(), /storage of a frame of http:..zugang.localhost:\d+ was not saved/);
  assert.doesNotMatch(warnings.join(), /werbung|hush/);
});
