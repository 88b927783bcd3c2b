// `use` and `lease` take any object with `newContext`, as their types say.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright-core';
import { startShop } from '../demo/shop.mjs';
import { PSP } from '../js/dist/index.js';
import { startCluster } from './support/cluster.mjs';
import './support/programs.mjs';

let cluster, browser, psp;
const warnings = [];
const launch = () => chromium.launch({ executablePath: process.env.CHROMIUM });
const newContext = (options) => browser.newContext(options);

before(async () => {
  [cluster, browser] = [await startCluster(1), await launch()];
  const onWarning = (warning) => warnings.push(String(warning));
  psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY, onWarning });
});

after(async () => {
  await browser?.close();
  await cluster?.stop();
});

/** Starts a shop, and stores a login of it. */
async function logIn(t, name) {
  const shop = await startShop();
  t.after(shop.stop);
  const tokens = await (await fetch(`${shop.url}/api/login`, { method: 'POST', body: '{"password":"sesame"}' })).json();
  const localStorage = ['access_token', 'refresh_token'].map((key) => ({ name: key, value: tokens[key] }));
  await psp.save(name, { cookies: [], origins: [{ origin: shop.url, localStorage }] });
  return shop;
}

/** Two agents open the shop with the same refresh token, and each must refresh. */
async function rotate(shop, useOne, useOther) {
  await useOne((one) => useOther(async (other) => {
    shop.expire();
    for (const context of [one, other]) {
      const page = await context.newPage();
      await page.goto(shop.url);
      assert.equal(await page.locator('h1, form').textContent(), '3 orders');
    }
  }));
  assert.equal(shop.counts.reuses, 0);
}

const WRAPPERS = {
  newContext: () => ({ newContext }),
  'newContext and browserType': () => ({ newContext, browserType: () => chromium }),
};

for (const [index, [methods, wrap]] of Object.entries(WRAPPERS).entries()) {
  test(`a wrapper with only ${methods} shares rotations with its browser`, async (t) => {
    const name = `wrapped-${index}`;
    await rotate(await logIn(t, name), (work) => psp.use(name, wrap(), work), (work) => psp.use(name, browser, work));
    assert.deepEqual(browser.contexts(), []);
  });
}

test('a wrapper may take turns between browsers, also for `lease`', async (t) => {
  const browsers = [browser, await launch()];
  t.after(() => browsers[1].close());
  let opened = 0;
  const pool = { newContext: (options) => browsers[opened++ % 2].newContext(options) };
  const shop = await logIn(t, 'pool.a');
  await rotate(shop, (work) => psp.lease('pool.*', pool, work), (work) => psp.use('pool.a', pool, work));
  assert.equal(opened, 2);
});

test('a wrapper of Firefox is treated as Firefox', async (t) => {
  const shop = await logIn(t, 'firefox');
  const firefox = { browserType: () => ({ name: () => 'firefox' }) };
  const wrapper = { newContext: async (it) => Object.assign(await newContext(it), { browser: () => firefox }) };
  assert.deepEqual(await psp.use('firefox', wrapper, (context) => context.cookies()), []);
  assert.match(warnings.join(), /Rotations are not shared in firefox/);
  const options = { url: shop.url, refresh: '**/api/refresh' };
  await assert.rejects(psp.use('firefox', wrapper, options, assert.fail), /cannot share the refresh .* in firefox/);
});

test('a wrapper that hides its browser gets an error that says so', async (t) => {
  await logIn(t, 'hidden');
  const wrapper = { newContext: async (it) => Object.assign(await newContext(it), { browser: () => null }) };
  await assert.rejects(psp.use('hidden', wrapper, assert.fail), /`newContext` must return/);
  assert.deepEqual(browser.contexts(), []);
});
