// Allowed hosts, agents' calls and the role `agent`, with a real worker. SHOTS may name a folder for pictures.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { startWorker } from '../../clients/tests/support/worker.mjs';
import { barriers } from './support/axe.mjs';
import { button, follow, LOOKS, row, sees, setLook, settled, submit, takeSecret, visit } from './support/browser.mjs';
import { login } from './support/cluster.mjs';
import { setUp } from './support/fixture.mjs';
import { listen } from './support/proxy.mjs';

const { SHOTS } = process.env;
const LONG_HOST = `${'a'.repeat(60)}.${'b'.repeat(60)}.test`;
const OWN_SITES = ['*.shop.test', 'shop.test'];

const shop = await listen(({ url }, response) => {
  response.writeHead(url === '/orders' ? 200 : 404, { 'Content-Type': 'text/html' }).end('<h1>Shop</h1>');
});
after(shop.stop);
after(() => worker.kill());
const { site, open } = await setUp(1, ['--browsers']);
const worker = await startWorker(site, { args: ['--browsers=2', '--allow=127.0.0.1'] });
const owner = site.api(site.keys.enterprise);

/** The worker resolves every name in `.test` to the shop. */
const urlAt = (host, path) => shop.url.replace('127.0.0.1', host) + path;
const makeKey = async (name, role) => (await owner('POST', '/keys', { name, role })).key;
const allow = (name, hosts) => owner('PUT', `/sessions/@${name}/hosts`, { hosts });
const allowedOf = async (name) => (await owner('GET', `/sessions/@${name}/hosts`)).allowed;
const table = (page, name) => page.getByRole('table', { name, exact: true });
const closed = (page) => page.getByRole('dialog').waitFor({ state: 'detached' });
const agentTabs = (page) => page.getByRole('link', { name: /^(Allowed hosts|Agent calls)$/ });

/** Saves a login to shop.test, with a list of allowed hosts if one is given. */
async function save(name, hosts) {
  await owner('PUT', `/sessions/@${name}`, login('a-secret-of-the-shop', { domain: 'shop.test', secure: false }));
  if (hosts) await allow(name, hosts);
}

/** Checks the page for barriers on a desktop and on a phone. */
async function inspect(page, name) {
  await settled(page);
  for (const look of process.env.RARE ? Object.keys(LOOKS).reverse() : ['dark-narrow', 'light-wide']) {
    await setLook(page, look);
    if (SHOTS) await page.screenshot({ path: join(SHOTS, `${name}-${look}.png`), fullPage: true });
    assert.deepEqual(await barriers(page, `${name}, ${look}`, { keepsLook: true }), []);
  }
}

/** Keeps the page's view of a list as it is, until the person clicks a button that changes the list. */
async function freezeHosts(page, name) {
  const json = await owner('GET', `/sessions/@${name}/hosts`);
  await page.evaluate(() => {
    window.isFrozen = true;
    const thaw = ({ target }) => (window.isFrozen &&= !['Remove', 'Allow hosts'].includes(target.textContent));
    addEventListener('click', thaw, { capture: true });
  });
  await page.route('**/hosts', async (route) => {
    await ((await page.evaluate(() => window.isFrozen)) ? route.fulfill({ json }) : route.continue());
  });
}

test('a member creates a list from the proposals, changes it and drops it, and the audit log says so', async (t) => {
  await save('list');
  await owner('POST', '/sessions/@list/hosts', { contacted: ['id.provider.test', 'tracker.test'] });
  const page = await open(t, { key: await makeKey('ada', 'member') });
  await visit(page, '/console/logins/@list');
  await follow(page, 'Allowed hosts');
  await sees(page, 'No list: every host is reachable');
  await inspect(page, 'no-list');

  await button(page, 'Create a list').click();
  await inspect(page, 'proposals');
  await page.getByLabel('id.provider.test').check();
  await submit(page, 'Allow hosts', { 'Other hosts': 'api.test, no!host' });
  await sees(page.getByRole('alert'), 'no!host');
  assert.equal(await allowedOf('list'), null);
  await submit(page, 'Allow hosts', { 'Other hosts': 'api.test, https://CDN.test/logo.png' });
  await closed(page);
  assert.deepEqual(await allowedOf('list'), ['*.shop.test', 'api.test', 'cdn.test', 'id.provider.test', 'shop.test']);

  await button(page, 'Remove *.shop.test').click();
  await row(page, '*.shop.test').waitFor({ state: 'detached' });
  await button(page, 'Add hosts').click();
  await submit(page, 'Allow hosts', { 'Other hosts': 'new.test' });
  await closed(page);
  assert.deepEqual(await allowedOf('list'), ['api.test', 'cdn.test', 'id.provider.test', 'new.test', 'shop.test']);

  await button(page, 'Drop the list').click();
  await submit(page, 'Cancel');
  assert.notEqual(await allowedOf('list'), null);
  await button(page, 'Drop the list').click();
  await submit(page, 'Drop list');
  await sees(page, 'No list: every host is reachable');
  assert.equal(await allowedOf('list'), null);

  const audit = await open(t, { key: site.keys.enterprise });
  await visit(audit, '/console/audit');
  await sees(audit, 'The key “ada” set the allowed hosts of the login list.');
  await sees(audit, 'The key “ada” dropped the list of allowed hosts of the login list.');
});

test('a change keeps what another person has changed since the page read the list', async (t) => {
  await save('shared', ['mine.test', 'removed.test', 'shop.test']);
  const page = await open(t, { key: site.keys.enterprise });
  await visit(page, '/console/logins/@shared?tab=hosts');
  await sees(page, 'removed.test');
  await freezeHosts(page, 'shared');
  await allow('shared', ['added.test', 'mine.test', 'shop.test']);
  await button(page, 'Remove mine.test').click();
  await row(page, 'mine.test').waitFor({ state: 'detached' });
  assert.deepEqual(await allowedOf('shared'), ['added.test', 'shop.test']);

  await button(page, 'Add hosts').click();
  await owner('DELETE', '/sessions/@shared/hosts');
  await submit(page, 'Allow hosts', { 'Other hosts': 'late.test' });
  await sees(page, 'The list was dropped meanwhile');
  assert.equal(await allowedOf('shared'), null);
});

test("an owner makes an agent's key, allows a host that it was refused, and watches its calls", async (t) => {
  await save('shop', OWN_SITES);
  const page = await open(t, { key: site.keys.enterprise });
  await page.getByRole('link', { name: 'Browsers' }).waitFor();
  await follow(page, 'API keys');
  await button(page, 'New key').click();
  await page.getByLabel('Role').selectOption('agent');
  await sees(page, /cannot export a login.*still acts as the person/);
  await inspect(page, 'new-key');
  await submit(page, 'Create key', { Name: 'buyer' });
  const key = await takeSecret(page);
  await row(page, 'buyer', 'agent', 'cannot export').waitFor();
  const fetchStatus = (key, url) => site.api(key).status('POST', '/sessions/@shop/fetch', { url });

  await visit(page, '/console/logins/@shop?tab=hosts');
  assert.equal(await fetchStatus(key, urlAt('partner.test', '/orders')), 403);
  assert.equal(await fetchStatus(key, urlAt(LONG_HOST, `/${'long/'.repeat(30)}`)), 403);
  await sees(table(page, 'Refused hosts'), LONG_HOST);
  await sees(page, 'A page can ask for any host');
  assert.equal(await page.locator('table a').count(), 0);
  await inspect(page, 'hosts');
  await button(page, 'Allow partner.test').click();
  await submit(page, 'Allow host');
  await sees(table(page, 'Allowed hosts'), 'partner.test');
  assert.equal(await row(table(page, 'Refused hosts'), 'partner.test').count(), 0);

  await follow(page, 'Agent calls');
  await row(page, 'buyer', 'fetch', 'partner.test', 'Refused').waitFor();
  assert.equal(await fetchStatus(key, urlAt('partner.test', '/orders')), 200);
  const clerk = await makeKey(`<xmp>clerk</xmp>${' of the shop'.repeat(6)}`, 'agent');
  assert.equal(await fetchStatus(clerk, urlAt('shop.test', '/missing')), 200);
  const params = { name: 'open', arguments: { url: urlAt('shop.test', '/orders') } };
  const response = await fetch(await page.locator('section .copy code').textContent(), {
    method: 'POST',
    headers: {
      Authorization: `Bearer ${key}`,
      Accept: 'application/json, text/event-stream',
      'Content-Type': 'application/json',
    },
    body: JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'tools/call', params }),
  });
  assert.match(await response.text(), /heading \\"Shop/);
  await row(page, 'buyer', 'open', 'shop.test', '/orders', 'Done').waitFor();
  await row(page, 'buyer', 'fetch', 'partner.test', '/orders', 'Done').getByText('200', { exact: true }).waitFor();
  assert.equal(await page.locator('table a, xmp').count(), 0);
  await inspect(page, 'calls');

  const label = await page.getByRole('option', { name: /clerk/ }).textContent();
  await page.getByLabel('Key', { exact: true }).selectOption({ label });
  await row(page, 'buyer').first().waitFor({ state: 'detached' });
  await row(page, '<xmp>clerk</xmp>', '/missing').getByText('404', { exact: true }).waitFor();
});

test('a refused host is never a pattern, which Allow would turn into many hosts', async () => {
  await save('pattern', OWN_SITES);
  await owner('POST', '/sessions/@pattern/hosts', { refused: ['*.reported.test', 'plain.test'] });
  await owner.status('POST', '/sessions/@pattern/fetch', { url: urlAt('*.test', '/') });
  const { refused } = await owner('GET', '/sessions/@pattern/hosts');
  assert.deepEqual(
    refused.map(({ host }) => host),
    ['plain.test'],
  );
});

test('a reader sees the list and the refusals, and can change nothing', async (t) => {
  await save('read', OWN_SITES);
  await owner('POST', '/sessions/@read/hosts', { refused: ['tracker.test'] });
  const page = await open(t, { key: await makeKey('auditor', 'reader') });
  await visit(page, '/console/logins/@read');
  await follow(page, 'Allowed hosts');
  await sees(table(page, 'Allowed hosts'), '*.shop.test');
  await sees(table(page, 'Refused hosts'), 'tracker.test');
  assert.equal(await page.locator('#content section').getByRole('button').count(), 0);
  await follow(page, 'Agent calls');
  await sees(page, 'No calls yet');
});

test("a member cannot be given the role agent, and the operator sees such a key's limits", async (t) => {
  await owner('PUT', '/members', { name: 'grace', role: 'member' });
  const page = await open(t, { key: site.keys.enterprise });
  await page.getByRole('link', { name: 'Browsers' }).waitFor();
  await follow(page, 'Members');
  for (const opener of [button(page, 'Invite'), button(row(page, 'grace'), 'Change role')]) {
    await opener.click();
    const roles = await page.getByRole('dialog').getByRole('option').allTextContents();
    assert.deepEqual(roles, ['Billing', 'Reader', 'Member', 'Owner']);
    await submit(page, 'Cancel');
  }
  await makeKey('robot', 'agent');
  const operator = await open(t, { url: site.adminUrl, key: site.operatorKey });
  await visit(operator, '/console/tenants/enterprise');
  await row(operator, 'robot', 'agent', 'cannot export').waitFor();
});

test('the tabs say that an upgrade is not complete, and are absent without hosted browsers', async (t) => {
  await save('early');
  const page = await open(t, { key: site.keys.enterprise });
  // A fresh cluster writes the newest format.
  const json = { code: 'upgrading', error: 'The cluster writes an older format.' };
  await page.route(/\/(hosts|calls)$/, (route) =>
    route.fulfill({ status: 503, headers: { 'Retry-After': '60' }, json }),
  );
  for (const tab of ['hosts', 'calls']) {
    await visit(page, `/console/logins/@early?tab=${tab}`);
    await sees(page, 'This needs the cluster’s upgrade to be complete');
    assert.equal(await page.getByText(/Create a list|MCP address/).count(), 0);
  }
  assert.equal(await agentTabs(page).count(), 2);

  await page.route('**/api/v2/browsers', (route) => route.fulfill({ json: { browsers: [], count: 0 } }));
  await visit(page, '/console/logins/@early?tab=hosts');
  await table(page, 'Sites').waitFor();
  assert.equal(await agentTabs(page).count(), 0);
});
