// Files enter and leave a hosted browser, whose sandbox shares no folder with its clients.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, readdirSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { get, request } from 'node:http';
import { dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { after, before, test } from 'node:test';
import { Client } from '@modelcontextprotocol/sdk/client/index.js';
import { StdioClientTransport } from '@modelcontextprotocol/sdk/client/stdio.js';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { PSP } from '../js/dist/index.js';
import { WebSocket } from '../js/node_modules/ws/wrapper.mjs';
import { ALWAYS, PROGRAM, RARE, start, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { checksum, startFileSite } from './worker/file-site.mjs';
import { PYTHON_PACKAGE, TOOLS } from './worker/file-tools.mjs';
import { startHosting } from './worker/hosting.mjs';
import { inSandboxes } from './worker/sandbox-files.mjs';

const MIB = 2 ** 20;
const LARGE = 20 * MIB;
const SMALL = 1_000;
const MCP_SERVER = join(CLIENTS, 'tests/node_modules/.bin/playwright-mcp');
const NAMES_THE_WAY = /upload.*psp-edge browser --hosted/;
let hosting;
let worker;

before(async () => {
  hosting = await startHosting();
  worker = await hosting.addWorker();
  Object.assign(process.env, hosting.cluster.env);
});

after(async () => {
  await worker?.stop();
  await hosting?.cluster.stop();
});

/** A login, a site, and a client's folder with invoice.bin. */
async function prepare(t, bytes) {
  const invoice = randomBytes(bytes);
  const folder = folderWith(t, { 'invoice.bin': invoice });
  return {
    name: await hosting.store(),
    site: await startFileSite(t, bytes),
    folder,
    invoice: join(folder, 'invoice.bin'),
    sent: { 'invoice.bin': checksum(invoice) },
    checksumOf: (file) => checksum(readFileSync(join(folder, file))),
  };
}

async function connect(t, name, options) {
  const hosted = await hosting.psp.connect(name, options);
  t.after(() => hosted.close());
  return hosted;
}

/** Starts `psp-edge browser --hosted` without a command. */
async function serve(t, name, ...words) {
  const program = start(t, ['browser', '--hosted', name, ...words]);
  const [url] = await program.says(/^http:.*$/m);
  const stop = () => {
    program.child.kill();
    return program.ends(0);
  };
  return { ...program, url, stop };
}

/** Closes the one running browser for all its agents. */
async function endBrowser() {
  const { browsers } = await hosting.call('GET', 'browsers');
  await hosting.call('DELETE', `browsers/${browsers[0].id.slice(0, 16).padEnd(32, '0')}`);
}

async function openWithPuppeteer(address, site, options) {
  const browser = await puppeteer.connect({ browserWSEndpoint: address.replace(/^http/, 'ws'), ...options });
  const [page] = await browser.pages();
  await page.goto(site.url);
  return { browser, page, input: await page.$('input'), cdp: await page.createCDPSession() };
}

async function drop(cdp, files) {
  const data = { items: [], files, dragOperationsMask: 1 };
  for (const type of ['dragEnter', 'dragOver', 'drop']) {
    await cdp.send('Input.dispatchDragEvent', { type, x: 50, y: 250, data });
  }
}

async function startMcp(t, [command, ...args], cwd) {
  const client = new Client({ name: 'test', version: '1' });
  t.after(() => client.close());
  await client.connect(new StdioClientTransport({ command, args, env: process.env, cwd }));
  return async (name, given) => (await client.callTool({ name, arguments: given })).content[0].text;
}

const consoleOf = (use, pattern) =>
  until(`the console has ${pattern}`, async () => pattern.exec(await use('browser_console_messages', {})));
const hasReceived = (site, count = 1) => until('the site has it', () => Object.keys(site.received).length === count);

for (const [tool, command] of Object.entries(TOOLS)) {
  test(`--hosted carries 20 MiB both ways for ${tool}`, tool === 'Puppeteer' ? ALWAYS : RARE, async (t) => {
    const { name, site, folder, sent, checksumOf } = await prepare(t, LARGE);
    const settings = { cwd: folder, env: { BROWSER_USE_CONFIG_DIR: hosting.cluster.folder } };
    await start(t, ['browser', '--hosted', name, '--', ...command, site.url], settings).ends(0);
    assert.deepEqual(site.received, sent);
    assert.deepEqual(readdirSync(join(folder, 'saved')), ['report.bin']);
    assert.equal(checksumOf('saved/report.bin'), site.offered);
    assert.equal(await worker.metric('browsers'), 0);
  });
}

test('--hosted carries 20 MiB both ways for @playwright/mcp', RARE, async (t) => {
  const { name, site, folder, invoice, sent, checksumOf } = await prepare(t, LARGE);
  const words = ['browser', '--hosted', name, '--downloads', 'saved', '--', MCP_SERVER, '--cdp-endpoint', '{cdp}'];
  const use = await startMcp(t, [...PROGRAM, ...words], folder);
  assert.equal(await worker.metric('browsers'), 0, 'nothing is billed before the first tool is used');
  await use('browser_navigate', { url: site.url });
  await use('browser_click', { target: 'input' });
  await use('browser_file_upload', { paths: [invoice] });
  await hasReceived(site);
  assert.deepEqual(site.received, sent);
  await use('browser_click', { target: 'a' });
  const [, path] = await consoleOf(use, /Downloaded "report.bin" to (\S+)/);
  assert.equal(path, join(folder, 'saved/report.bin'));
  assert.equal(checksumOf('saved/report.bin'), site.offered);
});

test("the JavaScript package carries 20 MiB both ways, also for Playwright's downloads", ALWAYS, async (t) => {
  const { name, site, folder, invoice, sent, checksumOf } = await prepare(t, LARGE);
  const hosted = await connect(t, name);
  const { browser, input } = await openWithPuppeteer(hosted.cdpUrl, site);
  await input.uploadFile(await hosted.upload(invoice));
  await hasReceived(site);
  assert.deepEqual(site.received, sent);
  await browser.disconnect();

  const context = await hosted.attach(chromium);
  const download = async (page) => {
    await page.goto(site.url);
    return (await Promise.all([page.waitForEvent('download'), page.click('a')]))[0];
  };
  const [page] = context.pages();
  assert.equal(checksum(await buffer(await (await download(page)).createReadStream())), site.offered);
  assert.equal(checksum(readFileSync(await (await download(page)).path())), site.offered);
  await (await download(await context.newPage())).saveAs(join(folder, 'copy'));
  const [{ id, ...listed }] = await hosted.downloads();
  assert.deepEqual(listed, { name: 'report.bin', bytes: LARGE });
  await hosted.download(id, join(folder, 'new/fetched'));
  assert.deepEqual(['copy', 'new/fetched'].map(checksumOf), [site.offered, site.offered]);
});

test("the Python package carries 20 MiB both ways, also for Playwright's downloads", RARE, async (t) => {
  const { name, site, folder, sent, checksumOf } = await prepare(t, LARGE);
  await run(['python', '-c', PYTHON_PACKAGE, site.url, name], { cwd: folder });
  assert.deepEqual(site.received, sent);
  const saved = readdirSync(join(folder, 'saved')).map((file) => checksumOf(`saved/${file}`));
  assert.deepEqual(saved, Array(4).fill(site.offered));
});

test("the package's errors name their cause", RARE, async (t) => {
  const { name, folder, invoice } = await prepare(t, LARGE);
  const hosted = await connect(t, name);
  const closed = await connect(t, name);
  await assert.rejects(hosted.upload(join(folder, 'missing')), /Cannot upload .*missing.*ENOENT/);
  await assert.rejects(hosted.upload(folder), /is not a file/);
  await assert.rejects(hosted.download('unknown', invoice), /no complete download unknown/);
  assert.equal(readFileSync(invoice).length, LARGE);
  assert.deepEqual(readdirSync(folder), ['invoice.bin']);
  await closed.close();
  await assert.rejects(closed.upload(invoice), { code: 'browser_not_found' });
  truncateSync(invoice, 257 * MIB);
  await assert.rejects(hosted.upload(invoice), /256 MiB/);
});

test('a path that was not uploaded is an error that names the way, and reads nothing', ALWAYS, async (t) => {
  const { name, site, invoice } = await prepare(t, SMALL);
  const hosted = await connect(t, name);
  const { page, input, cdp } = await openWithPuppeteer(hosted.cdpUrl, site);
  const uploaded = await hosted.upload(invoice);
  const inside = '/tmp/hosted-chromium';
  assert.ok(inSandboxes(worker, inside).length > 0);
  const long = [...Array(50).fill(uploaded), inside];
  for (const files of [[invoice], [inside], [`${dirname(uploaded)}/../../hosted-chromium`], long]) {
    await assert.rejects(input.uploadFile(...files), NAMES_THE_WAY);
    await assert.rejects(drop(cdp, files), NAMES_THE_WAY);
  }
  const { frameTree } = await cdp.send('Page.getFrameTree');
  const options = { disableCache: true, includeCredentials: false };
  const resource = { frameId: frameTree.frame.id, url: `file://${inside}`, options };
  await assert.rejects(cdp.send('Network.loadNetworkResource', resource), /scheme/);
  assert.deepEqual(site.received, {});

  await page.click('a');
  const [{ id }] = await until('it is listed', async () => (await hosted.downloads()).length && hosted.downloads());
  await input.uploadFile(`/tmp/downloads/${id}`);
  await hasReceived(site);
  assert.deepEqual(site.received, { [id]: site.offered });
  for (const url of [`file://${inside}`, `view-source:file://${inside}`, 'file:///tmp/', 'file:///proc/self/environ']) {
    await assert.rejects(page.goto(url), /ERR_BLOCKED_BY_ADMINISTRATOR/, url);
  }
});

test('uploads are bounded, and a cut or closed one leaves nothing', RARE, async (t) => {
  const { name, site, invoice } = await prepare(t, SMALL);
  const hosted = await connect(t, name);
  const other = await connect(t, name);
  const kept = () => readdirSync(inSandboxes(worker, '/tmp/uploads')[0]).length;
  const first = await other.upload(invoice);

  const { PSP_ENDPOINT, PSP_API_KEY } = hosting.cluster.env;
  const headers = { Authorization: `Bearer ${PSP_API_KEY}`, 'Content-Length': 2 * MIB };
  const cut = request(`${PSP_ENDPOINT}/api/v2/browsers/${hosted.id}/uploads?name=cut`, { method: 'POST', headers });
  cut.on('error', () => undefined).write(Buffer.alloc(MIB));
  await until('the upload has begun', () => kept() === 2);
  cut.destroy();
  await until('it is removed', () => kept() === 1);

  for (let count = 0; count < 256; count++) await hosted.upload(invoice);
  assert.equal(kept(), 256);
  const { input } = await openWithPuppeteer(other.cdpUrl, site);
  await assert.rejects(input.uploadFile(first), NAMES_THE_WAY);
  truncateSync(invoice, 256 * MIB);
  await hosted.upload(invoice);
  assert.equal(kept(), 1);
  await hosted.close();
  assert.equal(kept(), 0);
});

test("a download in a context of Puppeteer's own can be fetched", RARE, async (t) => {
  const { name, site, folder } = await prepare(t, SMALL);
  const hosted = await connect(t, name);
  const browser = await puppeteer.connect({ browserWSEndpoint: hosted.cdpUrl });
  const page = await (await browser.createBrowserContext()).newPage();
  await page.goto(site.url);
  await page.click('a');
  const { id } = await until('it is listed', async () => (await hosted.downloads())[0]);
  await hosted.download(id, join(folder, 'copy'));
  assert.equal(readFileSync(join(folder, 'copy')).length, SMALL);
});

test('closing warns each agent, also the last, of a download that it has not fetched', RARE, async (t) => {
  const { name, site, folder } = await prepare(t, SMALL);
  const warnings = [];
  const psp = new PSP({ onWarning: (warning) => warnings.push(warning) });
  const agents = await Promise.all([1, 2, 3].map(() => psp.connect(name)));
  for (const agent of agents) {
    const { page } = await openWithPuppeteer(agent.cdpUrl, site);
    await page.click('a');
    const { id } = await until('it is listed', async () => (await agent.downloads())[0]);
    const fetches = agent === agents[0];
    if (fetches) await agent.download(id, join(folder, 'copy'));
    await agent.close();
    assert.match(warnings.splice(0).join(), fetches ? /^$/ : /never fetched.*"report.bin".*hosted.attach/);
  }
});

test('at the stable address, a download fails for Playwright, and @playwright/mcp learns why', RARE, async (t) => {
  const { name, site, folder } = await prepare(t, SMALL);
  const browser = await chromium.connectOverCDP(hosting.stableAddress(name));
  const [page] = browser.contexts()[0].pages();
  await page.goto(site.url);
  const messages = [];
  page.on('console', (message) => messages.push(message.text()));
  const [download] = await Promise.all([page.waitForEvent('download'), page.click('a')]);
  await assert.rejects(download.createReadStream(), /canceled/);
  await until('the console names the way', () => /--hosted/.test(messages.join()));

  const use = await startMcp(t, [MCP_SERVER, '--cdp-endpoint', hosting.stableAddress(name)], folder);
  await use('browser_navigate', { url: site.url });
  await use('browser_click', { target: 'a' });
  await consoleOf(use, /"report.bin".*psp-edge browser --hosted/);
  await endBrowser();
});

test('--hosted writes over no file and through no link, and carries drags', RARE, async (t) => {
  const { name, site, folder, invoice, sent, checksumOf } = await prepare(t, SMALL);
  writeFileSync(join(folder, 'report.bin'), 'mine');
  symlinkSync(join(folder, 'elsewhere'), join(folder, 'report (1).bin'));
  const program = await serve(t, name);
  const { browser, page, input, cdp } = await openWithPuppeteer(program.url, site);
  const session = await browser.target().createCDPSession();
  await session.send('Browser.setDownloadBehavior', { behavior: 'allow', downloadPath: folder, eventsEnabled: true });
  const completed = new Promise((resolve) => {
    session.on('Browser.downloadProgress', ({ state, filePath }) => {
      if (state === 'completed') resolve([filePath, existsSync(filePath)]);
    });
  });
  await page.click('a');
  assert.deepEqual(await completed, [join(folder, 'report (2).bin'), true]);
  assert.deepEqual(['report.bin', 'report (2).bin'].map(checksumOf), [checksum('mine'), site.offered]);
  assert.deepEqual(readdirSync(folder).sort(), ['invoice.bin', 'report (1).bin', 'report (2).bin', 'report.bin']);

  await assert.rejects(input.uploadFile(join(folder, 'missing')), /Cannot upload .*missing.*ENOENT/);
  await drop(cdp, [invoice]);
  await hasReceived(site);
  assert.deepEqual(site.received, sent);
  await program.stop();
});

test('--hosted refuses web pages, and serves the routes of a debugging port', RARE, async (t) => {
  const { name, site } = await prepare(t, SMALL);
  await start(t, ['browser', '--hosted', 'unknown']).ends(6, /session_not_found/);
  await start(t, ['browser', '--hosted', name, '--headed']).ends(2, /cannot be used with/);
  await start(t, ['browser', name, '--create']).ends(2, /--create needs --hosted/);
  const program = await serve(t, name);
  assert.match(program.url, /^http:\/\/127\.0\.0\.1:/);
  for (const headers of [{ host: 'shop.example' }, { origin: site.url }, { origin: 'chrome-extension://any' }]) {
    const [response] = await once(get(`${program.url}/json/version`, { headers }), 'response');
    assert.equal(response.resume().statusCode, 403);
  }
  const address = program.url.replace('http', 'ws');
  await assert.rejects(chromium.connectOverCDP(address, { headers: { origin: site.url } }), /403/);
  // An image or a link sends no origin.
  assert.equal((await fetch(`${program.url}/json/new`)).status, 405);
  const [image] = await once(get(`${program.url}/json`, { headers: { 'Sec-Fetch-Site': 'cross-site' } }), 'response');
  assert.equal(image.resume().statusCode, 403);
  assert.equal(await worker.metric('browsers'), 0);

  const ask = async (route, method) => (await fetch(`${program.url}/json/${route}`, { method })).text();
  assert.ok(JSON.parse(await ask('protocol')).domains.some(({ domain }) => domain === 'Page'));
  const tab = JSON.parse(await ask(`new?${site.url}`, 'PUT'));
  await until('the tab is listed', async () => JSON.parse(await ask('list')).some(({ title }) => title === 'Files'));
  const socket = new WebSocket(tab.webSocketDebuggerUrl);
  await once(socket, 'open');
  socket.send(JSON.stringify({ id: 1, method: 'Runtime.evaluate', params: { expression: 'document.title' } }));
  const [response] = await once(socket, 'message');
  assert.deepEqual(JSON.parse(response), { id: 1, result: { result: { type: 'string', value: 'Files' } } });
  assert.equal(await ask(`activate/${tab.id}`), 'Target activated');
  await Promise.all([once(socket, 'close'), ask(`close/${tab.id}`)]);
  await program.stop();
});

test('--hosted gives clients their own tabs, outlives its browser, and closes an unused one', RARE, async (t) => {
  const site = await startFileSite(t, SMALL);
  const program = await serve(t, 'made-by-the-command', '--create');
  const first = await openWithPuppeteer(program.url, site);
  const second = await puppeteer.connect({ browserURL: program.url });
  assert.deepEqual(
    (await second.pages()).map((page) => page.url()),
    ['about:blank'],
  );

  const ended = [first.browser, second].map((it) => new Promise((resolve) => it.once('disconnected', resolve)));
  await Promise.all([...ended, endBrowser()]);
  await program.says(/The browser was closed/);
  await (await openWithPuppeteer(program.url, site)).browser.disconnect();

  const returning = await puppeteer.connect({ browserURL: program.url });
  assert.equal(await (await returning.pages())[0].title(), 'Files');
  await returning.disconnect();
  await until('the browser has ended', async () => (await worker.metric('browsers')) === 0);
  await program.stop();
});

test("Stagehand's error names what works", RARE, async (t) => {
  const code = `
import { localBrowser } from '@browserbasehq/stagehand';
await localBrowser.connect({ cdpUrl: process.env.PSP_CDP_URL });`;
  const command = ['node', '--input-type=module', '-e', code];
  const words = ['browser', '--hosted', await hosting.store(), '--', ...command];
  await start(t, words, { cwd: join(CLIENTS, 'tests') }).ends(1, /Stagehand 4.*without --hosted/);
});
