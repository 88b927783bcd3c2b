// A team's day on three nodes behind a proxy. The node that serves the page's stream dies in the middle of it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { button, follow, row, sees, submit, takeSecret } from './support/browser.mjs';
import { login, report, until } from './support/cluster.mjs';
import { setUp } from './support/fixture.mjs';

const { site, open } = await setUp(3);
const agent = site.api(site.keys.payg);
const storedValue = async () => (await agent('GET', '/sessions/@shop?format=playwright')).cookies[0].value;
const GOOD = 'the-good-token';

async function drop(page, state) {
  const dataTransfer = await page.evaluateHandle((state) => {
    const transfer = new DataTransfer();
    transfer.items.add(new File([JSON.stringify({ ...state, origins: [] })], 'shop.json'));
    return transfer;
  }, state);
  await page.dispatchEvent('main', 'drop', { dataTransfer });
  await submit(page, 'Import');
}

async function importFile(page) {
  await sees(page, 'No logins yet');
  await drop(page, login(GOOD));
  await submit(page, 'Close');
  await drop(page, { cookies: [] });
  await sees(page, 'has no cookies and no storage');
  await submit(page, 'Cancel');
  assert.equal(await storedValue(), GOOD);
}

async function rollBack(page) {
  await follow(page, 'shop');
  await sees(page, 'Not logged in to shop.example');
  await button(page, 'Restore last good version').click();
  await submit(page, 'Roll back');
  await submit(page, 'Close');
  assert.equal(await storedValue(), GOOD);
}

async function reveal(page, answers) {
  await follow(page, 'Values');
  await row(page, 'sid').waitFor();
  assert.ok(answers.some((text) => text.includes('"sid"')));
  assert.ok(!answers.some((text) => text.includes(GOOD)), 'no answer has the value before the click');
  await button(page, 'Show the value of sid').click();
  await sees(page, GOOD);
  await follow(page, 'Audit log');
  await row(page, 'viewed a cookie value of the login shop').waitFor();
}

async function makeAndRevokeKey(page) {
  await follow(page, 'API keys');
  await button(page, 'New key').click();
  await submit(page, 'Create key', { Name: 'crawler' });
  const crawler = site.api(await takeSecret(page));
  assert.equal(await crawler.status('GET', '/sessions/@shop'), 200);
  await button(row(page, 'crawler'), 'Revoke').click();
  await submit(page, 'Revoke key');
  await sees(page, '1 node did not answer');
  await submit(page, 'Close');
  assert.equal(await crawler.status('GET', '/sessions/@shop'), 401);
}

async function invite(page, colleague) {
  await follow(page, 'Members');
  await button(page, 'Invite').click();
  await submit(page, 'Create invitation', { 'E-mail or name': 'ada@example.com', Role: 'reader' });
  const link = await takeSecret(page);
  await colleague.goto(link);
  await button(colleague, 'Accept invitation').click();
  const ada = site.api(await takeSecret(colleague));
  await sees(colleague.getByRole('banner'), 'ada@example.com');
  assert.equal(await ada.status('GET', '/sessions/@shop'), 200);
  assert.equal(await ada.status('DELETE', '/sessions/@shop'), 403);
  await colleague.goto(link);
  await colleague.getByRole('alert').waitFor();
  assert.equal(await button(colleague, 'Accept invitation').count(), 0);
}

async function readInvoice(page) {
  const month = new Date().toISOString().slice(0, 7);
  await until('the login is billed', async () => (await agent('GET', `/invoices/${month}`)).activeSessions === 1);
  await follow(page, 'Invoices');
  await row(page, 'Active logins', '$0.01').waitFor();
  await page.emulateMedia({ media: 'print' });
  await page.getByRole('navigation').waitFor({ state: 'hidden' });
  await sees(page, 'Total so far $0.01');
  await page.emulateMedia({ media: 'screen' });
}

async function deleteAndErase(page) {
  await page.goto('/console/logins/@shop');
  await button(page, 'Delete').click();
  await submit(page, 'Delete login');
  await sees(page, 'This login was deleted');
  assert.equal(await agent.status('GET', '/sessions/@shop'), 404);
  await button(page, 'Undelete').click();
  await follow(page, 'Details');
  assert.equal(await storedValue(), GOOD);
  await button(page, 'Erase').click();
  await submit(page, 'Erase for good', { 'Type shop to confirm': 'shop' });
  await sees(page, 'This login was erased');
  assert.equal(await agent.status('POST', '/sessions/@shop/undelete'), 404);
}

test("the tenant's pages go on when a node dies, and the operator's show it", async (t) => {
  const operator = await open(t, { url: site.adminUrl, key: site.operatorKey });
  await sees(operator, /Nodes that answer\s*3 of 3/);
  const page = await open(t, { key: site.keys.payg });
  const answers = [];
  let streaming;
  page.on('response', async (response) => {
    if (response.url().endsWith('/events')) streaming = Number(response.headers()['x-target']);
    else if (response.url().includes('/api/')) answers.push(await response.text().catch(() => ''));
  });
  await follow(page, 'Logins');
  await importFile(page);
  await report(agent, 'shop', 'ok');
  await row(page, 'shop', 'Not expired').waitFor();

  await sees(page, /^Live$/);
  const killed = streaming;
  await site.dev('node', 'kill', String(killed));
  await agent('PUT', '/sessions/@shop', login('logged-out'));
  await until('another node serves the stream', () => streaming !== killed);
  await sees(page, /^Live$/);
  await report(agent, 'shop', 'needs_login');
  // Without the stream, the page would ask again only after 30 seconds.
  await row(page, 'shop', 'Needs login').waitFor({ timeout: 15_000 });

  await sees(operator, `Node ${killed + 1} does not answer`);
  assert.equal(await operator.getByText('No problem found').count(), 0);
  await follow(operator, 'Shards');
  await row(operator, 'r0-s0', 'no answer').getByText('leader', { exact: true }).waitFor();

  await rollBack(page);
  await reveal(page, answers);
  await makeAndRevokeKey(page);
  await invite(page, await open(t));
  await readInvoice(page);
  await deleteAndErase(page);
});
