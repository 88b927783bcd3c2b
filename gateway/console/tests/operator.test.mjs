// The operator's pages over plain HTTP and under a host name, as in a private network. That is no secure context.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { barriers } from './support/axe.mjs';
import { button, follow, sees, statusFrom, submit, takeSecret, visit } from './support/browser.mjs';
import { RARE, until } from './support/cluster.mjs';
import { setUp } from './support/fixture.mjs';

const { site, open } = await setUp(3);
const openOperator = (t) => open(t, { url: 'http://admin.test', proxy: site.adminUrl, key: site.operatorKey });
const hasPhases = (phases) =>
  until(phases, async () => (await site.operator('GET', '/cluster')).nodes.map((node) => node.phase).join() === phases);

test('the operator makes a tenant with a key, changes its plan, and suspends it', async (t) => {
  const page = await openOperator(t);
  assert.equal(await page.evaluate(() => isSecureContext), false);
  await follow(page, 'Tenants');
  await button(page, 'New tenant').click();
  await submit(page, 'Create tenant', { Name: 'Not valid', Plan: 'free' });
  await page.getByRole('dialog').getByRole('alert').waitFor();
  assert.deepEqual(await barriers(page, 'new tenant'), []);
  await submit(page, 'Create tenant', { Name: 'acme' });
  await button(page, 'New owner key').click();
  await submit(page, 'Create key');
  await submit(page, 'Copy');
  await button(page, 'Copied').waitFor();
  const acme = site.api(await takeSecret(page));
  const keyWorks = (works) =>
    until(`the key works: ${works}`, async () => ((await acme.status('GET', '/keys')) === 200) === works);
  assert.equal((await acme('GET', '/tenant')).plan, 'free');

  await button(page, 'Change plan').click();
  await submit(page, 'Change plan', { Plan: 'payg' });
  await until('the plan has changed', async () => (await acme('GET', '/tenant')).plan === 'payg');
  await button(page, 'Suspend').click();
  await submit(page, 'Suspend', { 'Type acme to confirm': 'acme' });
  await keyWorks(false);
  await button(page, 'Resume').click();
  await submit(page, 'Resume');
  await keyWorks(true);
  await button(page, 'Revoke admin').click();
  await submit(page, 'Revoke');
  await sees(page, 'No key yet');
  await keyWorks(false);
});

test('nodes are drained and undrained, but not the last one that could lead', async (t) => {
  const page = await openOperator(t);
  const change = async (verb, id) => {
    await button(page, `${verb} node ${id}`).click();
    await submit(page, verb);
  };
  await follow(page, 'Nodes');
  await change('Drain', 3);
  await sees(page, 'Node 3 is drained and can be stopped');
  await change('Drain', 2);
  await change('Drain', 1);
  await sees(page.getByRole('dialog').getByRole('alert'), /lead/);
  await submit(page, 'Cancel');
  await hasPhases('active,draining,draining');
  await change('Undrain', 2);
  await change('Undrain', 3);
  await hasPhases('active,active,active');

  // A program needs no key for a drain. The proxy also stands for the other port.
  const foreign = await page.context().newPage();
  await foreign.goto('http://admin.test:8080/livez');
  const drain = 'http://admin.test/admin/v1/nodes/3/drain';
  await foreign.evaluate((url) => fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include' }), drain);
  await foreign.close();
  assert.equal(await statusFrom(page, 'DELETE', '/admin/v1/nodes/3'), 403);
  await button(page, 'Sign out').click();
  await button(page, 'Sign in').waitFor();
  assert.equal(await statusFrom(page, 'GET', '/admin/v1/tenants'), 401);
  assert.ok([401, 403].includes(await statusFrom(page, 'POST', '/admin/v1/nodes/3/drain')));
  await hasPhases('active,active,active');
});

test('a split is shown with its step, and the next one with what it waits for', async (t) => {
  const page = await openOperator(t);
  await follow(page, 'Shards');
  await sees(page, 'Moves in progress');
  const table = page.getByRole('table', { name: 'Splits' });
  assert.equal(await table.count(), 0);

  // A real split of an empty shard ends between two questions of the page.
  const json = await site.operator('GET', '/cluster');
  const [region] = json.regions;
  const { region: number, shards } = region;
  Object.assign(region, { wanted_shards: 24, splitting: { parent: 0, child: shards, step: 'counting' } });
  await page.route('**/admin/v1/cluster', (route) => route.fulfill({ json }));
  await sees(table, `r${number}-s0 gives half of its slots to r${number}-s${shards} counting`);
  await sees(table, `${shards}, growing to 24`);
  assert.deepEqual(await barriers(page, 'splits'), []);
  Object.assign(region, { splitting: null, split_obstacle: 'node 3 is silent' });
  await sees(table, 'The next split waits while node 3 is silent.');
  await visit(page, '/console');
  await sees(page, `${shards}, growing to 24`);
});

test('the autoscaler gives its reason, and a new node gets replicas', RARE, async (t) => {
  const page = await openOperator(t);
  await follow(page, 'Scaling');
  await sees(page, 'edges are not scaled');
  await page.getByRole('meter', { name: 'Disk of node 3' }).waitFor();
  assert.deepEqual(await barriers(page, 'scaling'), []);
  await follow(page, 'Shards');
  // Empty shards can move between two polls of the page, so it gets a status that was taken during a move.
  let json;
  const isArriving = (group) => group.target_replicas.includes(4) && !group.replicas.includes(4);
  const isMoving = async () => (json = await site.operator('GET', '/cluster')).placement.some(isArriving);
  await Promise.all([site.dev('node', 'add'), until('a replica moves', isMoving)]);
  await page.route('**/admin/v1/cluster', (route) => route.fulfill({ json }));
  await sees(page.getByRole('table', { name: 'Moves' }), 'Node 4');
  await page.unroute('**/admin/v1/cluster');
  await until('the moves end', () => page.getByText('Every replica is where it should be').isVisible());
  await sees(page.locator('td[data-label="Node 4"]'), /follower|leader/);
});

test('the page says when no node answers', RARE, async (t) => {
  const page = await openOperator(t);
  await sees(page, 'Nodes that answer');
  await page.context().setOffline(true);
  await sees(page, 'This may be out of date');
  assert.equal(await page.getByText('No problem found').count(), 0);
});
