// `psp-edge login --in chrome` and `--from-cdp`, in a browser with Chrome's own debugging switch.
// `.ci/apps chrome` runs both on real applications.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { PSP, SessionNotFoundError } from '../js/dist/index.js';
import { startBoundSite } from './program/bound-site.mjs';
import { ALWAYS, RARE, start, until } from './program/commands.mjs';
import { freePort, startOwnChrome } from './program/own-chrome.mjs';
import { startCluster } from './support/cluster.mjs';
import { startPages } from './support/pages.mjs';

let cluster, psp;

before(async () => {
  cluster = await startCluster(1);
  Object.assign(process.env, cluster.env);
  psp = new PSP({ onWarning: () => undefined });
});

after(() => cluster?.stop());

const sitesOf = async (name) => Object.keys((await psp.status(name)).sites).sort();
const valuesOf = async (name) => (await psp.load(name)).cookies.map(({ value }) => value);

/** `shop` signs in at `id`. Each sign-in gets a new number. With `isStateless`, the shop sets no cookie. */
async function startShop(t, { isStateless = false } = {}) {
  const counts = { passwords: 0, sessions: 0 };
  const redirect = (response, Location, cookie = []) =>
    void response.writeHead(302, { Location, 'Set-Cookie': cookie });
  const { at } = await startPages(t, {
    '/': (at, { headers }, response) => (headers.cookie ? 'Welcome' : redirect(response, `${at('id')}/authorize`)),
    '/popup': (at) => `<button onclick="window.open('${at('id')}/authorize')">Sign in</button>`,
    '/away': (at, { url }, response) => redirect(response, url.split('?')[1]),
    '/callback'(at, request, response) {
      if (isStateless) return 'Welcome';
      redirect(response, '/', `sid=shop-${++counts.sessions}; HttpOnly`);
    },
    '/authorize'(at, { method, headers }, response) {
      const back = `${at('shop')}/callback`;
      if (method === 'POST') return redirect(response, back, `sso=id-${++counts.passwords}; HttpOnly`);
      return headers.cookie ? redirect(response, back) : '<form method=post><input type=password name=word></form>';
    },
  });
  return { at, counts, url: at('shop') };
}

async function givePassword(tab) {
  await tab.fill('[type=password]', 'sesame');
  // The window may close before the key is released.
  await tab.press('[type=password]', 'Enter').catch(() => {});
}

/** A person who is logged in at the shop, and a new name. `logIn` starts the command, and gives consent. */
async function begin(t, { flags, ...settings } = {}) {
  const [shop, chrome, name] = [await startShop(t, settings), await startOwnChrome(t, flags), randomUUID()];
  const [tab] = chrome.context.pages();
  await tab.goto(shop.url);
  await givePassword(tab);
  await tab.getByText('Welcome').waitFor();
  async function logIn(words, options) {
    const run = start(t, ['login', name, ...words, '--in', 'chrome'], { env: chrome.env, ...options });
    await chrome.allows(run);
    return run;
  }
  return { shop, chrome, name, tab, logIn };
}

const UNTIL = ['--until', 'text=Welcome'];
const LEND = ['--lend', 'id.localhost'];

test('--in explains a switch that is off, and refuses wrong options', ALWAYS, async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'program-'));
  t.after(() => rm(folder, { recursive: true }));
  const run = (...words) =>
    start(t, ['login', 'never', 'shop.localhost', ...words], { env: { CHROME_CONFIG_HOME: folder } });
  await run('--in', 'chrome').ends(3, /turn on.*chrome:\/\/inspect\/#remote-debugging/);
  await writeFile(join(folder, 'DevToolsActivePort'), `${await freePort()}\n/devtools/browser/old`);
  await run('--in', folder).ends(3, /turn on.*chrome:\/\/inspect\/#remote-debugging/);
  await run('--in', 'firefox').ends(2, /"firefox".*chrome, edge/);
  await run('--in', folder, '--from-file', 'login.json').ends(2, /cannot be used with/);
  await run(...LEND).ends(2, /--lend needs --in/);
  await run('--in', folder, ...LEND, '--sites', 'shop.localhost,id.localhost').ends(2, /id\.localhost cannot be lent/);
  // A renewal saves a stored provider again.
  await psp.save('never', [{ name: 'sso', value: 'stored', domain: 'id.localhost', path: '/' }]);
  await run('--in', folder, ...LEND).ends(2, /id\.localhost cannot be lent/);
});

test('--in signs in again with lent cookies, and saves none of them', RARE, async (t) => {
  const { shop, chrome, name, tab, logIn } = await begin(t);
  const busy = await chrome.context.newPage();
  await busy.goto(`${shop.at('mail')}/inbox`);
  const [dialog] = await Promise.all([busy.waitForEvent('dialog'), busy.evaluate('void setTimeout(alert)')]);
  const cookies = await chrome.context.cookies();

  const run = await logIn([shop.url, ...UNTIL], { terminal: true });
  await run.says(/Lend.*id\.localhost/);
  run.child.stdin.write('yes\n');
  await run.ends(0, /turn off.*chrome:\/\/inspect.*Saved shop\.localhost as/s);
  assert.deepEqual(await valuesOf(name), ['shop-2']);

  // A renewal shows the stored selector before the person has done anything.
  await (await logIn(LEND)).ends(0, /Saved shop\.localhost as/);
  assert.deepEqual(await valuesOf(name), ['shop-3']);
  assert.equal(shop.counts.passwords, 1);
  assert.deepEqual(await chrome.context.cookies(), cookies);
  await until('the private window has closed', () => chrome.context.pages().length === 2);
  assert.equal(tab.url(), `${shop.url}/`);
  // This fails if the command has dismissed the dialog.
  await dialog.accept();
});

test('--in lends to a popup', RARE, async (t) => {
  const { shop, chrome, name, tab, logIn } = await begin(t);
  const run = await logIn([`${shop.url}/popup`, ...UNTIL, ...LEND]);
  await (await chrome.newTab([tab], /popup/)).click('button');
  await run.ends(0);
  assert.deepEqual(await valuesOf(name), ['shop-2']);
});

test('--in lends nothing without a yes', RARE, async (t) => {
  const { shop, chrome, name, tab, logIn } = await begin(t);
  for (const terminal of [true, false]) {
    const run = await logIn([shop.url, ...UNTIL], { terminal });
    await run.says(terminal ? /Lend.*id\.localhost/ : /--lend id\.localhost/);
    run.child.stdin.write('\n');
    await givePassword(await chrome.newTab([tab], /authorize/));
    await run.ends(0);
  }
  assert.equal(shop.counts.passwords, 3);
  assert.deepEqual(await sitesOf(name), ['shop.localhost']);
});

test('--in asks for a real sign-in if the login would need the lent cookies', RARE, async (t) => {
  const { shop, chrome, name, tab, logIn } = await begin(t, { isStateless: true });
  const run = await logIn([shop.url, ...UNTIL, ...LEND]);
  await run.says(/needs a session of its own at id\.localhost/);
  await givePassword(await chrome.newTab([tab], /authorize/));
  await run.ends(0);
  assert.deepEqual(await valuesOf(name), ['id-2']);
});

test('--in does not lend a session that is bound to the device, and Ctrl-C closes its window', RARE, async (t) => {
  const bank = await startBoundSite(t);
  const { shop, chrome, name, tab, logIn } = await begin(t, { flags: bank.flags });
  await tab.goto(bank.url);
  await tab.getByText('Bound').waitFor();
  const run = await logIn([`${shop.url}/away?${bank.url}/sign-in`, ...UNTIL, '--lend', 'bank.localhost']);
  await run.says(/bank\.localhost is bound to this device/);
  await chrome.newTab([tab], /sign-in/);
  run.child.kill('SIGINT');
  assert.doesNotMatch(await run.ends(130), /Lent/);
  await until('the private window has closed', () => chrome.context.pages().length === 1);
  await assert.rejects(psp.get(name), SessionNotFoundError);
});

test('--in keeps no lent cookie if the browser ends early', RARE, async (t) => {
  const { shop, chrome, name, tab, logIn } = await begin(t);
  const run = await logIn([shop.url, '--until', 'text=Never', ...LEND]);
  await run.says(/Log in in the window/);
  await (await chrome.newTab([tab], /shop\.localhost/)).getByText('Welcome').waitFor();
  await chrome.quit();
  assert.doesNotMatch(await run.ends(1, /Nothing was saved/), /--sites \S*id\.localhost|Left out/);
  await assert.rejects(psp.get(name), SessionNotFoundError);
});

test('--from-cdp works with the switch, and only with consent', RARE, async (t) => {
  const { shop, chrome, name, tab } = await begin(t);
  await tab.evaluate('localStorage.note = "wanted"');
  const busy = await chrome.context.newPage();
  await busy.goto(`${shop.at('mail')}/inbox`);
  // A tab that never responds must not hold up the command.
  await busy.evaluate('setTimeout(() => { for (;;); })');
  const copy = (address) => start(t, ['login', name, shop.url, ...UNTIL, '--from-cdp', address]);

  const refused = copy(chrome.port);
  await refused.says(/Click Allow/);
  await chrome.clicks('Cancel', refused.ends(1, /did not allow/));
  for (const address of [`127.0.0.1:${chrome.port}`, `ws://127.0.0.1:${chrome.port}/devtools/browser`]) {
    const run = copy(address);
    await chrome.allows(run);
    await run.ends(0, /--in chrome.*Saved shop\.localhost as/s);
  }
  assert.deepEqual(await valuesOf(name), ['shop-1']);
  assert.deepEqual((await psp.load(name)).origins[0].localStorage, [{ name: 'note', value: 'wanted' }]);
  await until('only the tabs of the person are open', () => chrome.context.pages().length === 2);
});
