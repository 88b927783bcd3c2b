// Sharing goes on when a session's slot has no room for another idempotency key. It needs a real node, but no browser.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { PSP } from '../js/dist/index.js';
import { startCluster } from './support/cluster.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1', timeout: 300_000 };
const MAX_KEYS = 10_000;
const WRITERS = 32;

const PYTHON = `
from psp_edge import PSP

def step(state):
    for cookie in state["cookies"]:
        cookie["value"] += "+" * (cookie["domain"] == "a.test")
    return state

psp = PSP()
with psp.lock("shop"):
    psp.save("shop", step(psp.load("shop")), sites=["a.test"])
psp.refresh("shop", step, site="a.test")
loaded = psp.get("shop")
psp.save("shop", step(loaded.state), base=loaded.etag)
`;

const login = (values) => ({
  cookies: Object.entries(values).map(([site, value]) => ({
    name: 'sid', value, domain: `${site}.test`, path: '/', expires: -1, httpOnly: true, secure: true, sameSite: 'Lax',
  })),
  origins: [],
});

test('locks, refreshes and saves by site lose nothing when the idempotency keys are used up', RARE, async (t) => {
  const { env, stop } = await startCluster(1);
  t.after(stop);
  const psp = new PSP({ endpoint: env.PSP_ENDPOINT, apiKey: env.PSP_API_KEY });
  const expect = async (values) => {
    const { cookies } = await psp.load('shop');
    assert.deepEqual(Object.fromEntries(cookies.map(({ domain, value }) => [domain[0], value])), values);
  };
  const spendKey = async (key = randomUUID()) => {
    const headers = {
      Authorization: `Bearer ${env.PSP_API_KEY}`, 'Content-Type': 'application/json', 'Idempotency-Key': key,
    };
    const answer = await fetch(`${env.PSP_ENDPOINT}/api/v2/sessions/@shop`, { method: 'PATCH', headers, body: '{}' });
    const text = await answer.text();
    assert.ok(answer.ok || [429, 503, 504].includes(answer.status), text);
    return answer.ok;
  };
  await psp.save('shop', login({ a: 'first', b: 'first' }));
  let keys = 1;
  await Promise.all(Array.from({ length: WRITERS }, async () => {
    while (keys++ < MAX_KEYS) {
      // A session also limits its recent requests, so this takes at least 100 s. A write that has failed may have used
      // its key, so each key is repeated until it succeeds.
      const key = randomUUID();
      while (!t.signal.aborted && !(await spendKey(key))) await sleep(250);
    }
  }));

  await t.test('a save under the lock', async () => {
    await psp.lock('shop', () => psp.save('shop', login({ a: 'locked' }), { sites: ['a.test'] }));
    await expect({ a: 'locked', b: 'first' });
  });
  await t.test('concurrent refreshes', async () => {
    const renew = t.mock.fn(() => login({ a: 'renewed', b: 'first' }));
    await Promise.all([1, 2, 3].map(() => psp.refresh('shop', renew, { site: 'a.test' })));
    assert.equal(renew.mock.callCount(), 1);
    await expect({ a: 'renewed', b: 'first' });
  });
  await t.test('the Python package', async () => {
    await promisify(execFile)('python3', ['-c', PYTHON], { env: { ...process.env, ...env }, signal: t.signal });
    await expect({ a: 'renewed+++', b: 'first' });
  });
  await t.test('a merge with a save by site', async () => {
    const { etag } = await psp.get('shop');
    await psp.save('shop', login({ b: 'second' }), { sites: ['b.test'] });
    await psp.save('shop', login({ a: 'merged', b: 'first' }), { base: etag });
    await expect({ a: 'merged', b: 'second' });
  });
  assert.equal(await spendKey(), false);
});
