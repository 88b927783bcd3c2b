// History and rollback through the package and the command line, with a real node and a real browser.
// With `.ci/clients rare`, the logged-out agent saves 1,000 times.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { chromium } from 'playwright';
import { PSP, SessionNotFoundError, VersionMismatchError } from '../js/dist/index.js';
import { SITE, storage } from './sharing/scripted.mjs';
import { startCluster } from './support/cluster.mjs';
import { run } from './support/programs.mjs';
import { startSite } from './support/site.mjs';

const SAVES = process.env.RARE ? 1_000 : 10;
const { env, folder, stop } = await startCluster(1);
after(stop);
const client = () => new PSP({ endpoint: env.PSP_ENDPOINT, apiKey: env.PSP_API_KEY, onWarning() {} });
const psp = client();

test(`after ${SAVES} saves of a logged-out agent, last-good gives a browser its login back`, async (t) => {
  const site = await startSite();
  t.after(site.stop);
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  t.after(() => browser.close());
  const partsOfLogin = async (context) => {
    await (await context.newPage()).goto(site.url);
    return site.visits.at(-1);
  };
  const loaded = async () => browser.newContext({ storageState: await psp.load('shop') });
  const whole = await psp.use('shop', browser, {
    url: site.url,
    check: (page) => page.evaluate('localStorage.token !== undefined'),
    login: (page) => page.goto(`${site.url}/login`),
  }, partsOfLogin);
  assert.deepEqual(whole.slice(0, 3), ['cookies', 'localStorage', 'IndexedDB']);

  const [agent, loggedOut] = [client(), await browser.newContext()];
  for (let save = 0; save < SAVES; save++) {
    await loggedOut.addCookies([{ name: 'visitor', value: `guest-${save}`, url: site.url, httpOnly: true }]);
    await agent.save('shop', await loggedOut.storageState());
  }
  assert.deepEqual(await partsOfLogin(await loaded()), []);
  const versions = await psp.history('shop');
  assert.deepEqual([versions[0].version, versions.at(-1).goodFor], [`1.${SAVES + 1}`, ['127.0.0.1']]);

  const { restored, etag, warnings } = await psp.rollback('shop', 'last-good');
  assert.deepEqual([restored, warnings], [{ '127.0.0.1': '1.1' }, []]);
  assert.deepEqual(await partsOfLogin(await loaded()), whole);
  const changes = await psp.changes('shop', etag);
  assert.deepEqual(changes.sites['127.0.0.1'].added.map(({ name }) => name), ['login', 'theme', 'token', 'shop']);
  assert.ok(!JSON.stringify([changes, versions]).includes(site.secret));
});

test('a rollback respects locks and conditions, and refuses unknown options', async () => {
  const first = await psp.save('cart', storage({ cart: 'tea' }));
  await psp.save('cart', storage({ cart: 'milk' }));
  for (const wrong of [[], [1.1], [new Date(NaN)], ['1.1', { site: SITE }], ['1.1', { sites: [] }]]) {
    await assert.rejects(psp.rollback('cart', ...wrong), { code: 'invalid_argument' });
  }
  await assert.rejects(psp.rollback('cart', '1.1', [SITE]), /must be an object, with any of \{ sites,/);
  await assert.rejects(psp.changes('cart', '../1.1'), { code: 'invalid_argument' });
  await assert.rejects(psp.rollback('free', '1.1'), SessionNotFoundError);
  await assert.rejects(psp.rollback('cart', '1.1', { ifMatch: first.etag }), VersionMismatchError);
  await psp.lock('cart', async () => {
    await assert.rejects(client().rollback('cart', '1.1'), { code: 'locked' });
    await psp.rollback('cart', first.etag);
  });
  assert.deepEqual(await psp.load('cart'), storage({ cart: 'tea' }));
  const [[{ by }], [{ key }]] = [await psp.history('cart'), await psp.activity('cart')];
  assert.equal(key, by.key);
});

test('a deleted login is undeleted, and a live one only warns', async () => {
  await psp.save('gone', storage({ cart: 'tea' }));
  await psp.delete('gone');
  await assert.rejects(psp.history('gone'), /`undelete`/);
  assert.deepEqual(await psp.undelete('gone'), []);
  assert.deepEqual(await psp.load('gone'), storage({ cart: 'tea' }));
  assert.match((await psp.lock('gone', () => psp.undelete('gone')))[0], /nothing was restored/);
  await assert.rejects(psp.undelete('free'), /7 days/);
});

test('the command line lists versions and changes, and goes back', async () => {
  const session = (line) => run([process.env.PSPD, 'session', ...line.split(' ')], { cwd: folder, env });
  for (const cart of ['tea', 'milk']) await psp.save('list', storage({ cart }));
  assert.match(await session('history list --changes 1.2'), /changed +localStorage +https:\/\/shop.example +cart\n/);
  assert.match(await session(`rollback list --to 1.1 --site ${SITE}`), /shop.example is now as in 1.1/);
  assert.match(await session('history list'), /1\.3 .* shop.example .* current,rollback to 1\.1\n +1\.2 /);
});

test('changes explains the etag of an earlier session of the name', async () => {
  const { etag } = await psp.save('again', storage({ cart: 'tea' }));
  await psp.delete('again');
  await psp.save('again', storage({ cart: 'milk' }));
  const message = /etag.* another session/;
  await assert.rejects(psp.changes('again', etag), { name: 'SessionNotFoundError', message });
  await assert.rejects(psp.changes('again', '1.1', { since: etag }), { code: 'revision_not_found', message });
  await assert.rejects(psp.changes('free', '1.1'), /save it first/);
});

test('a save of the result of get suggests its state', async () => {
  await psp.save('original', storage({ cart: 'tea' }));
  const loaded = await psp.get('original');
  await assert.rejects(psp.save('copy', loaded), /`\.state`/);
  await psp.save('copy', loaded.state);
});
