// Both packages restore cookies into a browser with storage that no open tab shows. RARE=1 runs these tests.

import assert from 'node:assert/strict';
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { chromium } from 'playwright';
import puppeteer from 'puppeteer-core';
import { PSP } from '../js/dist/index.js';
import { startCluster } from './support/cluster.mjs';
import { run } from './support/programs.mjs';

const executablePath = process.env.CHROMIUM;
const [USUAL, UNUSUAL] = ['https://www.shop.example', 'https://app.shop.example:8443'];
const EMPTY = { contentType: 'text/html', body: '<link rel=icon href=data:,>' };
const COOKIES = [{ name: 'sid', value: 'ada', domain: '.shop.example', path: '/' }];
const UNCHECKED = /been used.*new context or profile/;
const PYTHON = `
import sys
from playwright.sync_api import sync_playwright
from psp_edge import PSP
if sys.argv[2] == "address":
    print(*PSP().restore("ada", sys.argv[1]).warnings)
else:
    with sync_playwright() as playwright:
        browser = playwright.chromium.connect_over_cdp(sys.argv[1])
        print(*PSP().restore("ada", browser.new_context() if sys.argv[2] == "new" else browser.contexts[0]).warnings)
`;
let cluster, psp;

/** Each returns the warnings of a restore, into a CDP `address` or into the caller's default or `new` context. */
const PACKAGES = {
  async JavaScript(address, way) {
    const connected = way === 'address' ? undefined : await chromium.connectOverCDP(address);
    const context = way === 'new' ? await connected.newContext() : connected?.contexts()[0];
    const { warnings } = await psp.restore('ada', context ?? address);
    await connected?.close();
    return warnings.join();
  },
  Python: (address, way) => run(['python', '-c', PYTHON, address, way], { cwd: cluster.folder, env: cluster.env }),
};

async function launch(t, userDataDir) {
  const browser = await puppeteer.launch({ executablePath, userDataDir });
  t.after(() => browser.close());
  return browser;
}

async function logIn(browser, origin) {
  const page = await browser.newPage();
  await page.setRequestInterception(true);
  page.on('request', (request) => request.respond(EMPTY));
  await page.goto(origin);
  await page.evaluate('localStorage.user = "Bob"');
  return page;
}

async function restarted(t, origin, cookies) {
  const profile = await mkdtemp(join(cluster.folder, 'profile-'));
  const browser = await launch(t, profile);
  await logIn(browser, origin);
  await browser.setCookie(...cookies);
  await browser.close();
  return launch(t, profile);
}

describe('a restore', { skip: !process.env.RARE }, () => {
  before(async () => {
    cluster = await startCluster(1);
    psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY });
    await psp.save('ada', COOKIES);
  });
  after(() => cluster?.stop());

  for (const [name, restore] of Object.entries(PACKAGES)) {
    for (const way of ['address', 'context']) {
      test(`in ${name} does not warn of a fresh browser's ${way}`, async (t) => {
        assert.equal((await restore((await launch(t)).wsEndpoint(), way)).trim(), '');
      });
    }

    test(`in ${name} does not take its own page for an earlier use`, async (t) => {
      const origins = [{ origin: USUAL, localStorage: [], sessionStorage: [{ name: 'token', value: 'ada' }] }];
      await psp.save('ada', { cookies: COOKIES, origins });
      t.after(() => psp.delete('ada').then(() => psp.save('ada', COOKIES)));
      assert.doesNotMatch(await restore((await launch(t)).wsEndpoint(), 'address'), UNCHECKED);
    });

    test(`in ${name} warns after a tab was closed that left no cookie, but not in a new context`, async (t) => {
      const browser = await launch(t);
      await (await logIn(browser, UNUSUAL)).close();
      assert.match(await restore(browser.wsEndpoint(), 'address'), UNCHECKED);
      assert.equal((await restore(browser.wsEndpoint(), 'new')).trim(), '');
    });

    test(`in ${name} warns of an origin in a tab's history`, async (t) => {
      const browser = await launch(t);
      await (await logIn(browser, UNUSUAL)).goto('about:blank');
      assert.match(await restore(browser.wsEndpoint(), 'context'), new RegExp(`IndexedDB of ${UNUSUAL}`));
    });

    test(`in ${name} warns of a restarted profile with a cookie`, async (t) => {
      const cookie = { name: 'sid', value: 'bob', domain: '.shop.example', expires: Date.now() / 1000 + 3600 };
      assert.match(await restore((await restarted(t, UNUSUAL, [cookie])).wsEndpoint(), 'context'), UNCHECKED);
    });

    test(`in ${name} warns of a restarted profile with storage on an unusual origin`, async (t) => {
      assert.match(await restore((await restarted(t, UNUSUAL, [])).wsEndpoint(), 'address'), UNCHECKED);
    });

    test(`in ${name} warns of a restarted profile with storage alone`, async (t) => {
      const browser = await restarted(t, USUAL, []);
      assert.match(await restore(browser.wsEndpoint(), 'address'), new RegExp(`IndexedDB of ${USUAL}`));
    });
  }

  test('warns of what a closed tab has stored since an earlier restore', async (t) => {
    const browser = await chromium.launch({ executablePath });
    t.after(() => browser.close());
    const context = await browser.newContext();
    const page = await context.newPage();
    await page.route('**/*', (route) => route.fulfill(EMPTY));
    await page.goto(UNUSUAL);
    const origins = [{ origin: 'https://mail.example', localStorage: [{ name: 'user', value: 'Eve' }] }];
    await psp.save('mail', { origins });
    await psp.restore('mail', context);
    await page.evaluate('localStorage.user = "Bob"');
    await page.close();
    assert.match((await psp.restore('ada', context)).warnings.join(), new RegExp(`IndexedDB of ${UNUSUAL}`));
  });
});
