// Pools of accounts: `lease` in both packages, and both test runners with many workers.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright';
import { PSP } from '../js/dist/index.js';
import { Transport } from '../js/dist/transport.js';
import { RUNNERS, runSuite, withKey } from './fixtures/runners.mjs';
import { cookieAt, startSite } from './fixtures/site.mjs';
import { startCluster } from './support/cluster.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };
const NOW = { lock: { waitSeconds: 0 } };
let cluster, site, psp, browser;

before(async () => {
  [cluster, site] = [await startCluster(1), await startSite()];
  psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY, onWarning: () => undefined });
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
});
after(async () => {
  await browser?.close();
  site?.stop();
  await cluster?.stop();
});

const save = (name) => psp.save(name, site.stateOf(name));
const nameOf = (_context, name) => name;
const check = (page) => page.getByText('Sign out').isVisible();
const envFor = async (prefix) =>
  ({ ...(await withKey(cluster, { role: 'member', prefix })), SITE: site.url, POOL: prefix, PASSWORD: site.password });

/** Resolves when the next request for a lock leaves. */
function lockRequest(t) {
  const { send } = Transport.prototype;
  return new Promise((resolve) => t.mock.method(Transport.prototype, 'send', function (request, ...rest) {
    if (request.method === 'POST' && request.path === '/lock') resolve('waits');
    return send.call(this, request, ...rest);
  }));
}

/** `good` has a tracker's expired cookie. `expired` and `reported` are known to be dead, and `ended` is not. */
async function mixedPool(prefix) {
  const [good, expires] = [site.stateOf(`${prefix}.good`), Math.ceil(Date.now() / 1000) + 2];
  good.cookies.push(cookieAt('tracker.example', 'a1b2c3d4e5f6a7b8c9d0', { expires }));
  await psp.save(`${prefix}.good`, good);
  await psp.save(`${prefix}.expired`, { cookies: [{ ...good.cookies[0], expires }], origins: [] });
  for (const name of [`${prefix}.reported`, `${prefix}.ended`]) {
    await save(name);
    site.logOut(name);
  }
  await psp.report(`${prefix}.reported`, { site: site.url, status: 'needs_login' });
  await sleep(expires * 1000 + 100 - Date.now());
  assert.equal((await psp.status(`${prefix}.good`)).sites['tracker.example'].health, 'needs_login');
}

test('a pool without logins, and a wrong argument, fail immediately', async () => {
  await assert.rejects(psp.lease('none.*', browser, nameOf), { name: 'SessionNotFoundError', message: /is empty/ });
  for (const pool of ['qa', '*', 'q*a*', undefined]) await assert.rejects(psp.lease(pool, browser, nameOf), /invalid/);
  await assert.rejects(psp.lease('qa.*', browser, { create: true }, nameOf), /neither `create`/);
});

test('each lease gets another login, and a waiter gets one that returns', async (t) => {
  await Promise.all(['two.1', 'two.2', 'twofold'].map(save));
  await psp.lease('two.*', browser, async (_context, first) => {
    const { second, waiting } = await psp.lease('two.*', browser, async (_other, name) => {
      await assert.rejects(psp.lease('two.*', browser, NOW, nameOf), { code: 'locked', message: /two.1 is held by/ });
      const third = psp.lease('two.*', browser, nameOf);
      assert.equal(await Promise.race([third, lockRequest(t)]), 'waits');
      return { second: name, waiting: third };
    });
    assert.deepEqual([first, second].sort(), ['two.1', 'two.2']);
    assert.equal(await waiting, second);
  });
});

test('a waiter does not get a login that its holder has reported', async (t) => {
  await save('last.1');
  const [waiting] = await psp.lock('last.1', async () => {
    const lease = psp.lease('last.*', browser, { lock: { waitSeconds: 2 } }, nameOf).catch(({ message }) => message);
    await Promise.race([lease, lockRequest(t)]);
    await psp.report('last.1', { site: site.url, status: 'needs_login' });
    return [lease];
  });
  assert.match(await waiting, /no free, healthy login/);
});

test('a pool without a working login gives up after ten seconds', { ...RARE, timeout: 60_000 }, async () => {
  await save('dead.1');
  await psp.report('dead.1', { site: site.url, status: 'needs_login' });
  await assert.rejects(psp.lease('dead.*', browser, nameOf), { code: 'needs_login', message: /for 10 s/ });
});

test('a lost lease fails the work', async () => {
  await save('lost.1');
  const { PSP_ENDPOINT, PSP_API_KEY } = cluster.env;
  const breakLock = () => fetch(`${PSP_ENDPOINT}/api/v2/sessions/@lost.1/lock?force=true`,
    { method: 'DELETE', headers: { Authorization: `Bearer ${PSP_API_KEY}` } });
  await assert.rejects(psp.lease('lost.*', browser, breakLock), { code: 'lock_lost' });
});

test('dead logins are skipped, unless `login` repairs them', RARE, async () => {
  await mixedPool('js');
  const options = { url: site.url, check };
  assert.equal(await psp.lease('js.*', browser, options, nameOf), 'js.good');
  assert.equal(await psp.lease('js.*', browser, nameOf), 'js.good');
  await assert.rejects(psp.lease('js.e*', browser, NOW, nameOf), { name: 'NotLoggedInError', message: /ended needs/ });
  const fails = () => Promise.reject(new Error('wrong password'));
  await assert.rejects(psp.lease('js.rep*', browser, { url: site.url, login: fails }, nameOf), /wrong password/);
  const login = (page, name) => page.evaluate(`signIn('${name}', '${site.password}')`);
  const user = async ({ request }) => (await request.get(`${site.url}/user`)).json();
  assert.equal(await psp.lease('js.rep*', browser, { ...options, login }, user), 'js.reported');
});

test('a wrong password is not tried again by each lease', RARE, async (t) => {
  await Promise.all(['stale.1', 'stale.2'].map(save));
  await psp.report('stale.2', { site: site.url, url: site.url, status: 'needs_login' });
  const login = t.mock.fn(() => Promise.reject(new Error('wrong password')));
  const lease = () => assert.rejects(psp.lease('stale.*', browser, { ...NOW, url: site.url, login }, nameOf), /held/);
  await psp.lock('stale.1', () => lease().then(lease));
  assert.equal(login.mock.callCount(), 1);
});

test('Python leases by the same rules', RARE, async () => {
  await mixedPool('py');
  const { output } = await runSuite('pytest', cluster.folder, { suite: 'lease', env: await envFor('py.*') });
  assert.match(output, /= 5 passed(?!.*error)/, output);
});

for (const [index, runner] of RUNNERS.entries()) {
  test(`two runs of ${runner} with four workers share five accounts, and a killed worker's returns`, RARE, async () => {
    const names = [1, 2, 3, 4, 5].map((number) => `qa${index}.${number}`);
    for (const name of names) await save(name).then(() => psp.report(name, { site: site.url, status: 'ok' }));
    const [inUse, twice] = [new Set(), []];
    let killed, onFull;
    const full = new Promise((resolve) => (onFull = resolve));
    // The first test dies. The others wait until all five accounts are in use, which takes the dead one's too.
    site.work = async (user, pid) => {
      if (!killed) return (killed = process.kill(pid, 'SIGKILL'));
      if (inUse.has(user)) twice.push(user);
      if (inUse.add(user).size === names.length) onFull();
      await full.then(() => sleep(1_000));
      return inUse.delete(user);
    };
    const options = { suite: 'pool', workers: 4, env: await envFor(`qa${index}.*`) };
    const runs = await Promise.all([1, 2].map(() => runSuite(runner, cluster.folder, options)));
    const output = runs.map((it) => it.output).join('\n');
    assert.deepEqual(output.match(/\d+ (passed|failed|error)/g)?.sort(), ['1 failed', '7 passed', '8 passed'], output);
    assert.doesNotMatch(output, /PSPWarning/);
    assert.deepEqual([twice, site.reuses], [[], 0]);
    for (const name of names) {
      const { sites, lock } = await psp.status(name);
      assert.deepEqual([sites['127.0.0.1'].health, lock], ['ok', undefined]);
    }
  });
}
