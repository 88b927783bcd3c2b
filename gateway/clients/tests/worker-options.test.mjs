// The options of `connect`, the idle limit, fonts, and what `close` says of a browser that has failed.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import { PSP } from '../js/dist/index.js';
import { WebSocket } from '../js/node_modules/ws/wrapper.mjs';
import { ALWAYS, RARE, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { listen, startHosting } from './worker/hosting.mjs';

const IDLE_SECONDS = 5;
const IDENTITY = '[innerWidth, innerHeight, navigator.language, Intl.DateTimeFormat().resolvedOptions().timeZone]';
let hosting, worker;

before(async () => {
  hosting = await startHosting();
  worker = await hosting.addWorker({ args: ['--memory', '1024'] });
});

after(async () => {
  await worker?.stop();
  await hosting?.cluster.stop();
});

/** Each page logs the browser in. */
async function startSite(t) {
  const languages = [];
  const server = createServer(({ headers }, response) => {
    languages.push(headers['accept-language']);
    response.writeHead(200, { 'Content-Type': 'text/html', 'Set-Cookie': 'sid=9f8e7d6c5b4a39281706; HttpOnly' });
    response.end('shop');
  });
  return { url: `http://shop.localhost:${(await listen(t, server)).port}`, languages };
}

function client() {
  const warnings = [];
  const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = hosting.cluster.env;
  return { psp: new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) }), warnings };
}

/** The ids of a login's groups. The list is no activity. */
async function groupsOf(name) {
  const { id } = await hosting.psp.status(name);
  const { browsers } = await hosting.call('GET', 'browsers');
  return browsers.filter(({ sessionId }) => sessionId === id).map((group) => group.id);
}

test('`create` makes a login with the viewport, locale and time zone that are given', ALWAYS, async (t) => {
  const { psp, warnings } = client();
  const { url, languages } = await startSite(t);
  const name = randomUUID();
  await assert.rejects(psp.connect(name), { code: 'session_not_found' });
  const identity = { viewport: { width: 900, height: 500 }, locale: 'de-CH', timezoneId: 'Asia/Tokyo' };
  await psp.connect(name, { create: true, url, ...identity }, async (hosted) => {
    const [page] = (await hosted.attach(chromium)).pages();
    assert.deepEqual(await page.evaluate(IDENTITY), [900, 500, 'de-CH', 'Asia/Tokyo']);
    assert.match(languages[0], /^de-CH/);
    await psp.connect(name, { create: true, ...identity }, () => undefined);
    assert.deepEqual(warnings, []);
    await psp.connect(name, { locale: 'fr-FR', timezoneId: 'Europe/Zürich' }, () => undefined);
    assert.match(warnings.join('\n'), /`locale` applies only when .* "de-CH"[^]*`timezoneId` is invalid/);
  });

  await psp.connect(name, { create: true, url }, async (hosted) => {
    const [page] = (await hosted.attach(chromium)).pages();
    assert.deepEqual(await page.evaluate(IDENTITY), [900, 500, 'de-CH', 'Asia/Tokyo']);
  });
  assert.equal((await psp.load(name)).cookies[0].name, 'sid');
});

test('agents that create one name concurrently share its session and browser', RARE, async () => {
  const { psp } = client();
  const name = randomUUID();
  const all = await Promise.all([1, 2, 3].map(() => psp.connect(name, { create: true })));
  assert.equal(new Set(all.map(({ id }) => id.slice(0, 16))).size, 1);
  await Promise.all(all.map((hosted) => hosted.close()));
});

test("a forgotten connection saves and ends at the tenant's idle limit, with the reason", RARE, async (t) => {
  const { url } = await startSite(t);
  const name = await hosting.store();
  assert.equal((await hosting.call('GET', 'tenant')).browserIdleSeconds, 900);
  await hosting.call('PATCH', 'tenant', { browserIdleSeconds: IDLE_SECONDS });
  t.after(() => hosting.call('PATCH', 'tenant', { browserIdleSeconds: 900 }));
  const unlimited = await hosting.psp.connect(name, { idleSeconds: 0 });
  t.after(() => unlimited.close());

  const socket = new WebSocket(hosting.stableAddress(name));
  await once(socket, 'open');
  socket.send(JSON.stringify({ id: 1, method: 'Target.createTarget', params: { url } }));
  const [, reason] = await once(socket, 'close');
  assert.match(String(reason), /^Idle limit: no activity for 5 s/);
  assert.equal((await hosting.psp.load(name)).cookies[0].name, 'sid');
  assert.deepEqual(await groupsOf(name), [unlimited.id]);
  assert.equal((await unlimited.attach(chromium)).pages().length, 1);
});

test('the packages name the idle limit, because Playwright does not', RARE, async () => {
  const { psp, warnings } = client();
  const name = await hosting.store();
  await psp.connect(name, { idleSeconds: IDLE_SECONDS }, async (hosted) => {
    await once((await hosted.attach(chromium)).browser(), 'disconnected');
    const browser = (await hosted.attach(chromium)).browser();
    assert.match(warnings.splice(0).join(), /already closed your tabs.*idleSeconds/);
    await once(browser, 'disconnected');
  });
  assert.match(warnings.join(), /already closed your tabs.*idleSeconds/);
});

test('a running command and a viewer are activity, and the frames that a page makes are not', RARE, async (t) => {
  const { url } = await startSite(t);
  const name = await hosting.store();
  const longer = `new Promise((resolve) => setTimeout(resolve, ${2 * IDLE_SECONDS * 1000}, 'done'))`;
  const watched = await hosting.psp.connect(name, { idleSeconds: IDLE_SECONDS });
  const view = await hosting.call('POST', `browsers/${watched.id}/view`);
  const viewer = new WebSocket(hosting.cluster.env.PSP_ENDPOINT.replace('http', 'ws') + view.url);
  await once(viewer, 'open');

  const working = await hosting.psp.connect(name, { url, idleSeconds: IDLE_SECONDS });
  const context = await working.attach(chromium);
  const [page] = context.pages();
  assert.equal(await page.evaluate(longer), 'done');
  assert.deepEqual(await groupsOf(name), [watched.id, working.id]);

  const ended = once(context.browser(), 'disconnected');
  await page.route('**/ad', (route) => route.abort());
  await page.evaluate(`setInterval(() => (document.body.innerHTML = '<iframe src=/ad></iframe>'), 1000)`);
  await ended;
  viewer.close();
  await until('the watched group ends', async () => !(await groupsOf(name)).includes(watched.id));
});

test('`close` names the cause if the browser has exceeded its memory', RARE, async (t) => {
  const { psp, warnings } = client();
  const { url } = await startSite(t);
  const name = await hosting.store();
  const first = await psp.connect(name, { url });
  const second = await psp.connect(name);
  const context = await first.attach(chromium);
  const takeMemory = 'window.kept = Array.from({ length: 24 }, () => new Uint8Array(2 ** 26).fill(1)); 0';
  await Promise.all([once(context.browser(), 'disconnected'), context.pages()[0].evaluate(takeMemory).catch(Boolean)]);
  await first.close();
  assert.match(warnings.join(), /too much memory. Its changes since the last save are lost/);

  // The next browser does not hide it from the other agents.
  await psp.connect(name, async (next) => {
    await assert.rejects(second.capture(), /too much memory/);
    assert.match((await hosting.call('DELETE', `browsers/${second.id}`)).warnings[0], /too much memory/);
    assert.deepEqual(await groupsOf(name), [next.id]);
  });
});

test('pages have fonts for Chinese, Japanese, Korean, Indic scripts and Thai', RARE, async (t) => {
  const { page } = await hosting.connect(t, await hosting.store());
  // The last one has no glyph in any font.
  const pictures = await page.evaluate(() =>
    [...'汉あ한हতதగไ\u0378'].map((character) => {
      const canvas = globalThis.document.createElement('canvas');
      Object.assign(canvas.getContext('2d'), { font: '40px sans-serif' }).fillText(character, 10, 60);
      return canvas.toDataURL();
    }),
  );
  assert.equal(new Set(pictures).size, pictures.length);
  assert.doesNotMatch(worker.output(), /no font/);

  const FONTCONFIG_FILE = join(folderWith(t, { 'fonts.conf': '<fontconfig/>' }), 'fonts.conf');
  const bare = await hosting.addWorker({ env: { FONTCONFIG_FILE }, args: ['--prestart', '0'] });
  await bare.stop();
  assert.match(bare.output(), /no font for Chinese, .*Thai. On Debian, install fonts-noto-cjk and fonts-noto-core/);
});
