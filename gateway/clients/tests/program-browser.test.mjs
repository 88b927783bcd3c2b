// `psp-edge browser`, with the tools that connect to its CDP address.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { get } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { StdioClientTransport } from '@modelcontextprotocol/sdk/client/stdio.js';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { PSP } from '../js/dist/index.js';
import { WebSocket } from '../js/node_modules/ws/wrapper.mjs';
import { ALWAYS, CHROMIUM, PROGRAM, RARE, start, until } from './program/commands.mjs';
import { call, open, withoutBrowser } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS } from './support/programs.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';

const REFRESH = ['--refresh', '**/api/refresh'];
let cluster, psp;

before(async () => {
  cluster = await startCluster(1);
  Object.assign(process.env, cluster.env);
  psp = new PSP({ onWarning: () => undefined });
});

after(() => cluster?.stop());

async function loggedIn(t, mode = 'cookies') {
  const [name, site] = [randomUUID(), await startRotatingSite(mode)];
  t.after(site.stop);
  const plain = withoutBrowser(site);
  await psp.save(name, await plain.login());
  const expect = (counts) => assert.deepEqual(site.counts, { ...site.counts, logins: 1, reuses: 0, ...counts });
  const has = async (text) => JSON.stringify(await psp.load(name)).includes(text);
  return { name, site, plain, expect, has };
}

async function serve(t, name, ...words) {
  const program = start(t, ['browser', name, ...REFRESH, ...words]);
  const [url] = await program.says(/^http:.*$/m);
  return { ...program, url, connect: async () => (await chromium.connectOverCDP(url)).contexts()[0] };
}

test('@playwright/mcp stays logged in across rotations and a restart', ALWAYS, async (t) => {
  const { name, site, plain, expect } = await loggedIn(t, 'localStorage');
  const server = [join(CLIENTS, 'tests/node_modules/.bin/playwright-mcp'), '--cdp-endpoint', '{cdp}'];
  const [command, ...args] = [...PROGRAM, 'browser', name, ...REFRESH, '--tabs', 'own', '--', ...server];
  for (const rotations of [1, 3]) {
    const client = new Client({ name: 'test', version: '1' });
    t.after(() => client.close());
    const env = { ...process.env, CHROMIUM, TMPDIR: cluster.folder };
    await client.connect(new StdioClientTransport({ command, args, env, cwd: cluster.folder }));
    const use = async (tool, given) => (await client.callTool({ name: tool, arguments: given })).content[0].text;
    const works = async () => assert.match(await use('browser_evaluate', { function: '() => api()' }), /Result\ntrue/);
    await use('browser_navigate', { url: site.url });
    await works();
    site.expire();
    await works();
    expect({ rotations });
    await client.close();
    await psp.refresh(name, plain.renew);
  }
  expect({ rotations: 4 });
});

const urls = async (context) => (await context.pages()).map((page) => page.url().split('#')[1]).sort();

test('Playwright and Puppeteer have their own tabs, popups and dialogs', ALWAYS, async (t) => {
  const { name, site } = await loggedIn(t);
  const program = await serve(t, name);
  const connecting = [program.connect(), program.connect(), puppeteer.connect({ browserURL: program.url })];
  const clients = await Promise.all(connecting);
  await Promise.all(clients.map(async (client, number) => {
    const [[first], second] = [await client.pages(), await client.newPage()];
    await first.goto(`${site.url}/#${number}a`);
    await second.goto(`${site.url}/#${number}b`);
    await second.evaluate(`void open('/#${number}c', '_blank', 'noopener')`);
    await until('the popup is there', async () => (await urls(client)).includes(`${number}c`));
  }));
  assert.deepEqual(await Promise.all(clients.map(urls)), [0, 1, 2].map((it) => [`${it}a`, `${it}b`, `${it}c`]));

  for (const [client, other] of [[clients[0], clients[2]], [clients[2], clients[0]]]) {
    const page = await client.newPage();
    await page.goto(site.url);
    const [opened, answer] = [new Promise((resolve) => page.once('dialog', resolve)), page.evaluate('prompt()')];
    const dialog = await opened;
    // A Playwright that saw the dialog would dismiss it meanwhile.
    await other.newPage();
    await dialog.accept('mine');
    assert.deepEqual([await answer, await page.evaluate('api()')], ['mine', true]);
    await page.click('body');
  }
  await clients[1].browser().close();
  assert.deepEqual(await urls(await program.connect()), ['1a', '1b', '1c']);
});

test("a stalled client holds up no other client's tab", RARE, async (t) => {
  const { name, site } = await loggedIn(t);
  const program = await serve(t, name);
  const stalled = new WebSocket(program.url.replace('http', 'ws'));
  await once(stalled, 'open');
  const params = { autoAttach: true, waitForDebuggerOnStart: true, flatten: true };
  stalled.send(JSON.stringify({ id: 1, method: 'Target.setAutoAttach', params }));
  await once(stalled, 'message');
  stalled.pause();
  t.after(() => stalled.terminate());
  assert.ok(await call(await open(await program.connect(), site)));
});

test('with --tabs shared, two connections work on one tab', RARE, async (t) => {
  const { name, site } = await loggedIn(t);
  const program = await serve(t, name, '--tabs', 'shared');
  await (await program.connect()).pages()[0].goto(`${site.url}/#both`);
  assert.deepEqual(await urls(await program.connect()), ['both']);
});

test('a client that closes all tabs and the browser loses nothing', RARE, async (t) => {
  const { name, site, plain, has } = await loggedIn(t);
  const program = await serve(t, name);
  const browser = await puppeteer.connect({ browserURL: program.url });
  const page = await browser.newPage();
  await page.goto(`${site.url.replace('127.0.0.1', 'mail.localhost')}/cookie?note=private`);
  await page.goto(`${site.url}/cookie?note=wanted`);
  await Promise.allSettled((await browser.pages()).map((it) => it.close()));
  await browser.close();
  assert.ok(await has('wanted'));
  await (await open(await program.connect(), site)).goto(`${site.url}/cookie?note=final`);
  program.child.kill('SIGTERM');
  await program.ends(0);
  assert.deepEqual([await has('final'), await has('private'), program.profiles()], [true, false, []]);
  assert.ok(await plain.works(await psp.load(name)));
});

test('a last tab that closes itself is not saved as a logout', RARE, async (t) => {
  const { name, plain } = await loggedIn(t);
  const program = await serve(t, name);
  await (await program.connect()).pages()[0].evaluate('void setTimeout(() => close(), 0)');
  await program.ends(1, /The browser has quit/);
  assert.ok(await plain.works(await psp.load(name)));
});

test('a killed process has saved on its way, and leaves no profile', RARE, async (t) => {
  const { name, site, has } = await loggedIn(t);
  const program = await serve(t, name, '--sites', '127.0.0.1,added.localhost');
  const page = await open(await program.connect(), site);
  for (const note of ['first', 'second']) {
    await page.goto(`${site.url.replace('127.0.0.1', 'added.localhost')}/cookie?note=${note}`);
    await until('the change is saved', () => has(note));
  }
  assert.equal(program.profiles().length, 1);
  program.child.kill('SIGKILL');
  assert.doesNotMatch(await program.ends(null), /has the new login/);
  await until('the profile is removed', () => program.profiles().length === 0);
});

test("it takes up a new login, but another agent's refresh reloads no tab", RARE, async (t) => {
  const { name, site, plain, expect, has } = await loggedIn(t);
  const [program, other] = [await serve(t, name), await serve(t, name)];
  const page = await open(await program.connect(), site);
  await page.evaluate('window.draft = 1');
  site.expire();
  await open(await other.connect(), site);
  other.child.kill();
  await other.ends(0);
  const added = { name: 'sid', value: '1', domain: 'added.localhost', path: '/' };
  await psp.lock(name, () => psp.save(name, [added], { sites: [added.domain] }));
  await program.says(/new login of added\.localhost\./);
  assert.deepEqual([await call(page), await page.evaluate('window.draft')], [true, 1]);

  const logIn = () => psp.lock(name, async () => psp.save(name, await plain.login(), { sites: [site.url] }));
  site.revoke();
  await logIn();
  await program.says(/new login of 127/);
  assert.ok(await call(page));
  site.revoke();
  const waiting = call(page);
  await program.says(/is not logged in.*psp-edge login/);
  await logIn();
  assert.ok(await waiting);
  await page.goto(`${site.url.replace('127.0.0.1', added.domain)}/cookie?note=final`);
  program.child.kill();
  await program.ends(0);
  assert.ok(await has('final'));
  expect({ logins: 3, rotations: 1 });
});

test('a fixed port refuses web pages, and tells clients why it is not logged in', RARE, async (t) => {
  const { name, site, plain } = await loggedIn(t);
  const first = await serve(t, name);
  const { port } = new URL(first.url);
  await start(t, ['browser', name, '--port', port]).ends(3, /another --port/);
  for (const headers of [{ host: 'shop.example' }, { origin: site.url }, { origin: 'chrome-extension://other' }]) {
    const [answer] = await once(get(`${first.url}/json/version`, { headers }), 'response');
    assert.equal(answer.resume().statusCode, 403);
  }
  await assert.rejects(chromium.connectOverCDP(`ws://127.0.0.1:${port}`, { headers: { origin: site.url } }), /403/);
  first.child.kill();
  await first.ends(0);

  await psp.report(name, { site: site.url, status: 'needs_login' });
  const second = start(t, ['browser', name, '--port', port]);
  await second.says(/Waiting/);
  await assert.rejects(first.connect(), /is not logged in/);
  const browserContext = { userAgent: 'Ada/1', locale: 'de-CH', timezoneId: 'Asia/Tokyo' };
  const origins = [{ origin: site.url, localStorage: [], sessionStorage: [{ name: 'tab', value: 'kept' }] }];
  await psp.save(name, { ...(await plain.login()), origins, browserContext });
  await second.says(/^http:/m);
  const page = await open(await first.connect(), site);
  const seen = '[navigator.userAgent, navigator.language, new Date().getTimezoneOffset(), sessionStorage.tab]';
  assert.deepEqual(await page.evaluate(seen), ['Ada/1', 'de-CH', -540, 'kept']);
  second.child.kill();
  await second.ends(0);
});

test('a command gets the address but not the key, and its exit code counts', RARE, async (t) => {
  const { name } = await loggedIn(t);
  const script = 'echo "{cdp} $PSP_CDP_URL [$PSP_API_KEY$PSP_OPERATOR_KEY] $PLAYWRIGHT_MCP_CDP_TIMEOUT"; exit 42';
  const program = start(t, ['browser', name, '--', 'sh', '-c', script], { env: { PSP_OPERATOR_KEY: 'planted' } });
  await program.ends(42, /^(http:\S+) \1 \[\] 120000$/m);
  assert.deepEqual(program.profiles(), []);
  await start(t, ['browser', name, '--', '/nowhere']).ends(2, /Cannot run/);
});

const TOOLS = {
  Stagehand: ['node', '--input-type=module', '-e', `
import { localBrowser, Stagehand } from '@browserbasehq/stagehand';
const browser = await localBrowser.connect({ cdpUrl: process.env.PSP_CDP_URL });
const stagehand = await Stagehand.create({ browser });
const [page] = await browser.context.pages();
await page.goto(process.argv[1]);
while ((await page.evaluate('document.body.innerText')) !== 'Sign out');
await stagehand.close();
await browser.close();`],
  'browser-use': ['python', '-c', `
import asyncio, os, sys
from browser_use import Browser
async def main():
    browser = Browser(cdp_url=os.environ["PSP_CDP_URL"])
    await browser.start()
    await browser.navigate_to(sys.argv[1])
    page = await browser.get_current_page()
    while await page.evaluate("() => document.body.innerText") != "Sign out":
        pass
    await browser.kill()
asyncio.run(main())`],
};

for (const [tool, command] of Object.entries(TOOLS)) {
  test(`${tool} is logged in, and its refresh is shared`, RARE, async (t) => {
    const { name, site, plain, expect } = await loggedIn(t, 'localStorage');
    site.expire();
    const settings = { cwd: join(CLIENTS, 'tests'), env: { BROWSER_USE_CONFIG_DIR: cluster.folder } };
    for (const tabs of ['own', 'shared']) {
      await start(t, ['browser', name, ...REFRESH, '--tabs', tabs, '--', ...command, site.url], settings).ends(0);
    }
    expect({ rotations: 1 });
    assert.ok(await plain.works(await psp.load(name)));
  });
}
