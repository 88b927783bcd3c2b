// The operator's page of scheduled backups.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { barriers } from './support/axe.mjs';
import { follow, row, sees, visit } from './support/browser.mjs';
import { login, until } from './support/cluster.mjs';
import { setUp } from './support/fixture.mjs';

const { site, open } = await setUp(1);

test('the operator sets up backups, and sees the first one and a later failure', async (t) => {
  const page = await open(t, { url: site.adminUrl, key: site.operatorKey });
  await follow(page, 'Backups');
  await sees(page, 'Scheduled backups are not set up');

  await site.api(site.keys.payg)('PUT', '/sessions/@shop', login('1'));
  await site.restart({ args: ['--set', `backup.to=${join(site.folder, 'backups')}`] });
  await until('a backup is verified', async () => (await site.operator('GET', '/backups')).runs.verify.lastSuccess);
  const json = await site.operator('GET', '/backups');
  const [first] = json.runs.sets;
  await visit(page, '/console/backups');
  await sees(page, /The last verified backup began .+; the next one is due in/);
  const cell = (label) => row(page, first.set).locator(`td[data-label=${label}]`).textContent();
  assert.deepEqual([await cell('State'), await cell('Sessions')], ['whole', '1']);
  assert.deepEqual(await barriers(page, 'backups'), []);

  // A real second run would take a minute to become due.
  json.runs.sets.push({ ...first, set: 'newer', whole: false });
  json.runs.create.error = 'a shard is missing';
  await page.route('**/admin/v1/backups', (route) => route.fulfill({ json }));
  await visit(page, '/console/backups');
  await sees(page, 'a shard is missing');
  assert.match(await page.locator('tbody tr').first().textContent(), /^newer.*not whole/);
  await visit(page, '/console');
  await sees(page, 'Creating a backup has failed');
});
