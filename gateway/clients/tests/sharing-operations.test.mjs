// A refresh that shares its URL with other operations. Python's tests use the same cases and the same site.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { chromium } from 'playwright';
import { callOf, kindOf } from '../js/dist/sharing/operations.js';
import { TokenHistory } from '../js/dist/sharing/tokens.js';
import { logInAtNewSite } from './sharing/logged-in.mjs';
import { storage } from './sharing/scripted.mjs';
import { startCluster } from './support/cluster.mjs';
import './support/programs.mjs';

test('an operation is a refresh by its name or its token', () => {
  const { token, plain, spent, issued, patterns, refreshes, others } =
    JSON.parse(readFileSync(new URL('sharing/operations.json', import.meta.url), 'utf8'));
  const history = new TokenHistory();
  history.spendDropped(storage({ refresh: spent }), storage({ refresh: issued }), 0);
  const isOther = ([path, body]) => ['other', 'batched'].includes(kindOf({
    url: `https://shop.example${path}`,
    method: 'POST',
    headers: { cookie: `refresh=${token}`, 'x-refresh-token': token },
    body: typeof body === 'string' ? body : JSON.stringify(body),
  }, patterns, { state: storage({ refresh: token, token: plain }), histories: [history] }));
  assert.deepEqual(refreshes.filter(isOther), []);
  assert.deepEqual(others.filter(isOther), others);
});

test('both packages identify a call alike', () => {
  const { url, body, call } = JSON.parse(readFileSync(new URL('sharing/calls.json', import.meta.url))).canonical;
  const request = { url, method: 'POST', headers: {}, body: JSON.stringify(body) };
  assert.deepEqual(callOf(request, { state: storage({}), histories: [] }).sort(), call);
});

test('agents share the refresh at /graphql, and every other mutation reaches the site once', async (t) => {
  const cluster = await startCluster(1);
  t.after(cluster.stop);
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  t.after(() => browser.close());
  for (const mode of process.env.RARE ? ['cookies', 'localStorage'] : ['cookies']) {
    const { site, tab, warnings, expect } = await logInAtNewSite(t, { cluster, browser }, mode);
    const options = { refresh: '**/graphql' };
    await tab((first) => tab(async (second) => {
      for (const [item, page] of [first, second, first, second].entries()) {
        if (item === 2) site.expire();
        assert.deepEqual(await page.evaluate(`order(${item})`), { item });
      }
    }, options), options);
    expect({ rotations: 1, orders: 4 });
    assert.deepEqual(warnings, []);
  }
});
