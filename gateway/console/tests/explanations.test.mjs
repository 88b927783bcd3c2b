// What the console tells a customer: why a login fails, which limit refuses agents, and what the audit log records.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { barriers } from './support/axe.mjs';
import { button, follow, navigate, row, sees, submit, visit } from './support/browser.mjs';
import { login, RARE, report, until } from './support/cluster.mjs';
import { setUp } from './support/fixture.mjs';

const { site, open } = RARE.skip ? {} : await setUp(1, ['--set', 'webhooks.allow=["127.0.0.1"]']);
const STAGING = 'staging.shop.example';
let tenants = 0;

/** A test with a tenant of its own, which has the login `shop` and the key `first`. */
function scenario(title, run) {
  test(title, RARE, async (t) => {
    const name = `team-${++tenants}`;
    const tenant = `/tenants/${name}`;
    await site.operator('POST', '/tenants', { name, plan: 'payg' });
    const { key } = await site.operator('POST', `${tenant}/keys`, { name: 'first', role: 'owner' });
    const api = site.api(key);
    const { id } = await api('PUT', '/sessions/@shop', login('1', { domain: STAGING }));
    const limit = (limits) =>
      site.operator('PATCH', tenant, { limits: { callsPerSecond: 100, burst: 1000, ...limits } });
    await run({ page: await open(t, { key }), api, id, tenant, limit });
  });
}

const today = async (api) => (await api('GET', '/usage')).days.at(-1).meters;

scenario('a login of staging is renewed at staging, without any visit', async ({ page, api }) => {
  const tracker = login('1', { name: '_ga', domain: '.shop.example', httpOnly: false }).cookies;
  async function check() {
    await visit(page, '/console/logins/@shop');
    assert.equal(await page.getByText('psp-edge login').textContent(), `npx --no psp-edge login shop ${STAGING}`);
  }
  for (const domain of [STAGING, `.${STAGING}`]) {
    const expires = Math.floor(Date.now() / 1000) + 7200;
    await api('PUT', '/sessions/@shop?replace=login', [...tracker, ...login('2', { domain, expires }).cookies]);
    await check();
  }
  await report(api, 'shop', 'ok');
  await api('PUT', '/sessions/@shop?replace=login', login('1', { domain: 'bank.example' }));
  await check();
});

scenario('a login says how agents treat each credential, and why', async ({ page, api }) => {
  const lists = { rotating: ['sid', 'cart=separate', 'app'], steady: ['app=framework', 'device', 'app=used;1;2;3'] };
  await api('PATCH', '/sessions/@shop/sites', { site: STAGING, ...lists });
  await visit(page, '/console/logins/@shop');
  await row(page, 'sid', 'Shared', 'the site replaces it on ordinary requests').waitFor();
  await row(page, 'app', 'Separate', "a web framework's session").waitFor();
  await row(page, 'cart', 'Separate', 'the option separate names it').waitFor();
  await row(page, 'device', 'Steady').waitFor();
  assert.deepEqual(await barriers(page, 'login'), []);
});

scenario('a login says what agents have seen, and a list promises nothing', async ({ page, api }) => {
  const url = `https://${STAGING}/orders`;
  const saw = (more) => api('POST', '/sessions/@shop/health', { site: STAGING, url, agent: '<xmp>ci', ...more });
  await follow(page, 'Logins');
  assert.doesNotMatch(await row(page, 'shop').innerText(), /logged in|work/i);
  await follow(page, 'shop');
  await sees(page, `"shop" at ${STAGING} has not expired yet`);
  await api(
    'PUT',
    '/sessions/@shop',
    [STAGING, 'ads.example'].flatMap((domain) => login('2', { domain }).cookies),
  );
  await saw({ status: 'ok' });
  await sees(page, 'It was last seen working');
  await row(page, 'shop.example', 'Seen working', 'just now').waitFor();
  await saw({ status: 'unknown', cause: 'unauthorized', inferred: true });
  await sees(page, `May be logged out of ${STAGING}`);
  await row(page, 'shop.example', 'May be logged out').waitFor();
  await sees(page, `psp-edge check --url ${url} shop`);
  await saw({ status: 'needs_login', cause: 'password_form' });
  await sees(page, `asked for a password at ${url}. Agent "<xmp>ci" with the API key "first" saw that`);
  await sees(page, `psp-edge login shop ${url}`);
  assert.deepEqual(await barriers(page, 'login'), []);
});

scenario('every page says that the calls of the day are used up, and only then', async ({ page, api, limit }) => {
  const notice = page.getByRole('alert').filter({ hasText: 'Agents are refused' });
  await limit({ callsPerDay: 20 });
  await until('loads are refused', async () => (await api.status('GET', '/sessions/@shop')) === 429);
  // Usage counts these calls, and the limit does not.
  for (let calls = 0; calls < 400; calls++) await api('GET', '/sessions/@shop/sites');
  await until('usage has the calls', async () => (await today(api)).calls >= 400);
  await page.reload();
  for (const path of ['', 'logins', 'logins/@shop', 'keys', 'usage']) {
    await navigate(page, `/console/${path}`);
    await sees(notice, 'midnight UTC');
  }
  assert.deepEqual(await barriers(page, 'daily limit'), []);
  await limit({ callsPerDay: 400 });
  await until('loads work', async () => (await api.status('GET', '/sessions/@shop')) === 200);
  const [probe] = await Promise.all([page.waitForResponse('**/reveal'), page.reload()]);
  assert.equal(probe.status(), 404);
  await navigate(page, '/console/keys');
  assert.equal(await notice.count(), 0);
});

scenario("every page names the other limits, and no error has an operator's command", async (given) => {
  const { page, api, limit, tenant } = given;
  const refusesMore = () =>
    until(
      'a new login is refused',
      async () => (await api.status('POST', '/sessions', { name: 'x', ...login('1') })) === 402,
    );
  await limit({ storedBytes: (await today(api)).storedBytes + 10 });
  await refusesMore();
  await visit(page, '/console/members');
  await sees(page, 'Storage is full');
  await limit({ liveSessions: 1 });
  await refusesMore();
  await visit(page, '/console/logins');
  await sees(page, /The plan is full: \d+ of 1 /);
  await button(page, 'Import a file').click();
  const file = { name: 'more.json', mimeType: 'application/json', buffer: Buffer.from(JSON.stringify(login('1'))) };
  await page.getByLabel('File', { exact: true }).setInputFiles(file);
  await submit(page, 'Import');
  assert.doesNotMatch(await page.getByRole('dialog').getByRole('alert').innerText(), /pspd/);
  await api('PATCH', '/tenant', { spendingCapMicroDollars: 0, spendingCapRefusesUse: true });
  await visit(page, '/console/keys');
  await sees(page, 'logins that were not used yet this month');
  await site.operator('PATCH', tenant, { suspended: true });
  await page.reload();
  assert.doesNotMatch(await page.getByText('is suspended').innerText(), /pspd/);
});

scenario('the audit log has sentences with names', async ({ page, api, id, tenant, limit }) => {
  await site.operator('PUT', `${tenant}/members`, { name: 'ada', role: 'owner' });
  const laptop = await api('POST', '/keys', { name: 'laptop', member: 'ada', role: 'owner' });
  const { version } = await api('GET', '/sessions/@shop/sites');
  await api('PUT', '/sessions/@shop', login('2'));
  await site.api(laptop.key)('POST', '/sessions/@shop/rollback', { to: version });
  await api('DELETE', `/keys/${(await api('POST', `/keys/${laptop.id}/rotate`, {})).id}`);
  await site.operator('DELETE', `${tenant}/members?name=ada`);
  await api('POST', '/keys', { name: 'ci, nightly', prefix: 'ci.*', noDelete: true });
  await api('POST', '/sessions/@shop/keys', {});
  await api('POST', '/invitations', { name: 'bob', role: 'reader' });
  await api('POST', '/sessions/@shop/lock', {});
  await api('DELETE', '/sessions/@shop/lock?force=true');
  const hook = await api('POST', '/webhooks', { url: `${site.url}/hook`, events: ['invoice.closed'] });
  await api('DELETE', `/webhooks/${hook.id}`);
  await api('PATCH', '/tenant', { spendingCapMicroDollars: 50e6, alertsMicroDollars: [5e6] });
  await site.operator('POST', `${tenant}/corrections`, { microDollars: -2e6, text: 'goodwill' });
  await limit({ liveSessions: 500 });
  const gone = await api('PUT', '/sessions/@gone', login('1'));
  await api('DELETE', '/sessions/@gone');
  await visit(page, '/console/audit');
  for (const sentence of [
    'The operator gave ada the role owner.',
    'ada (key “laptop”) rolled back the login shop.',
    'The key “first” rotated the key “laptop”.',
    'revoked the key “laptop”.',
    'removed the member ada.',
    'created the key “ci, nightly” with the role member for ci.*, which cannot delete.',
    'created a key with the role reader, named after the login shop.',
    'gave bob the role reader.',
    'broke the lock of the login shop.',
    'removed the webhook to 127.0.0.1',
    'set the spending cap to $50.00.',
    'set the spending alerts to $5.00.',
    'booked a correction of -$2.00: goodwill.',
    'live sessions 500',
    `deleted the login ${gone.id.slice(0, 8)}`,
  ])
    await sees(page, sentence);
  assert.doesNotMatch(await page.getByRole('table').innerText(), /[0-9a-f]{12}/);
  await row(page, 'rolled back').getByText('Record').click();
  await sees(page, id);
  assert.deepEqual(await barriers(page, 'audit'), []);
});

scenario('the audit log finds names beyond the lists and its own page', async ({ page, api }) => {
  const old = await api('POST', '/keys', { name: 'old' });
  for (let round = 0; round < 51; round++) {
    await site.api(old.key)('DELETE', '/sessions/@shop');
    await site.api(old.key)('POST', '/sessions/@shop/undelete');
  }
  await until('the log has them', async () => (await api('GET', '/audit/records')).of > 103);
  // As a day after the key has ended, in a tenant with many logins.
  await page.route('**/api/v2/keys', (route) => route.fulfill({ json: { keys: [] } }));
  await page.route('**/api/v2/search*', (route) => route.fulfill({ json: { sessions: [], nextCursor: 'more' } }));
  await visit(page, '/console/audit');
  await sees(page, 'The key “old” undeleted the login shop.');
});
