// The examples of earlier releases run against today's server: with today's packages, and with those of their release.
// Pages and packages come from the repository's history.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readFile, readdir, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { chromium } from 'playwright';
import { PSP } from '../../js/dist/index.js';
import { call, open, withoutBrowser } from '../sharing/visitors.mjs';
import { startCluster } from '../support/cluster.mjs';
import { CLIENTS, run } from '../support/programs.mjs';
import { MODES, startRotatingSite } from '../support/rotating-site.mjs';
import { startSite } from '../support/site.mjs';
import { runSnippet, snippetsOf } from '../support/snippets.mjs';

/** `prints` is the output of the script in the release's README, and `shop` the practice shop that it visits. */
const RELEASES = [
  { version: '0.9.0', commit: 'b446105c', prints: 'logged in again' },
  { version: '0.10.0', commit: '3ace29de', prints: "[ 'logged in', 'logged in', 'logged in' ]" },
  {
    version: '0.11.0',
    commit: '4fa7e811',
    prints: "[ '3 orders', '3 orders', '3 orders' ]",
    shop: 'gateway/clients/tests/guides/shop.mjs',
    followsCookies: true,
  },
];
const TOOLS = ['playwright', 'playwright-core', 'puppeteer-core', 'selenium-webdriver', '@browserbasehq'];
/** The examples of each page that has run, with their packages. Most pages are the same in several releases. */
const covered = new Set();

/** Unpacks a release into `tree`, and builds its packages. */
async function unpack({ commit, shop }, tree) {
  const paths = ['README.md', 'docs/tools', 'gateway/clients/js', 'gateway/clients/python'].concat(shop ?? []);
  await run(['git', 'archive', '--output', join(tree, 'tree.tar'), commit, ...paths], { cwd: join(CLIENTS, '../..') })
    .catch(({ message }) => assert.fail(`${message}In a shallow clone, run \`git fetch --unshallow\` first.`));
  await run(['tar', '-xf', 'tree.tar'], { cwd: tree });
  const cwd = join(tree, 'gateway/clients/js');
  await run(['npm', 'ci', '--ignore-scripts'], { cwd });
  await run(['node_modules/.bin/tsc', '--noCheck'], { cwd });
  // From 0.11.0 on, the Python package carries the npm package's engine.
  if (existsSync(join(cwd, 'bundle.mjs'))) await run(['node', 'bundle.mjs'], { cwd });
}

/** Makes a project with the tools, the npm package in `clients`, and an extension's export of the site's cookies. */
async function makeProject(tree, clients, site) {
  const cwd = await mkdtemp(join(tree, 'project-'));
  await mkdir(join(cwd, 'node_modules'));
  await symlink(join(clients, 'js'), join(cwd, 'node_modules/psp-edge'));
  for (const tool of TOOLS) await symlink(join(CLIENTS, 'tests/node_modules', tool), join(cwd, 'node_modules', tool));
  const common = { domain: '127.0.0.1', hostOnly: true, path: '/', session: true, storeId: '0' };
  const cookies = [{ ...common, name: 'login', value: site.secret }, { ...common, name: 'theme', value: 'dark' }];
  await writeFile(join(cwd, 'cookies.json'), JSON.stringify(cookies));
  return cwd;
}

/** Starts a release's practice shop, and saves a login whose access token has expired as `shop`. */
async function startShopWithLogin(t, path, { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey }) {
  const shop = await (await import(pathToFileURL(path))).startShop();
  t.after(shop.stop);
  const response = await fetch(`${shop.url}/api/login`, { method: 'POST', body: '{"password": "sesame"}' });
  const tokens = await response.json();
  const localStorage = ['access_token', 'refresh_token'].map((name) => ({ name, value: tokens[name] }));
  await new PSP({ endpoint, apiKey }).save('shop', { cookies: [], origins: [{ origin: shop.url, localStorage }] });
  shop.expire();
  return shop;
}

async function runPage(snippets, settings) {
  const psp = new PSP({ endpoint: settings.env.PSP_ENDPOINT, apiKey: settings.env.PSP_API_KEY });
  for (const [index, snippet] of snippets.entries()) {
    // A block must not pass on what an earlier page or save has left.
    if (index === 0 || snippet.shows === 'saves') {
      await psp.delete('shop').catch(({ code }) => assert.equal(code, 'session_not_found'));
    }
    await runSnippet(snippet, { ...settings, mayWarn: true });
  }
}

/** An agent of a release that names the refresh, and one of today that does not, refresh in turns and together. */
async function shareWith(t, tree, { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey }, mode) {
  const released = await import(pathToFileURL(join(tree, 'gateway/clients/js/dist/index.js')));
  const [old, present] = [released.PSP, PSP].map((Client) => new Client({ endpoint, apiKey, onWarning() {} }));
  const [site, browser] = [await startRotatingSite(mode),
    await chromium.launch({ executablePath: process.env.CHROMIUM })];
  t.after(() => browser.close().finally(site.stop));
  await present.save(mode, await withoutBrowser(site).login());
  const named = { refresh: '**/api/refresh' };
  await old.use(mode, browser, named, (first) => present.use(mode, browser, {}, async (second) => {
    const pages = [await open(first, site), await open(second, site)];
    for (const callers of [[0], [1], [0, 1], [1], [1], [0], [0], [0, 1], [1]]) {
      site.expire();
      assert.ok((await Promise.all(callers.map((index) => call(pages[index])))).every(Boolean));
    }
  }));
  assert.deepEqual([site.counts.logins, site.counts.reuses], [1, 0]);
}

/** The same for a cookie that each page replaces, with each of the two as the agent that finds that out. */
async function shareCookieWith(t, tree, { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey }) {
  const released = await import(pathToFileURL(join(tree, 'gateway/clients/js/dist/index.js')));
  const [old, present] = [released.PSP, PSP].map((Client) => new Client({ endpoint, apiKey, onWarning() {} }));
  const site = await startRotatingSite('page');
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  t.after(() => browser.close().finally(site.stop));
  for (const [name, [one, other]] of Object.entries({ 'old-first': [old, present], 'new-first': [present, old] })) {
    await present.save(name, await withoutBrowser({ ...site, mode: 'cookies' }).login());
    await one.use(name, browser, {}, (first) => other.use(name, browser, {}, async (second) => {
      const pages = [await open(first, site), await open(second, site)];
      for (let round = 0; round < 3; round++) await Promise.all(pages.map((page) => page.reload()));
      for (const page of pages) assert.ok(await call(page));
    }));
  }
  assert.deepEqual([site.counts.rotations >= 16, site.counts.reuses], [true, 0]);
}

// FIRST_PORT gives all clusters the same ports.
describe('the examples', { concurrency: process.env.FIRST_PORT ? 1 : 2 }, () => {
  for (const release of RELEASES) {
    const { version, prints } = release;
    test(`of ${version}`, async (t) => {
      const tree = await mkdtemp(join(tmpdir(), 'clients-released-'));
      t.after(() => rm(tree, { recursive: true, force: true }));
      await unpack(release, tree);
      const cluster = await startCluster(1);
      t.after(cluster.stop);
      const site = await startSite();
      t.after(site.stop);
      for (const mode of version === '0.9.0' ? [] : MODES) {
        await t.test(`its agents share a token in ${mode} with today's`, (own) =>
          shareWith(own, tree, cluster.env, mode));
      }
      if (release.followsCookies) {
        await t.test("its agents share a cookie with today's", (own) => shareCookieWith(own, tree, cluster.env));
      }
      const pages = (await readdir(join(tree, 'docs/tools'))).map((name) => `docs/tools/${name}`);
      pages.push('gateway/clients/js/README.md', 'gateway/clients/python/README.md');

      for (const [whose, clients] of [["today's", CLIENTS], ['its own', join(tree, 'gateway/clients')]]) {
        const cwd = await makeProject(tree, clients, site);
        const env = { ...cluster.env, PYTHONPATH: join(clients, 'python/src') };
        await t.test(`README.md with ${whose} packages`, async (own) => {
          const shop = release.shop && await startShopWithLogin(own, join(tree, release.shop), cluster.env);
          const [, script] = (await readFile(join(tree, 'README.md'), 'utf8')).match(/^```js\n(.*?)^```$/ms);
          await writeFile(join(cwd, 'login.mjs'), shop ? script.replaceAll('http://127.0.0.1:8700', shop.url) : script);
          const output = await run(['node', 'login.mjs'], { cwd, env });
          assert.ok(output.includes(prints), output);
          if (shop) assert.equal(shop.counts.reuses, 0);
        });
        for (const page of pages) {
          const snippets = snippetsOf(join(tree, page)).filter(({ shows }) => shows !== 'installs');
          const key = JSON.stringify([clients, snippets.map(({ code }) => code)]);
          if (snippets.length === 0 || covered.has(key)) continue;
          covered.add(key);
          await t.test(`${page} with ${whose} packages`, () => runPage(snippets, { site, cwd, env }));
        }
      }
    });
  }
});
