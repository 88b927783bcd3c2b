// Gives a test a rotating site whose login is stored.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { PSP } from '../../js/dist/index.js';
import { startRotatingSite } from '../support/rotating-site.mjs';
import { open, withoutBrowser } from './visitors.mjs';

/** `tab` runs work in a tab of a new agent. `expect` compares the site's counts. */
export async function logInAtNewSite(t, { cluster, browser }, mode = 'localStorage') {
  const site = await startRotatingSite(mode);
  t.after(site.stop);
  const [name, warnings, plain] = [randomUUID(), [], withoutBrowser(site)];
  const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
  const psp = new PSP({ endpoint, apiKey, onWarning: (warning) => warnings.push(warning) });
  await psp.save(name, await plain.login());
  const tab = (work, options = { refresh: '**/api/refresh' }) =>
    psp.use(name, browser, options, async (context) => work(await open(context, site)));
  const expect = (counts) => assert.deepEqual(site.counts, { ...site.counts, logins: 1, reuses: 0, ...counts });
  return { site, name, psp, plain, warnings, tab, expect };
}
