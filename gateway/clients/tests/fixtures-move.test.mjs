// A Playwright Test project with a setup project and two roles follows the guide, and keeps its results.

import assert from 'node:assert/strict';
import { cp, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { startSite } from './fixtures/site.mjs';
import { Reader } from './guides/reader.mjs';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS } from './support/programs.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };

/** The status of each test of the last run, without the setup project. */
async function resultsIn(project) {
  const specsOf = ({ specs = [], suites = [] }) => [...specs, ...suites.flatMap(specsOf)];
  const specs = specsOf(JSON.parse(await readFile(join(project, 'results.json'), 'utf8')));
  return specs
    .filter(({ tests }) => tests[0].projectName !== 'setup')
    .map(({ file, title, tests }) => `${file}: ${title}: ${tests[0].results[0].status}`);
}

test('guides/replace-a-setup-project.md keeps the results of a project', RARE, async (t) => {
  const cluster = await startCluster(1);
  t.after(() => cluster.stop());
  const site = await startSite();
  t.after(site.stop);
  const reader = new Reader({
    page: 'guides/replace-a-setup-project.md',
    language: 'js',
    home: join(cluster.folder, 'reader'),
    env: { ...cluster.env, SITE: site.url, SHOP_PASSWORD: site.password },
    replacements: {},
  });
  await reader.prepare();
  await cp(join(CLIENTS, 'tests/fixtures/existing-project'), reader.cwd, { recursive: true });

  await reader.shell('npx playwright test');
  const before = await resultsIn(reader.cwd);
  assert.equal(before.length, 8);
  site.signIns.length = 0;

  await reader.follow();
  assert.deepEqual(await resultsIn(reader.cwd), before);
  assert.deepEqual(site.signIns, ['admin', 'viewer']);
});
