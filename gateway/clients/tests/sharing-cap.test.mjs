// An agent that runs into a new month, in which a spending cap refuses its login. The node's clock needs libfaketime.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { storage } from './sharing/scripted.mjs';
import { client, cluster, loggedIn } from './sharing/scripted-logins.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };
const DAYS = 32;

async function setCap(spendingCapMicroDollars) {
  const response = await fetch(`${cluster.env.PSP_ENDPOINT}/api/v2/tenant`, {
    method: 'PATCH',
    headers: { Authorization: `Bearer ${cluster.keys.payg}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ spendingCapMicroDollars, spendingCapRefusesUse: true }),
  });
  assert.equal(response.status, 200);
}

test('a spending cap ends the work before a page spends the token', RARE, async (t) => {
  const [{ name, site, first, use }, by] = [await loggedIn(null), client(undefined, cluster.keys.payg)];
  await by.save(name, storage({ refresh: first }));
  const LD_PRELOAD = execFileSync('faketime', ['-m', 'now', 'printenv', 'LD_PRELOAD']).toString().trim();
  const failure = await use(async (page) => {
    await page.refresh();
    await page.engine.settled();
    await setCap(0);
    await cluster.restart({ env: { LD_PRELOAD, FAKETIME: `+${DAYS}d`, FAKETIME_DONT_FAKE_MONOTONIC: '1' } });
    t.mock.timers.enable({ apis: ['Date'], now: Date.now() + DAYS * 86_400_000 });
    await page.refresh();
  }, { by }).catch((error) => error);
  await setCap(null);
  assert.deepEqual([failure?.code, site.works(JSON.stringify(await by.load(name)))], ['spending_cap', true]);
});
