// Measures hosted browsers beside local ones, in pairs. docs/reference/benchmarks.md describes the method.
// A missed aim is reported, and is no failure.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { printTable } from '../apps/support/harness.mjs';
import { open } from '../sharing/visitors.mjs';
import { startRotatingSite } from '../support/rotating-site.mjs';
import { startWorker } from '../support/worker.mjs';
import { Cdp } from './cdp.mjs';
import { memoryOfChildren, quiet } from './processes.mjs';
import { LOCAL_SITES, metric, startService, through } from './service.mjs';

const STARTS = 3;
const CDP_CALLS = 1_000;
const BROWSERS = 5;
const LOAD = { pairs: 8, seconds: 4, pauseMs: 5 };
const CHANGES_PER_SECOND = 2;
const MAX_MISSED_SHARE = 0.2;
/** A worker waits a moment before it prestarts the next browser. */
const PRESTART_DELAY_MS = 3_000;
const LAUNCH = { executablePath: process.env.CHROMIUM };

const quantile = (values, share) => values.toSorted((a, b) => a - b)[Math.floor(share * values.length)];
const median = (values) => quantile(values, 0.5);
/** Each side goes first in every other pair. */
const inTurn = (sides, pair) => (pair % 2 ? sides.toReversed() : sides);
const rows = [];
let wasQuiet = true;

async function timed(samples, callback) {
  const start = performance.now();
  const result = await callback();
  samples.push(performance.now() - start);
  return result;
}

async function settle() {
  wasQuiet = (await quiet()) && wasQuiet;
}

function report(figure, { local, hosted, limit }) {
  assert.ok(local > 0 && hosted > 0, `${figure} was not measured`);
  const numbers = [local, hosted, limit].map((value) => value.toFixed(value < 100 ? 2 : 0));
  rows.push([figure, ...numbers, hosted <= limit ? 'met' : 'MISSED']);
}

/** Logs in with a real browser, so the stored logins have its user agent, locale and time zone. */
async function saveLogins(tenant, site) {
  const browser = await chromium.launch(LAUNCH);
  const page = await (await browser.newContext()).newPage();
  await page.goto(site.url);
  await site.options.login(page);
  for (let index = 0; index < BROWSERS; index++) await tenant.psp.save(`shop${index}`, page.context());
  return page.context().storageState().finally(() => browser.close());
}

async function startLocal({ site, storageState }) {
  const browser = await chromium.launch(LAUNCH);
  return { page: await open(await browser.newContext({ storageState }), site), end: () => browser.close() };
}

async function startHosted({ site, tenant }, index = 0) {
  const connection = await tenant.connect(`shop${index}`);
  const [page] = (await chromium.connectOverCDP(connection.browserWSEndpoint)).contexts()[0].pages();
  await page.goto(site.url, { waitUntil: 'commit' });
  await page.getByText('Sign out').waitFor();
  return { ...connection, page, end: () => tenant.end(connection) };
}

async function measureStart(setting) {
  const [local, hosted] = [[], []];
  for (let pair = 0; pair <= STARTS; pair++) {
    for (const [samples, start] of inTurn([[local, startLocal], [hosted, startHosted]], pair)) {
      await settle();
      await (await timed(samples, () => start(setting))).end();
      if (samples === hosted) await sleep(PRESTART_DELAY_MS);
    }
  }
  // Until the worker has seen this user agent, it must replace its prestarted browser.
  console.log(`first start in ms: local ${Math.round(local.shift())}, hosted ${Math.round(hosted.shift())}`);
  console.log(`starts in ms: local ${local.map(Math.round).join(' ')}, hosted ${hosted.map(Math.round).join(' ')}`);
  report('Start until logged in, median ms', { local: median(local), hosted: median(hosted), limit: median(local) });
}

async function measureRelay({ service: { nodes }, tenant }) {
  const tunnels = await Promise.all(nodes.map((node) => metric(node, 'psp_browser_workers')));
  const browser = await puppeteer.launch(LAUNCH);
  const urls = [browser.wsEndpoint(), ...[1, 0].map((it) => tenant.at(nodes[tunnels.indexOf(it)]).address('shop0'))];
  const sides = await Promise.all(urls.map(async (url) => ({ tab: await Cdp.tab(url), samples: [] })));
  await settle();
  for (let call = 0; call < CDP_CALLS; call++) {
    for (const { tab, samples } of inTurn(sides, call)) await timed(samples, () => tab.evaluate('1'));
  }
  for (const { tab } of sides) tab.close();
  await browser.close();
  const [local, near, far] = sides.map(({ samples }) => median(samples));
  report("CDP call at the tunnel's gateway, median ms", { local, hosted: near, limit: local + 2 });
  report('CDP call at another gateway, median ms', { local, hosted: far, limit: local + 2 });
}

/** Opens a live view that acknowledges each frame, as the console does. */
async function watch(tenant, { browserId }, onFrame) {
  const view = await Cdp.open(through(tenant.gateway, (await tenant.ok(`POST browsers/${browserId}/view`)).url));
  view.socket.on('message', (_, isFrame) => {
    if (!isFrame) return;
    view.socket.send('{"type":"ack"}');
    onFrame();
  });
}

async function measureStore({ tenant }, browserSets) {
  const sides = browserSets.map((browsers) => ({ browsers, Load: [], Save: [] }));
  // One login takes at most 1,024 changes in 10 s, which a fast machine exceeds.
  const ids = await Promise.all(['a', 'b', 'c'].map((name) => tenant.save(name)));
  const change = `window.timer = setInterval(() => {
    document.body.innerText = Array.from({ length: 100 }, Math.random).join(' ');
  }, ${1000 / CHANGES_PER_SECOND})`;
  let frames = 0;
  for (const browser of browserSets[1]) await watch(tenant, browser, () => frames++);
  await settle();
  for (let pair = 0; pair <= LOAD.pairs; pair++) {
    // The first pair warms up. It would raise the percentiles of the side that goes first.
    if (pair === 1) for (const side of sides) side.Load.length = side.Save.length = frames = 0;
    for (const { browsers, Load, Save } of inTurn(sides, pair)) {
      for (const { page } of browsers) {
        await page.evaluate(change);
        // Independent agents do not change their pages in the same millisecond.
        await sleep(1000 / CHANGES_PER_SECOND / BROWSERS);
      }
      for (const end = performance.now() + LOAD.seconds * 1000; performance.now() < end; await sleep(LOAD.pauseMs)) {
        const id = ids[Save.length % ids.length];
        const cookies = [{ name: 'sid', value: String(Math.random()), domain: 'shop.example', path: '/' }];
        await timed(Save, () => tenant.ok(`PUT sessions/${id}`, { cookies }));
        await timed(Load, () => tenant.ok(`GET sessions/${id}`));
      }
      await Promise.all(browsers.map(({ page }) => page.evaluate('clearInterval(timer)')));
    }
  }
  console.log(`saves: local ${sides[0].Save.length}, hosted ${sides[1].Save.length}; frames: ${frames}`);
  assert.ok(frames > 0, 'the live views have shown nothing');
  // With fewer frames, the percentiles below understate what the views cost.
  const changes = BROWSERS * LOAD.pairs * LOAD.seconds * CHANGES_PER_SECOND;
  const [missed, limit] = [Math.max(0, changes - frames), Math.floor(MAX_MISSED_SHARE * changes)];
  rows.push(['Changes that the live views missed', '', `${missed}`, `${limit}`, missed <= limit ? 'met' : 'MISSED']);
  for (const kind of ['Load', 'Save']) {
    const [local, hosted] = sides.map((side) => quantile(side[kind], 0.99));
    report(`${kind} beside five browsers, 99th percentile ms`, { local, hosted, limit: 1.5 * local });
  }
}

async function measure(setting, worker) {
  await measureStart(setting);
  const [local, hosted] = [[], []];
  try {
    for (let index = 0; index < BROWSERS; index++) {
      hosted.push(await startHosted(setting, index));
      local.push(await startLocal(setting));
    }
    await settle();
    report('Idle browser, median MiB', {
      local: median(memoryOfChildren(process.pid, /--remote-debugging-pipe/)),
      hosted: median(memoryOfChildren(worker.pid, /bwrap/)),
      limit: 300,
    });
    await measureRelay(setting);
    await measureStore(setting, [local, hosted]);
  } finally {
    await Promise.allSettled([...local, ...hosted].map(({ end }) => end()));
  }
}

const [service, site] = [await startService(3), await startRotatingSite('localStorage')];
let worker;
try {
  worker = await startWorker(service, { args: [...LOCAL_SITES, '--browsers', String(BROWSERS), '--prestart', '1'] });
  const tenant = await service.newTenant();
  await measure({ service, site, tenant, storageState: await saveLogins(tenant, site) }, worker);
} finally {
  printTable([['', 'local', 'hosted', 'aim', ''], ...rows]);
  if (!wasQuiet) console.log('\nThe machine was not always idle before a measurement. Repeat this without other work.');
  site.stop();
  await worker?.stop();
  await service.stop();
}
