// Tests do not change the shared login, in Playwright Test and in pytest. The suites are in the folder `fixtures`.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFile, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { PSP } from '../js/dist/index.js';
import { RUNNERS, runSuite, withKey } from './fixtures/runners.mjs';
import { cookieAt, startSite } from './fixtures/site.mjs';
import { startCluster } from './support/cluster.mjs';
import { newHome } from './support/home.mjs';
import { run } from './support/programs.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };
const UNZIP = `import glob, zipfile
for path in glob.glob("*.zip") + glob.glob("test-results/*/*.zip"):
    zipfile.ZipFile(path).extractall("test-results/unzipped/" + path)`;

async function setUp(t) {
  const [cluster, site] = [await startCluster(1), await startSite()];
  t.after(() => Promise.all([site.stop(), cluster.stop()]));
  const psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY });
  await psp.save('eve', site.stateOf('eve'));
  return { cluster, site, psp };
}

/** Returns a search in a run's traces, attachments and HTML report. */
async function recordings(cwd) {
  const report = await readFile(join(cwd, 'playwright-report/index.html'), 'utf8').catch(() => '');
  if (report) await writeFile(join(cwd, 'report.zip'), /application\/zip;base64,([\w+/=]+)/.exec(report)[1], 'base64');
  await run(['python', '-c', UNZIP], { cwd });
  const files = (await readdir(join(cwd, 'test-results'), { recursive: true, withFileTypes: true }))
    .filter((it) => it.isFile()).map((it) => join(it.parentPath, it.name));
  const texts = await Promise.all(files.map((file) => readFile(file, 'latin1')));
  return (value) => files.filter((_, index) => texts[index].includes(value));
}

test('pytest says why a login has failed, without its password', RARE, async (t) => {
  const { cluster, site } = await setUp(t);
  const env = { ...cluster.env, SITE: site.url, PASSWORD: site.password };
  const flags = ['--tb=long', '--showlocals', '-vv', '--junitxml=junit.xml'];
  const { cwd, output } = await runSuite('pytest', cluster.folder, { suite: 'failures', flags, env });
  assert.match(output, /4 failed, 1 passed.* 4 errors/, output);
  for (const text of [output, await readFile(join(cwd, 'junit.xml'), 'utf8')]) {
    assert.deepEqual(text.split('\n').filter((line) => line.includes(site.password)), []);
    assert.match(text, /line \d+, in misses_the_field.*Element is not an.*fill\("\*+"\).*no form/s);
    for (const cause of [/waiting for get_by_text/, /NotLoggedInError/, /total += 42/]) assert.match(text, cause);
  }
});

test('Playwright Test says why a login has failed, without its password', RARE, async (t) => {
  const { cluster, site } = await setUp(t);
  const env = { ...cluster.env, SITE: site.url, PASSWORD: site.password };
  const { cwd, output } = await runSuite('Playwright Test', cluster.folder, { suite: 'failures', trace: 'on', env });
  assert.match(output, /getByText\('Welcome'\).*Element is not an.*2 failed/s);
  assert.deepEqual([output.includes(site.password), (await recordings(cwd))(site.password)], [false, []]);
});

for (const runner of RUNNERS) {
  test(`${runner} saves only logins and rotations, and records no other secret`, RARE, async (t) => {
    const [{ cluster, site, psp }, mail] = [await setUp(t), randomUUID()];
    const cookies = [cookieAt('mail.localhost', mail, { secure: true, sameSite: 'None' })];
    await psp.save('admin', { ...site.stateOf('admin'), cookies, origins: [] });
    const env = { ...cluster.env, SITE: site.url, PASSWORD: site.password };
    const { cwd, output } = await runSuite(runner, cluster.folder, { suite: 'isolation', trace: 'on', env });
    assert.match(output, /^(?![^]* ended with )[^]* 14 passed/, output);
    assert.match(output, /changed the cookie "sid".*`rotating`/);
    assert.deepEqual([site.signIns, site.refreshes, site.reuses], [['admin', 'bob', 'bob'], 3, 0]);
    assert.equal((await psp.status('admin')).sites['127.0.0.1'].health, 'ok');
    assert.equal((await psp.history('admin')).length, 4, 'the first save, the login and two rotations');
    const stored = async (name) => JSON.stringify(await psp.load(name));
    assert.doesNotMatch(await stored('admin'), /theme|cart|fake/);
    assert.ok((await stored('admin')).includes(mail));
    for (const name of ['eve', 'bob']) assert.match(await stored(name), /theme/);

    const filesWith = await recordings(cwd);
    assert.notDeepEqual(filesWith('"name":"sid"'), [], 'the search reaches the traces');
    assert.deepEqual({ password: filesWith(site.password), mail: filesWith(mail) }, { password: [], mail: [] });
  });

  test(`${runner} uses the default profile`, RARE, async (t) => {
    const { cluster, site, psp } = await setUp(t);
    await psp.save('admin', site.stateOf('admin'));
    const env = { ...newHome(t).env, SITE: site.url, PASSWORD: '' };
    await writeFile(join(env.HOME, 'key'), cluster.env.PSP_API_KEY, { mode: 0o600 });
    for (const words of [['set', 'own', '--endpoint', cluster.env.PSP_ENDPOINT, '--key-file', 'key'], ['use', 'own']]) {
      await run([process.env.PSPD, 'profile', ...words], { cwd: env.HOME, env });
    }
    const { output } = await runSuite(runner, cluster.folder, { suite: 'isolation', only: 'steady', env });
    assert.match(output, /^(?![^]* ended with )[^]* 9 passed/, output);
  });

  for (const role of ['reader', 'member']) {
    test(`${runner} leaves a login without callbacks as it is, with a ${role}'s key`, RARE, async (t) => {
      const { cluster, site, psp } = await setUp(t);
      await psp.save('admin', site.stateOf('admin'));
      await psp.report('admin', { site: site.url, status: 'ok' });
      const env = { ...(await withKey(cluster, { role })), SITE: site.url, PASSWORD: '' };
      const { output } = await runSuite(runner, cluster.folder, { suite: 'isolation', only: 'steady', env });
      assert.match(output, /^(?![^]* ended with )[^]* 9 passed/, output);
      const { version, sites } = await psp.status('admin');
      assert.deepEqual([version, sites['127.0.0.1'].health], ['1.1', 'ok']);
    });
  }
}
