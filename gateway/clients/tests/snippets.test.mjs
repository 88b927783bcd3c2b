// Every code block of docs/tools, and the README's script, does what its page says, with a real browser and node.
// install.test.mjs runs those of the packages' READMEs. The tests of docs/reference/file-formats.md share the node.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { cp, mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, dirname, join, relative } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { PSP, SessionNotFoundError } from '../js/dist/index.js';
import { startShop } from '../demo/shop.mjs';
import { startCluster } from './support/cluster.mjs';
import { testForms } from './support/forms.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { startSite } from './support/site.mjs';
import { runSnippet, snippetsOf } from './support/snippets.mjs';

const ROOT = join(CLIENTS, '../..');
const TOOLS = ['playwright', 'playwright-core', 'puppeteer-core', 'selenium-webdriver', '@browserbasehq/stagehand'];
/** The project that has the tools. `.ci/clients newest` names another one. */
const TOOLS_FOLDER = process.env.TOOLS_FOLDER ?? join(CLIENTS, 'tests');
const pages = readdirSync(join(ROOT, 'docs/tools')).map((name) => join(ROOT, 'docs/tools', name));
let cluster, site, cwd;

before(async () => {
  cluster = await startCluster(1);
  site = await startSite();
  cwd = await mkdtemp(join(tmpdir(), 'clients-snippets-'));
  for (const name of ['package.json', 'dist']) {
    await cp(join(CLIENTS, 'js', name), join(cwd, 'node_modules/psp-edge', name), { recursive: true });
  }
  const { dependencies } = JSON.parse(readFileSync(join(CLIENTS, 'js/package.json'), 'utf8'));
  for (const tool of [...TOOLS, ...Object.keys(dependencies)]) {
    const link = join(cwd, 'node_modules', tool);
    await mkdir(dirname(link), { recursive: true });
    await symlink(join(tool in dependencies ? join(CLIENTS, 'js') : TOOLS_FOLDER, 'node_modules', tool), link);
  }
  // The site's cookies as a cookie extension exports them.
  const common = { domain: '127.0.0.1', hostOnly: true, path: '/', secure: false, storeId: '0' };
  const expirationDate = Date.now() / 1000 + 86_400;
  await writeFile(join(cwd, 'cookies.json'), JSON.stringify([
    { ...common, name: 'login', value: site.secret, httpOnly: true, sameSite: 'lax', session: false, expirationDate },
    { ...common, name: 'theme', value: 'dark', httpOnly: false, sameSite: 'unspecified', session: true },
  ]));
});

after(async () => {
  site?.stop();
  await cluster?.stop();
  if (cwd) await rm(cwd, { recursive: true, force: true });
});

test("the three agents of the README's script share a login whose tokens rotate", async (t) => {
  const shop = await startShop();
  t.after(shop.stop);
  const response = await fetch(`${shop.url}/api/login`, { method: 'POST', body: '{"password": "sesame"}' });
  const tokens = await response.json();
  const localStorage = ['access_token', 'refresh_token'].map((name) => ({ name, value: tokens[name] }));
  const psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY });
  await psp.save('shop', { cookies: [], origins: [{ origin: shop.url, localStorage }] });
  shop.expire();

  const readme = readFileSync(join(ROOT, 'README.md'), 'utf8');
  const [, script, output] = readme.match(/^```js\n(.*?)^```\n\n```text\n(.*?)^```$/ms);
  await writeFile(join(cwd, 'agents.mjs'), script.replaceAll('http://127.0.0.1:8700', shop.url));
  assert.equal(await run(['node', 'agents.mjs'], { cwd, env: cluster.env }), output);
  assert.equal(shop.counts.reuses, 0);
});

for (const page of pages) {
  describe(relative(ROOT, page), () => {
    for (const [index, snippet] of snippetsOf(page).entries()) {
      test(`the ${snippet.language} in line ${snippet.line} ${snippet.shows}`, async () => {
        // A page's tool may have a Python environment of its own.
        const env = { ...cluster.env, PATH: `${join(TOOLS_FOLDER, basename(page, '.md'), 'bin')}:${process.env.PATH}` };
        // A block must not pass on what an earlier page or save has left.
        if (index === 0 || snippet.shows === 'saves') {
          await new PSP({ endpoint: env.PSP_ENDPOINT, apiKey: env.PSP_API_KEY }).delete('shop').catch((error) => {
            if (!(error instanceof SessionNotFoundError)) throw error;
          });
        }
        await runSnippet(snippet, { site, cwd, env });
      });
    }
  });
}

describe('docs/reference/file-formats.md', () => testForms(() => cluster.env));
