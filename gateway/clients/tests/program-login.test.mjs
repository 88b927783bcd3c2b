// `psp-edge login` and `open`, with a person at a real window. install.test.mjs runs `login` for six agents.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { existsSync } from 'node:fs';
import { cp, mkdtemp, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import { launchOptions, startPrivate } from '../js/dist/cli/chromium.js';
import { parseSites, parseUrl } from '../js/dist/cli/sites.js';
import { PSP, SessionNotFoundError } from '../js/dist/index.js';
import { startBoundSite } from './program/bound-site.mjs';
import { ALWAYS, CHROMIUM, RARE, start, until } from './program/commands.mjs';
import { startDesktop, startDisplay, startPerson } from './program/person.mjs';
import { startCluster } from './support/cluster.mjs';
import { startPages } from './support/pages.mjs';
import { CLIENTS } from './support/programs.mjs';

let cluster, display, psp;

before(async () => {
  [cluster, display] = await Promise.all([startCluster(1), startDisplay()]);
  Object.assign(process.env, cluster.env, { DISPLAY: display.name });
  psp = new PSP({ onWarning: () => undefined });
});

after(async () => {
  display?.stop();
  await cluster?.stop();
});

const cookie = (site) => ({ name: 'sid', value: 'earlier', domain: `${site}.localhost`, path: '/', httpOnly: true });
const sitesOf = async (name) => Object.keys((await psp.status(name)).sites).map((site) => site.split('.')[0]).sort();

async function folderOf(t) {
  const folder = await mkdtemp(join(tmpdir(), 'program-'));
  t.after(() => rm(folder, { recursive: true, force: true, maxRetries: 5 }));
  return folder;
}

/** A name with an earlier login at two sites, and a window that asks for the password. */
async function begin(t, words = [], settings = {}) {
  const [name, person] = [randomUUID(), await startPerson(t, display)];
  await psp.save(name, [{ ...cookie('shop'), name: 'refresh' }, cookie('other')]);
  const { etag } = await psp.get(name);
  const login = start(t, ['login', name, person.url, ...words], settings);
  await login.says(/Log in in the window/);
  const isUnchanged = async () => (await psp.get(name)).etag === etag;
  return { name, person, login, isUnchanged };
}

const reportLost = (name) => psp.report(name, { site: 'shop.localhost', status: 'needs_login' });
const marksOf = async (name) =>
  [(await psp.status(name)).sites['shop.localhost'].health, (await psp.history(name))[0].goodFor];

async function logIn(person) {
  await person.givesPassword();
  await person.givesCode();
  await person.sees('/done');
}

/** Runs the command that an error names. */
function saveRescued(t, output) {
  const [, words, file] = /psp-edge (login .*) "(.*)"/.exec(output) ?? assert.fail(output);
  return start(t, [...words.split(' '), file]).ends(0);
}

test('addresses and sites are read as people type them', () => {
  assert.equal(parseUrl('shop.example/in?to=http://x'), 'https://shop.example/in?to=http://x');
  assert.equal(parseUrl('localhost:3000'), 'http://localhost:3000/');
  for (const url of ['file:///page.html', 'javascript:1+1', '']) assert.throws(() => parseUrl(url), /is invalid/);
  assert.deepEqual(parseSites(['https://WWW.shop.co.uk/a', 'ada.github.io']), ['shop.co.uk', 'ada.github.io']);
  for (const sites of [[], ['*']]) assert.throws(() => parseSites(sites), /is invalid/);
});

test('the browser keeps its sandbox, except for root', (t) => {
  const { mock } = t.mock.method(process, 'getuid', () => 1000);
  assert.equal(launchOptions({ headless: false }).chromiumSandbox, true);
  mock.mockImplementation(() => 0);
  assert.equal(launchOptions({ headless: false }).chromiumSandbox, false);
});

test('what is missing is named before the person logs in', RARE, async (t) => {
  const words = ['login', 'early', 'shop.localhost'];
  await start(t, words, { env: { PSP_API_KEY: 'wrong' } }).ends(7, /^error: .*PSP_API_KEY/);
  await start(t, words, { env: { DISPLAY: '', WAYLAND_DISPLAY: '' } }).ends(3, /no display/);
  await start(t, [...words, '--browser', '/nowhere']).ends(3, /is no program/);
  await start(t, [...words, '--browser', 'false']).ends(3, /did not start/);
  await start(t, [...words, '--until', 'a[']).ends(2, /selector "a\[" is invalid/);
  await start(t, ['login', 'shop.localhost']).ends(2, /a name and a URL/);
  await start(t, ['open', 'early']).ends(6);
  const cwd = await folderOf(t);
  const filter = (path) => !/node_modules\/(@?playwright|typescript|\.bin)/.test(path);
  await cp(join(CLIENTS, 'js'), cwd, { recursive: true, filter });
  const bare = { cwd, program: [process.execPath, 'dist/cli/main.js'], env: { NODE_PATH: '' } };
  await start(t, words, bare).ends(3, /npm install playwright-core/);
});

test('at a terminal, the person chooses the sites, and ends an interrupted refresh', ALWAYS, async (t) => {
  const { name, person, login } = await begin(t, [], { terminal: true });
  const health = async () => (await psp.status(name)).sites['shop.localhost'].health;
  await assert.rejects(psp.refresh(name, () => assert.fail('cut off'), { site: 'shop.localhost' }), /cut off/);
  assert.equal(await health(), 'needs_login');
  await logIn(person);
  await person.visits(`${person.at('mail')}/note?private`);
  login.child.stdin.write('\n');
  await login.says(/1 {2}shop.*2 {2}id.*3 {2}mail.*\[shop\.localhost\]/s);
  login.child.stdin.write('9\n');
  await login.says(/"9" is not in the list/);
  login.child.stdin.write('1, id.localhost\n');
  await login.ends(0, /unconfirmed/);
  assert.deepEqual(await sitesOf(name), ['id', 'other', 'shop']);
  assert.deepEqual(await marksOf(name), ['unknown', []]);
});

test('a guess replaces no login that may work, except by the named command', RARE, async (t) => {
  const { name, person, login, isUnchanged } = await begin(t);
  await psp.report(name, { site: 'shop.localhost', status: 'ok' });
  await person.givesPassword('wrong');
  await person.sees('/denied');
  await person.closesWindow();
  const output = await login.ends(1, /Nothing was saved.*may still work.*--until/);
  assert.ok(await isUnchanged());
  await saveRescued(t, output);
  assert.deepEqual([await isUnchanged(), await marksOf(name)], [false, ['unknown', []]]);
});

test('a guess at a terminal needs a yes', RARE, async (t) => {
  const { person, login, isUnchanged } = await begin(t, ['--sites', 'shop.localhost'], { terminal: true });
  await person.givesPassword('wrong');
  await person.sees('/denied');
  await person.closesWindow();
  await login.says(/may still work.*yes or no/s);
  login.child.stdin.write('\n');
  await login.says(/yes or no.*yes or no/s);
  login.child.stdin.write('no\n');
  await login.ends(130);
  assert.ok(await isUnchanged());
});

test('a guess replaces no login that was saved while it waited for the lock', RARE, async (t) => {
  const { name, person, login } = await begin(t);
  await reportLost(name);
  await psp.lock(name, async () => {
    await logIn(person);
    await person.closesWindow();
    await login.says(/Not saved yet/);
    await psp.save(name, [{ ...cookie('shop'), name: 'refresh', value: 'meanwhile' }]);
  });
  await login.ends(1, /may still work.*--from-file/s);
  assert.match(JSON.stringify(await psp.load(name)), /meanwhile/);
});

for (const when of ['waits', 'reads']) {
  test(`a login outlives a browser that is killed while the program ${when}`, RARE, async (t) => {
    const { name, person, login } = await begin(t, when === 'reads' ? ['--until', 'text=Welcome'] : []);
    const indexedDB = [{ name: 'unread', version: 1, stores: [] }];
    await psp.save(name, { cookies: [], origins: [{ origin: person.url, localStorage: [], indexedDB }] });
    const pid = Number.parseInt(execFileSync('pgrep', ['-P', String(login.child.pid)]));
    const kill = () => process.kill(-pid, 'SIGKILL');
    if (when === 'reads') login.child.stderr.on('data', (chunk) => chunk.includes('Reading the login') && kill());
    await person.givesPassword();
    await person.givesCode();
    if (when === 'waits') {
      await person.sees('/done');
      await person.visits(`${person.url}/note?wanted`);
      await person.visits(`${person.url}/watched`, '/read');
      kill();
    }
    await saveRescued(t, await login.ends(1, /browser has ended/));
    const state = await psp.load(name);
    for (const part of [/"refresh"/, /in-the-tab/, /unread/]) assert.match(JSON.stringify(state), part);
    if (when === 'waits') assert.deepEqual(state.origins[0].localStorage, [{ name: 'note', value: 'wanted' }]);
  });
}

test('a login outlives a person who closes every window in which it is read', RARE, async (t) => {
  const settings = { terminal: true, env: { CHROMIUM_EXTRA: '--remote-debugging-port=0' } };
  const { name, person, login } = await begin(t, ['--until', 'text=Welcome'], settings);
  await reportLost(name);
  const [port] = (await readFile(join(login.folder, login.profiles()[0], 'DevToolsActivePort'), 'utf8')).split('\n');
  const session = await (await chromium.connectOverCDP(`http://127.0.0.1:${port}`)).newBrowserCDPSession();
  await session.send('Target.setDiscoverTargets', { discover: true, filter: [{ type: 'page' }] });
  session.on('Target.targetCreated', (it) => session.send('Target.closeTarget', it.targetInfo).catch(() => undefined));
  await person.givesPassword();
  await person.givesCode();
  await login.says(/could not be read.*Save which/s);
  login.child.stdin.write('1\n');
  await login.ends(0, /unconfirmed/);
  assert.match(JSON.stringify(await psp.load(name)), /"refresh".*in-the-tab/);
  assert.deepEqual(await marksOf(name), ['unknown', []]);
});

test('a person who gives up leaves the stored login as it was', RARE, async (t) => {
  for (const [words, reason] of [[[], /still asked for a password or a code/], [['--until', 'h1'], /closed before/]]) {
    const { person, login, isUnchanged } = await begin(t, words);
    await person.givesPassword();
    await person.sees('/code');
    await person.closesWindow();
    await login.ends(1, reason);
    assert.ok(await isUnchanged());
  }
  const { login, isUnchanged } = await begin(t, [], { terminal: true });
  login.child.stdin.write('\x03');
  await login.ends(130, /Nothing was saved/);
  assert.deepEqual([await isUnchanged(), login.profiles()], [true, []]);
});

test("a visitor's cookie replaces no login", RARE, async (t) => {
  const { person, login, isUnchanged } = await begin(t);
  await person.visits(`${person.url}/note?visitor`);
  await person.closesWindow();
  await login.ends(1, /Nothing was saved: no password/);
  assert.ok(await isUnchanged());
});

test('a wrong selector or site loses no login', RARE, async (t) => {
  for (const terminal of [true, false]) {
    const words = ['--until', 'Welcome', '--sites', 'shop.localhost,shpo.localhost'];
    const { name, person, login } = await begin(t, words, { terminal });
    await logIn(person);
    await person.closesWindow();
    if (terminal) {
      await login.says(/nothing of shpo\.localhost.*text=Welcome.*Save which/s);
      login.child.stdin.write('1\n');
      await login.says(/yes or no/);
      login.child.stdin.write('yes\n');
      await login.ends(0);
    } else await saveRescued(t, await login.ends(1));
    assert.match(JSON.stringify(await psp.load(name)), /in-the-tab/);
  }
});

test('the warnings name no unchosen site', RARE, async (t) => {
  const { name, person, login } = await begin(t);
  await reportLost(name);
  await logIn(person);
  for (const host of ['www.shop', 'myshop']) await person.visits(`${person.at(host)}/large/${host}`);
  await person.closesWindow();
  assert.doesNotMatch(await login.ends(0, /warning: .*www\.shop.* too large/), /warning: .*myshop/);
});

test('a person who quits the browser keeps the login', RARE, async (t) => {
  const { name, person, login } = await begin(t);
  await reportLost(name);
  await logIn(person);
  let isReading = false;
  login.child.stderr.on('data', (chunk) => (isReading ||= chunk.includes('Reading the login')));
  await until('the browser has quit', () => isReading || person.quitsBrowser().then(() => false));
  await login.ends(0);
  assert.match(JSON.stringify(await psp.load(name)), /"refresh".*in-the-tab/);
});

test('a person who also closes the window in which the login is read keeps it', RARE, async (t) => {
  const { at } = await startPerson(t, display);
  const { browser, context, close } = await startPrivate(launchOptions({ browser: CHROMIUM, headless: false }));
  t.after(close);
  const [page, session] = [await context.newPage(), await browser.newBrowserCDPSession()];
  await page.goto(`${at('shop')}/note?wanted`);
  await page.close();
  await session.send('Target.setDiscoverTargets', { discover: true, filter: [{ type: 'page' }] });
  session.once('Target.targetCreated', (it) => session.send('Target.closeTarget', it.targetInfo));
  assert.match(JSON.stringify((await context.storageState()).origins), /wanted/);
});

test('a login waits for a lock and a cluster that restarts, and ends needs_login', RARE, async (t) => {
  const { name, person, login } = await begin(t, ['--until', 'text=Welcome', '--sites', 'shop.localhost,id.localhost']);
  await psp.report(name, { site: 'shop.localhost', status: 'needs_login' });
  await psp.lock(name, { holder: 'agent-3', ttlSeconds: 300 }, async () => {
    await person.givesPassword();
    await person.givesCode();
    await login.says(/Not saved yet.*agent-3/);
    await cluster.restart();
  });
  await login.ends(0);
  assert.deepEqual(await sitesOf(name), ['id', 'other', 'shop']);
  assert.deepEqual(await marksOf(name), ['ok', ['shop.localhost']]);
});

test('a login that the cluster refuses is kept in a file, and saved from there', RARE, async (t) => {
  const { name, person, login } = await begin(t, ['--until', 'text=Welcome']);
  await fetch(`${cluster.nodes[0].http}/api/v2/sessions/@${name}/sites`, {
    method: 'PATCH',
    headers: { Authorization: `Bearer ${cluster.env.PSP_API_KEY}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ site: 'shop.localhost', group: ['shop.localhost', 'other.localhost'] }),
  });
  await person.givesPassword();
  await person.givesCode();
  const [, words, file] = /psp-edge (login .*) "(.*)"/.exec(await login.ends(7));
  assert.equal((await stat(file)).mode & 0o777, 0o600);
  assert.doesNotMatch(await readFile(file, 'utf8'), /id\.localhost/);
  await start(t, [...words.split(' '), file]).ends(2, /sign-on includes other\.localhost/);
  await psp.delete(name);
  await start(t, [...words.split(' '), file]).ends(0);
  assert.ok((await psp.load(name)).cookies.some((it) => it.name === 'refresh'));
});

test('a session that is bound to the device is named, and not saved', RARE, async (t) => {
  const { url, flags } = await startBoundSite(t);
  const login = start(t, ['login', 'bank', url, '--until', 'text=Bound'], { env: { CHROMIUM_EXTRA: flags } });
  await login.says(/Not portable: bank\.localhost/);
  await login.ends(1);
  await assert.rejects(psp.load('bank'), SessionNotFoundError);
});

test('a login keeps the hosts of its site that it never visited', RARE, async (t) => {
  const { name, person, login } = await begin(t, ['--until', 'text=Welcome']);
  await psp.save(name, [cookie('app.shop')], { sites: ['shop.localhost'] });
  await person.givesPassword();
  await person.givesCode();
  await login.ends(0, /Saved shop\.localhost/);
  const domains = (await psp.load(name)).cookies.map(({ domain }) => domain);
  assert.deepEqual([...new Set(domains)].sort(), ['app.shop.localhost', 'other.localhost', 'shop.localhost']);
});

test("a token in another site's frame is saved or named, and one for a bound key is named", RARE, async (t) => {
  const site = await startPages(t, {
    '/framed': (at) => `<iframe src="${at('vault')}/vault"></iframe>`,
    '/vault': () => '<body><script>localStorage.token = "0123456789abcdef"; document.body.append("Welcome")</script>',
    '/bound': () => `<body><script>localStorage.token = "0123456789abcdef";
      fetch('/api', { headers: { DPoP: 'proof' } }).then(() => document.body.append('Welcome'))</script>`,
  });
  const logIn = (name, path, env) =>
    start(t, ['login', name, site.at('shop') + path, '--until', 'text=Welcome'], { env });
  // A private window of the whole browser blocks the storage of other sites' frames. The headless shell does not.
  const denied = logIn('framed', '/framed');
  await denied.says(/denies storage.*not portable/);
  denied.child.kill('SIGINT');
  const REAL_CHROMIUM = process.env.HEADLESS_SHELL;
  await t.test('if it can be', { skip: !existsSync(REAL_CHROMIUM) && 'needs the headless shell' }, async () => {
    await logIn('framed', '/framed', { REAL_CHROMIUM }).ends(0, /Saved vault\.localhost/);
    assert.match(JSON.stringify(await psp.load('framed')), /vault.*0123456789abcdef/);
  });

  // Without Playwright's list of features, the browser partitions storage as a person's does.
  const [profile, args] = [await folderOf(t), ['--remote-debugging-port=0', '--disable-features=None']];
  const context = await chromium.launchPersistentContext(profile, { executablePath: process.env.CHROMIUM, args });
  try {
    await context.addCookies([cookie('shop')]);
    await (await context.newPage()).goto(`${site.at('shop')}/framed`);
    const [port] = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
    await start(t, ['login', 'parted', site.at('shop'), '--from-cdp', port]).ends(0, /frame of .*vault.*not portable/);
  } finally {
    await context.close();
  }
  await logIn('bound', '/bound').ends(1, /Not portable: shop\.localhost.*Nothing was saved/s);
});

test("an advertisement's token alone is no login", RARE, async (t) => {
  // Only the headless shell gives storage to another site's frame.
  const REAL_CHROMIUM = process.env.HEADLESS_SHELL;
  if (!existsSync(REAL_CHROMIUM)) return t.skip('needs the headless shell');
  let hasToken = false;
  const { at } = await startPages(t, {
    '/': (at) => `<iframe src="${at('ads')}/ad"></iframe>`,
    '/ad': () => `<script>fetch('/later').then(() => {
      localStorage.token = '0123456789abcdef'; fetch('/stored'); })</script>`,
    '/later': async () => void (await login.says(/Log in in the window/)),
    '/stored': () => void (hasToken = true),
  });
  const login = start(t, ['login', 'advertised', at('shop')], { terminal: true, env: { REAL_CHROMIUM } });
  await until('the frame has its token', () => hasToken);
  login.child.stdin.write('\n');
  const [question] = await login.says(/Save which.*: /);
  assert.doesNotMatch(question, /ads/);
  login.child.stdin.write('\n');
  await login.says(/Save which.*Save which/s);
  login.child.stdin.write('none\n');
  await login.ends(130);
  await assert.rejects(psp.load('advertised'), SessionNotFoundError);
});

for (const words of [['login'], ['login', '--until', 'h1'], ['open']]) {
  // The browser resolves no outside host, and the person presses no Enter, so a failure reaches no search engine.
  test(`the page has the keyboard in the window of ${words.join(' ')}`, RARE, async (t) => {
    const desktop = await startDesktop(t);
    const [name, person, heard] = [randomUUID(), await startPerson(t, desktop), []];
    const { at } = await startPages(t, {
      '/': (at, _, response) => void response.writeHead(302, { Location: `${at('id')}/form` }),
      '/form': () => `<input type=password autofocus oninput="fetch('/heard?' + value)">
        <script>requestAnimationFrame(() => setTimeout(fetch, 1000, '/heard?shown'))</script>`,
      '/heard': (_, request) => void heard.push(request.url.split('?')[1]),
    });
    await psp.save(name, [cookie('shop')]);
    const command = start(t, [...words, name, at('shop')], { env: { DISPLAY: desktop.name } });
    await command.says(/the window/);
    await until('the form is shown', () => heard.includes('shown'));
    await person.typesWithoutClick('sesame');
    await until('the field has the password', () => heard.includes('sesame'));
    command.child.kill('SIGINT');
    await command.ends(words[0] === 'open' ? 0 : 130);
  });
}

test('the page keeps the keyboard while open reads the storage of a host that no tab shows', RARE, async (t) => {
  const desktop = await startDesktop(t);
  const person = await startPerson(t, desktop);
  const name = randomUUID();
  const isSaved = async (word) => JSON.stringify((await psp.load(name)).origins).includes(word);
  const heard = new Set();
  const { at } = await startPages(t, {
    '/': (at) => `<script>localStorage.step = 'came';
      onkeydown = () => { localStorage.step = 'left'; location = '${at('id')}/form'; onkeydown = null };</script>`,
    '/form': () => `<input type=password autofocus oninput="fetch('/heard?' + value.replaceAll('x', '').length)">`,
    '/heard': (_, request) => void heard.add(Number(request.url.split('?')[1])),
  });
  await psp.save(name, [cookie('shop')]);
  const command = start(t, ['open', name, at('shop')], { env: { DISPLAY: desktop.name } });
  // The next save is 15 seconds after this one.
  await until('the first save', () => isSaved('came'));
  await until('the field has the keyboard', () => person.typesWithoutClick('x').then(() => heard.has(0)));
  let typed = 0;
  await until('the next save', async () => {
    await person.typesWithoutClick('y');
    typed++;
    return isSaved('left');
  });
  await until('the field has each key', () => heard.has(typed));
  command.child.kill('SIGINT');
  await command.ends(0);
});

test('--from-cdp takes only the named sites, and leaves the browser as it is', RARE, async (t) => {
  const [{ at }, profile, bank] = [await startPerson(t, display), await folderOf(t), await startBoundSite(t)];
  const args = ['--remote-debugging-port=0', ...bank.flags.split(' ')];
  const context = await chromium.launchPersistentContext(profile, { executablePath: process.env.CHROMIUM, args });
  try {
    const page = await context.newPage();
    for (const url of [`${at('www.shop')}/note?wanted`, `${at('mail')}/note?private`, bank.url]) await page.goto(url);
    await page.getByText('Bound').waitFor();
    const [port] = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
    const words = ['login', 'copied', '--from-cdp', `127.0.0.1:${port}`];
    await start(t, words).ends(2, /--sites/);
    await start(t, [...words, '--sites', 'shpo.localhost']).ends(1, /nothing of shpo\.localhost/);
    await start(t, [...words, '--sites', 'shop.localhost,bank.localhost']).ends(1, /Not portable: bank.*Saved shop/s);
    assert.deepEqual(await sitesOf('copied'), ['shop']);
    assert.deepEqual((await psp.load('copied')).origins[0].localStorage, [{ name: 'note', value: 'wanted' }]);
    assert.deepEqual(context.pages().map((it) => it.url()), ['about:blank', `${bank.url}/`]);
    await page.goto(`${at('shop')}/note?again`);
    words.push('--sites', 'shop.localhost');
    await start(t, words).ends(1, /may still work.*--until/);
    await (await context.newPage()).setContent('Welcome');
    await start(t, [...words, '--until', 'text=Welcome']).ends(1, /no tab of shop\.localhost shows/);
    await page.setContent('Welcome');
    await start(t, [...words, '--until', 'text=Welcome']).ends(0);
  } finally {
    await context.close();
  }
});

test('--from-cdp takes no stored value for a new one', RARE, async (t) => {
  const [{ at }, profile] = [await startPerson(t, display), await folderOf(t)];
  const sessionStorage = [{ name: 'token', value: 'ended' }];
  await psp.save('stale', { cookies: [], origins: [{ origin: at('shop'), localStorage: [], sessionStorage }] });
  const args = ['--remote-debugging-port=0'];
  const context = await chromium.launchPersistentContext(profile, { executablePath: process.env.CHROMIUM, args });
  try {
    const [port] = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
    await start(t, ['login', 'stale', at('shop'), '--from-cdp', port]).ends(1, /nothing of shop\.localhost/);
  } finally {
    await context.close();
  }
});

test('open saves the sites of the login back, and no others', RARE, async (t) => {
  const person = await startPerson(t, display);
  await psp.save('opened', [cookie('shop')]);
  for (const way of ['window', 'SIGINT']) {
    const open = start(t, ['open', 'opened', `${person.at('mail')}/note?private`]);
    await person.sees('/note');
    await person.visits(`${person.url}/password`);
    await person.visits(`${person.url}/note?${way}`);
    await (way === 'window' ? person.closesWindow() : open.child.kill(way));
    await open.ends(0);
    const { cookies, origins } = await psp.load('opened');
    assert.deepEqual(cookies.map(({ value }) => value).sort(), ['earlier', way].sort());
    assert.deepEqual(origins.flatMap(({ localStorage }) => localStorage), [{ name: 'note', value: way }]);
    assert.deepEqual(open.profiles(), []);
  }
});
