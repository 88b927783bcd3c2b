// A lone agent keeps its turn until another client asks. A real node, and scripted pages or a real browser.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { startAgents } from './sharing/processes.mjs';
import { cookie, jar } from './sharing/scripted.mjs';
import { cluster, loggedIn, psp } from './sharing/scripted-logins.mjs';
import { withoutBrowser } from './sharing/visitors.mjs';
import { proxyFor } from './support/commands.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';

const withCookie = () => loggedIn((token) => jar(cookie('sid', token)));
const visit = (page) => page.goto();
const callOf = ({ method, url }) => `${method} ${/\/sessions\/[^/?]+(\/\w+)/.exec(url)?.[1] ?? '/'}`;

/** A client behind a proxy. `calls` lists its requests, except the renewals and the watch, for which no page waits. */
async function observed(t, handle = (request, pass) => pass()) {
  const calls = [];
  const warnings = [];
  const endpoint = await proxyFor(t, cluster.env.PSP_ENDPOINT, (request, pass) => {
    const call = callOf(request);
    if (!['PUT /lock', 'GET /events'].includes(call)) calls.push(call);
    return handle(request, () => pass().catch(() => undefined));
  });
  const by = new PSP({ endpoint, apiKey: cluster.env.PSP_API_KEY, onWarning: (warning) => warnings.push(warning) });
  return { by, calls, warnings };
}

/** The calls of a lone agent during five steps that follow its first one. */
async function laterCalls(t, { use }, step, options = {}) {
  const { by, calls, warnings } = await observed(t);
  const work = async (page) => {
    await step(page);
    await page.engine.settled();
    calls.length = 0;
    for (let count = 0; count < 5; count++) await step(page);
    await page.engine.settled();
    return [...calls];
  };
  const later = await use(work, { by, ...options });
  assert.deepEqual(warnings, []);
  return later;
}

test('a lone agent makes no call for a shared cookie that stays', async (t) => {
  const login = await withCookie();
  login.site.serve = () => ({});
  assert.deepEqual(await laterCalls(t, login, visit, { rotating: ['sid'] }), []);
});

test('a lone agent makes one save for each rotation of a cookie', async (t) => {
  const login = await withCookie();
  assert.deepEqual(await laterCalls(t, login, visit), Array(5).fill('PUT /'));
  assert.deepEqual([login.site.rotations, login.site.works(await login.stored())], [6, true]);
});

test("a lone agent's refresh stores the response and saves", async (t) => {
  const login = await loggedIn();
  const later = await laterCalls(t, login, (page) => page.refresh());
  assert.deepEqual(later, Array(5).fill(['PUT /refresh', 'PUT /']).flat());
  assert.deepEqual([login.site.rotations, login.site.works(await login.stored())], [6, true]);
});

test("an agent's own save causes no load", async (t) => {
  const { use } = await withCookie();
  const by = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY });
  const { fetch: realFetch } = globalThis;
  const calls = [];
  // The event of each save arrives before its response.
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const call = callOf({ method: request.method, url: String(url) });
    calls.push(call);
    const response = await realFetch(url, request);
    if (call === 'PUT /') await sleep(1_200);
    return response;
  });
  const work = async (page) => {
    calls.length = 0;
    await page.goto();
    await page.engine.settled();
    await page.goto();
  };
  await use(work, { by });
  assert.equal(calls.includes('GET /sites'), false);
});

test('the last save releases a kept turn', async (t) => {
  const { use, http } = await withCookie();
  const { by, calls } = await observed(t);
  const work = async (page) => {
    await page.goto();
    await page.engine.settled();
    page.set({ theme: 'dark' });
    calls.length = 0;
  };
  await use(work, { by });
  assert.deepEqual(
    calls.filter((call) => call.endsWith('/lock') || call === 'PUT /'),
    ['PUT /'],
  );
  assert.equal((await http('/lock', 'POST')).status, 200);
});

const OTHERS = {
  'a request for the lock': async ({ http }) =>
    assert.equal((await http('/lock', 'POST', {}, '{"ttlSeconds": 1}')).status, 200),
  'a write': async ({ http }) => assert.equal((await http('', 'PATCH', {}, '{"tags": ["mine"]}')).status, 200),
  'a `lock` that will not wait': ({ name }) => psp.lock(name, { waitSeconds: 0 }, () => undefined),
  'another agent': ({ use }) => use(visit),
};
for (const [kind, other] of Object.entries(OTHERS)) {
  test(`${kind} recalls a kept turn, and is not refused`, async (t) => {
    const login = await withCookie();
    const { by, calls, warnings } = await observed(t);
    const work = async (page) => {
      await page.goto();
      await page.engine.settled();
      // A pool skips a login that shows a lock.
      assert.equal((await (await login.http('/sites')).json()).lock, undefined);
      assert.equal(calls.includes('DELETE /lock'), false);
      await other(login);
      assert.ok(calls.includes('DELETE /lock'));
      assert.equal((await page.goto()).status, 200);
    };
    await login.use(work, { by });
    assert.deepEqual([login.site.reuses, warnings], [0, []]);
  });
}

test('agents that alternate take single turns: a call to get one, and the save', async (t) => {
  const { site, use } = await withCookie();
  const { by, calls } = await observed(t);
  const alternate = async (pages, rounds) => {
    for (const page of Array(rounds).fill(pages).flat()) {
      await page.goto();
      await page.engine.settled();
    }
  };
  const work = async (one, other) => {
    await alternate([one, other], 3);
    calls.length = 0;
    await alternate([one, other], 4);
    assert.deepEqual(calls, Array(8).fill(['POST /lock', 'PUT /']).flat());
  };
  await use((one) => use((other) => work(one, other), { by }), { by });
  assert.equal(site.reuses, 0);
});

test('a failed renewal ends the keeping, so that no request leaves in an outage', async (t) => {
  const { use } = await withCookie();
  let polls = 0;
  const { by, calls } = await observed(t, (request, pass) =>
    callOf(request) === 'PUT /lock' && ++polls === 2 ? undefined : pass(),
  );
  const work = async (page) => {
    await page.goto();
    await until('the turn is released', () => calls.includes('DELETE /lock'));
    assert.ok(polls <= 3);
  };
  await use(work, { by });
});

test('a save is merged if the version has changed under the kept turn, as after a move', async (t) => {
  const { site, use, http, stored } = await withCookie();
  let token;
  const { by, calls } = await observed(t, (request, pass) => {
    token = request.headers['psp-lock'] ?? token;
    return pass();
  });
  const work = async (page) => {
    await page.goto();
    await page.engine.settled();
    await http('', 'PATCH', { 'PSP-Lock': token }, '{"tags": ["moved"]}');
    calls.length = 0;
    await page.goto();
    await page.engine.settled();
    assert.deepEqual([calls, site.works(await stored())], [['PUT /', 'PUT /'], true]);
  };
  await use(work, { by });
});

test('a late copy of a save, which has no idempotency key, does not bring a spent cookie back', async (t) => {
  const { site, use, stored } = await withCookie();
  const saves = [];
  const { by } = await observed(t, (request, pass) => {
    if (callOf(request) === 'PUT /') saves.push({ pass, key: request.headers['idempotency-key'] });
    return pass();
  });
  const work = async (page) => {
    await page.goto();
    await page.goto();
    await page.engine.settled();
    await saves[0].pass();
    assert.deepEqual([saves[0].key, site.works(await stored())], [undefined, true]);
  };
  await use(work, { by });
});

test('a save whose response is lost costs nothing', async (t) => {
  const { site, use, stored } = await withCookie();
  let saves = 0;
  const { by, warnings } = await observed(t, async (request, pass) => {
    const response = await pass();
    return callOf(request) === 'PUT /' && ++saves === 2 ? undefined : response;
  });
  const work = async (page) => {
    for (let count = 0; count < 4; count++) await page.goto();
  };
  await use(work, { by });
  assert.deepEqual([site.rotations, site.reuses, site.works(await stored()), warnings], [4, 0, true, []]);
});

test('an agent that cannot renew its kept turn sends nothing on the strength of it', async (t) => {
  const { site, use } = await withCookie();
  let outage;
  const { by } = await observed(t, async (request, pass) => {
    await outage?.ended;
    const response = await pass();
    await outage?.ended;
    return response;
  });
  const work = async (page) => {
    await page.goto();
    await page.engine.settled();
    outage = {};
    outage.ended = new Promise((resolve) => (outage.end = resolve));
    await use(visit);
    const visiting = page.goto();
    await sleep(200);
    outage.end();
    assert.equal((await visiting).status, 200);
  };
  await use(work, { by, lock: { ttlSeconds: 1 } });
  assert.deepEqual([site.rotations, site.reuses], [3, 0]);
});

for (const fault of ['pause', 'kill']) {
  test(`after a ${fault} of an agent that keeps a turn, another one continues and no token comes twice`, async (t) => {
    const site = await startRotatingSite('localStorage');
    t.after(site.stop);
    const name = `kept-${fault}`;
    await psp.save(name, await withoutBrowser(site).login());
    const [keeper, other] = ['browser-a', 'browser-b'].map((agent) => {
      const started = startAgents(cluster.env, { name, site, agents: [agent] });
      t.after(() => started.kill().then(started.clean));
      return started;
    });
    await other.order('browser-b');
    site.expire();
    await keeper.order('browser-a');
    const isSaved = async () => withoutBrowser(site).works(await psp.load(name));
    await until('its refresh is saved', isSaved);
    await keeper[fault]();
    site.expire();
    const start = performance.now();
    await other.order('browser-b');
    t.diagnostic(`the other agent has waited ${Math.round(performance.now() - start)} ms`);
    await until('the next refresh is saved', isSaved);
    if (fault === 'pause') {
      site.expire();
      const calling = keeper.order('browser-a');
      keeper.resume();
      await calling;
    }
    assert.deepEqual([site.counts.logins, site.counts.reuses], [1, 0]);
  });
}

test('a node lets Node.js keep an idle connection for a minute', async () => {
  const { http } = await withCookie();
  assert.equal((await http('/sites')).headers.get('keep-alive'), 'timeout=60');
});
