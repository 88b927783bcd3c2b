// Refresh requests to hosts that Playwright does not reach as the browser does. These tests are rare.

import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { chromium } from 'playwright';
import { logInAtNewSite } from './sharing/logged-in.mjs';
import { open } from './sharing/visitors.mjs';
import { startCluster } from './support/cluster.mjs';
import './support/programs.mjs';
import { startRotatingSite } from './support/rotating-site.mjs';

describe('with a browser', { skip: !process.env.RARE && 'part of `make full`' }, () => {
  let cluster, browser;
  before(async () => {
    cluster = await startCluster(1);
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  });
  after(async () => {
    await browser?.close();
    await cluster?.stop();
  });

  const loggedIn = (t, mode) => logInAtNewSite(t, { cluster, browser }, mode);

  for (const mode of ['cookies', 'localStorage']) {
    test(`a refresh reaches a host below localhost, with tokens in ${mode}`, async (t) => {
      const [{ psp, warnings }, site] = [await loggedIn(t), await startRotatingSite(mode, 'shop.localhost')];
      t.after(site.stop);
      const work = async (context) => {
        const page = await open(context, site);
        for (const path of ['/api/refresh', '/api/moved']) assert.ok(await page.evaluate(`getTokens('${path}')`));
        // This request spends no token.
        assert.ok(await page.evaluate("fetch('/echo', { method: 'OPTIONS' }).then(({ ok }) => ok)"));
        assert.deepEqual(await context.cookies('http://localhost'), []);
      };
      const options = { ...site.options, refresh: '**/{api/refresh,api/moved,echo}' };
      for (let run = 0; run < 2; run++) await psp.use(`below-${mode}`, browser, options, work);
      assert.deepEqual([site.counts.logins, site.counts.rotations, site.counts.reuses, warnings], [1, 4, 0, []]);
    });
  }

  test('a refresh that cannot be sent is explained', async (t) => {
    const { site, tab, warnings } = await loggedIn(t);
    await tab((page) => (site.stop(), assert.rejects(page.evaluate("getTokens('/api/refresh?secret')"))));
    assert.match(warnings.join(), /cannot reach http:\S+refresh \(ECONNREFUSED\)/);
  });
});
