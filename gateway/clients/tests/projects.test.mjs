// The packages in projects unlike ours: with an older Playwright, or a bundler. These tests install, so they are rare.

import assert from 'node:assert/strict';
import { cp, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { PARTS, startSite } from './support/site.mjs';

const SPEC = `import { PSP } from 'psp-edge';
import { expect, test } from 'psp-edge/test';
const { CHROMIUM, SITE } = process.env;
test.use({ launchOptions: { executablePath: CHROMIUM } });
test('saves', async ({ page }) => {
  await page.context().storageState({ path: 'state.json' });
  await page.goto(SITE + '/login');
  await new PSP().save('js', page);
  await expect(new PSP().save('js', SITE)).rejects.toThrow('Playwright 1.60 or later');
});
test.describe(() => {
  test.use({ login: 'js' });
  test('shares', ({ page }) => page.goto(SITE));
  test.describe(() => {
    test.use({ storageState: 'state.json' });
    test('has a narrower state', ({ loginName }) => expect(loginName).toBeUndefined());
  });
  test.describe(() => {
    let page;
    test.beforeAll(async ({ openLogin }) => (page = await (await openLogin()).context.newPage()));
    test('keeps a page of beforeAll', () => expect(page.isClosed()).toBe(false));
  });
});`;

const PYTEST = `import os, pytest
from psp_edge import PSP, PSPError
SITE = os.environ["SITE"]
@pytest.fixture(scope="session")
def browser_type_launch_args():
    return {"executable_path": os.environ["CHROMIUM"]}
def test_saves(page):
    page.goto(SITE + "/login")
    PSP().save("python", page)
    with pytest.raises(PSPError, match="Playwright 1.60 or later"):
        PSP().save("python", SITE)
@pytest.mark.psp_login("python")
def test_shares(page):
    page.goto(SITE)`;

const APP = `import { PSP } from 'psp-edge';
const psp = new PSP();
psp.save('bundle', 'sid=ada', { url: process.env.SITE }).then(async () => {
  const jar = await psp.cookieJar('bundle');
  console.log((await psp.load('bundle')).cookies[0].value, jar.cookies(process.env.SITE)[0].value);
});`;

describe('in a project', { skip: !process.env.RARE && 'needs RARE=1' }, () => {
  let cluster, site, folder, archive;
  before(async () => {
    [cluster, site] = [await startCluster(1), await startSite()];
    folder = await mkdtemp(join(tmpdir(), 'clients-projects-'));
    const cwd = join(folder, 'js');
    const filter = (path) => !['node_modules', 'dist'].includes(basename(path));
    await cp(join(CLIENTS, 'js'), cwd, { recursive: true, filter });
    await symlink(join(CLIENTS, 'js/node_modules'), join(cwd, 'node_modules'));
    archive = join(cwd, (await run(['npm', 'pack', '--silent'], { cwd })).trim());
  });
  after(async () => {
    site?.stop();
    await cluster?.stop();
    if (folder) await rm(folder, { recursive: true, force: true });
  });

  /** Makes a project with one file, and returns a function that runs a command there. */
  async function project(file, content) {
    const cwd = await mkdtemp(join(folder, 'project-'));
    await writeFile(join(cwd, 'package.json'), '{}');
    await writeFile(join(cwd, file), content);
    return (...command) => run(command, { cwd, env: { ...cluster.env, SITE: site.url, PYTHONPATH: undefined } });
  }

  const runners = {
    async 'Playwright Test'(version) {
      // On Node.js 26, versions before 1.53 hang on any ES module.
      const inProject = await project(version === '1.50.0' ? 'shop.spec.js' : 'shop.spec.mjs', SPEC);
      await inProject('npm', 'install', '--save-exact', `@playwright/test@${version}`);
      await inProject('npm', 'install', archive);
      return inProject('node_modules/.bin/playwright', 'test');
    },
    async pytest(version) {
      const inProject = await project('test_shop.py', PYTEST);
      await inProject('uv', 'venv', '--no-project', '--python', 'python3');
      const packages = [`playwright==${version}`, 'pytest-playwright==0.7.1', join(CLIENTS, 'python')];
      await inProject('uv', 'pip', 'install', '--python', '.venv', ...packages);
      return inProject('.venv/bin/pytest', '--tb=line');
    },
  };
  for (const [name, runTests] of Object.entries(runners)) {
    test(`${name} gets its login with Playwright 1.55`, async () => {
      site.visits.length = 0;
      await runTests('1.55.0');
      assert.deepEqual(site.visits, [PARTS.filter((part) => !['Map', 'Set'].includes(part))]);
    });

    test(`${name} says that Playwright 1.50 is too old`, () => assert.rejects(runTests('1.50.0'), /needs \w+ 1\.51/));
  }

  test('a bundle by esbuild runs without node_modules, as ESM and as CommonJS', async () => {
    const inProject = await project('app.mjs', APP);
    await inProject('npm', 'install', '--ignore-scripts', 'esbuild@0.28.2', archive);
    const banner = "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);";
    const bundles = {
      'banner.mjs': ['--format=esm', `--banner:js=${banner}`],
      'plain.mjs': ['--format=esm'],
      'plain.cjs': ['--format=cjs'],
    };
    for (const [name, options] of Object.entries(bundles)) {
      const bundle = ['app.mjs', '--bundle', '--platform=node', `--outfile=../${name}`, ...options];
      assert.equal(await inProject('node_modules/.bin/esbuild', '--log-level=warning', ...bundle), '');
      assert.equal(await inProject('node', `../${name}`), 'ada ada\n');
    }
  });
});
