// Both consoles while a region is cut off. The test is rare: `.ci/console rare`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { barriers } from './support/axe.mjs';
import { follow, row, sees } from './support/browser.mjs';
import { client, login, RARE, report, until } from './support/cluster.mjs';
import { setUp } from './support/fixture.mjs';

// The region stays silent without being declared lost.
const options = ['--regions', 'eu,us,ap', '--rtt', 'eu-us=2,eu-ap=2,us-ap=2', '--set', 'cluster.failover_after=5m'];
const { site, open } = RARE.skip ? {} : await setUp(1, options);
const links = async (change) => {
  for (const link of ['eu-ap', 'us-ap']) await site.dev('link', change, link);
};

test('both consoles name a region that is away, and go on without it', RARE, async (t) => {
  // With its plan's copies, the tenant would miss nothing.
  await site.operator('PATCH', '/tenants/payg', { copies: null });
  const key = site.keys.payg;
  const { id } = await site.api(key)('PUT', '/sessions/@near', login('1'));
  await report(site.api(key), 'near', 'ok');
  await client(site.nodes[2].http, key)('PUT', '/api/v2/sessions/@far', login('2'));
  const operator = await open(t, { url: site.adminUrl, key: site.operatorKey });

  await links('cut');
  await sees(operator, 'Region ap does not answer');
  await sees(operator, 'pspd region failover ap');
  assert.deepEqual(await barriers(operator, 'health'), []);
  const page = await open(t, { key });
  await sees(page, 'A region is away: ap');
  await page.goto(`/console/logins/${id}`);
  await sees(page, 'Seen working at shop.example');
  await follow(page, 'Logins');
  await row(page, 'near').waitFor();
  await sees(page, 'This list is incomplete');
  assert.deepEqual(await barriers(page, 'logins'), []);

  await links('heal');
  await row(operator, 'ap', 'well').waitFor();
  await until('the far login is back', () => row(page, 'far').isVisible());
  await until('the notice is gone', async () => !(await page.getByText('A region is away').count()));
});
