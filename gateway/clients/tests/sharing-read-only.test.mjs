// An agent whose account becomes read-only, because a payment is overdue or the account is closing.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { PSP } from '../js/dist/index.js';
import { cookie, jar, storage } from './sharing/scripted.mjs';
import { client, cluster, loggedIn, refresh } from './sharing/scripted-logins.mjs';
import { proxyFor } from './support/commands.mjs';

const withCookie = (token) => jar(cookie('sid', token));
const visit = (page) => page.goto();

/** A client whose writes are refused with this code. */
async function refusedWith(t, code, onWarning = () => {}) {
  const endpoint = await proxyFor(t, cluster.env.PSP_ENDPOINT, ({ method }, pass) =>
    method === 'GET' ? pass().catch(() => {}) : { status: 402, body: JSON.stringify({ code, error: 'Read-only' }) });
  return new PSP({ endpoint, apiKey: cluster.env.PSP_API_KEY, onWarning });
}

for (const code of ['payment_overdue', 'account_closing']) {
  for (const [credential, stateOf, work] of [['token', undefined, refresh], ['cookie', withCookie, visit]]) {
    test(`${code} ends the work before a page spends its ${credential}`, async (t) => {
      const { site, use } = await loggedIn(stateOf);
      await assert.rejects(use(work, { by: await refusedWith(t, code) }), { code, message: /in the console/ });
      assert.equal(site.rotations, 0);
    });
  }
}

test('a cookie that rotates unexpectedly is not lost silently', async (t) => {
  const [{ site, use }, warnings] = [await loggedIn(withCookie), []];
  const { serve } = site;
  site.serve = () => ({});
  await use(visit);
  site.serve = serve;
  const by = await refusedWith(t, 'payment_overdue', (warning) => warnings.push(warning));
  await assert.rejects(use(visit, { by }), { code: 'payment_overdue' });
  assert.match(warnings.join(), /rotated credential may not be saved/);
});

test('an account that closes during a refresh ends the work, and keeps the newest token', async () => {
  const [{ name, site, first, use }, by] = [await loggedIn(null), client(undefined, cluster.keys.payg)];
  await by.save(name, storage({ refresh: first }));
  const { serve } = site;
  site.serve = async (request) => {
    await fetch(`${cluster.env.PSP_ENDPOINT}/api/v2/account/close`, {
      method: 'POST',
      headers: { Authorization: `Bearer ${cluster.keys.payg}`, 'Content-Type': 'application/json' },
      body: JSON.stringify({ name: 'payg' }),
    });
    return serve(request);
  };
  // The agent can save for as long as it keeps its turn, which ends at the next renewal.
  const work = async (page) => {
    while ((await page.refresh()).status === 200) await sleep(500);
  };
  await assert.rejects(use(work, { by }), { code: 'account_closing' });
  assert.deepEqual([site.reuses, site.works(JSON.stringify(await by.load(name)))], [0, true]);
});
