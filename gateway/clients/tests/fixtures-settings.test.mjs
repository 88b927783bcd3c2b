// The fixtures honor a test's settings, or warn. Each runner runs its suites of the folder `fixtures` once.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdir, readFile, readdir, symlink } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { PSP } from '../js/dist/index.js';
import { RUNNERS, runSuite } from './fixtures/runners.mjs';
import { startSite } from './fixtures/site.mjs';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS } from './support/programs.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1' };
/** What a test can have happen while it runs. */
const EVENTS = { LOG_OUT: 1, OTHER_JOB: 2 };
const PYTEST_FLAGS = ['--tb=short', '-v', '-ppytest_bdd.plugin', '-pleftover'];

/** The runs of each runner, with the number of their tests. pytest can record videos only of a whole run. */
const RUNS = {
  'Playwright Test': [{ flags: ['--config=settings.config.mjs'], passed: 36 }],
  pytest: [
    { flags: PYTEST_FLAGS, only: 'not filmed', passed: 45 },
    { suite: 'unmarked', passed: 7 },
    { suite: 'folders/mobile/test_phone', passed: 2 },
    { flags: [...PYTEST_FLAGS, '-pswiss', '--video=on'], only: 'filmed', passed: 1 },
  ],
};

/** Returns a folder of Playwright's downloads that has the system's ffmpeg. */
async function withFfmpeg(parent) {
  const { browsers } = JSON.parse(await readFile(join(CLIENTS, 'js/node_modules/playwright-core/browsers.json')));
  const { revision } = browsers.find(({ name }) => name === 'ffmpeg');
  const folder = join(parent, `downloads/ffmpeg-${revision}`);
  await mkdir(folder, { recursive: true });
  const ffmpeg = execFileSync('sh', ['-c', 'command -v ffmpeg'], { encoding: 'utf8' }).trim();
  await symlink(ffmpeg, join(folder, 'ffmpeg-linux'));
  return join(parent, 'downloads');
}

for (const runner of RUNNERS) {
  describe(runner, RARE, () => {
    const results = [];
    let cluster, site, otherApp, psp;
    const warnings = () => results.flatMap(({ output }) => output.match(/(?<=PSPWarning: ).*/g) ?? []);
    const warningsWith = (text) => [...new Set(warnings().filter((warning) => warning.includes(text)))];

    async function identityOf(name) {
      const headers = { Authorization: `Bearer ${cluster.env.PSP_API_KEY}` };
      const address = `${cluster.env.PSP_ENDPOINT}/api/v2/sessions/@${name}?format=playwright&whole=true`;
      return (await (await fetch(address, { headers })).json()).browserContext;
    }

    /** Stores what a job does that has its own copy of the app at the same address. */
    function logInAsOtherJob() {
      const { cookies, origins } = otherApp.stateOf('bob');
      return psp.save('jobs', { cookies, origins: [{ ...origins[0], origin: site.url }] });
    }

    before(async () => {
      cluster = await startCluster(1);
      site = await startSite();
      otherApp = await startSite();
      psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.env.PSP_API_KEY, onWarning: () => {} });
      for (const name of ['admin', 'viewer', 'qa.1', 'qa.2', 'qa.3', 'qa.4']) await psp.save(name, site.stateOf(name));
      site.work = async (user, event) => {
        if (event === EVENTS.LOG_OUT) site.logOut(user);
        if (event === EVENTS.OTHER_JOB) await logInAsOtherJob();
      };
      const cookiesOf = (user) => site.stateOf(user).cookies.map((cookie) => ({ ...cookie, secure: false }));
      const fileOf = (user) => JSON.stringify({ cookies: cookiesOf(user), origins: [] });
      const files = {
        'leftover.json': fileOf('leftover'),
        'viewer.json': fileOf('viewer'),
        'empty.json': '{"cookies": [], "origins": []}',
        'pytest.ini': '',
        'folders/test_desktop.py': '',
      };
      const downloads = await withFfmpeg(cluster.folder);
      const env = { ...cluster.env, ...EVENTS, SITE: site.url, PLAYWRIGHT_BROWSERS_PATH: downloads };
      for (const run of RUNS[runner]) {
        results.push({
          ...run,
          ...(await runSuite(runner, cluster.folder, { suite: 'settings', ...run, files, env })),
        });
      }
    });

    after(async () => {
      site?.stop();
      otherApp?.stop();
      await cluster?.stop();
    });

    test('runs each test as the user that it names', () => {
      const hasPassed = ({ output, passed }) =>
        output.includes(` ${passed} passed`) && !output.includes(' ended with ');
      const failures = results.filter((result) => !hasPassed(result)).map(({ output }) => output);
      assert.equal(failures.length, 0, failures.join('\n'));
      assert.equal(site.reuses, 0);
    });

    test('stores only the identity that all tests have', async () => {
      assert.equal((await identityOf('ended')).timezoneId, 'Europe/Paris');
      assert.notEqual((await identityOf('filmed')).locale, 'de-CH');
      for (const name of ['narrower', 'beside', 'created']) {
        assert.doesNotMatch(JSON.stringify((await identityOf(name)) ?? {}), /Android|ja-JP|Tokyo|412/);
      }
    });

    test('warns of each setting that has no effect', () => {
      assert.notDeepEqual(warningsWith('replaces the storage state'), []);
      assert.equal(warningsWith('runs logged out').length, 1);
    });

    if (runner === 'pytest') {
      test('warns of each page that lacks the login of its marker', () => {
        const names = warningsWith('The fixture `page`').map((warning) => /"(.*)"/.exec(warning)[1]);
        assert.deepEqual(names.sort(), ['qa.1', 'viewer']);
        assert.match(warningsWith('The fixture `context`').join(), /"viewer"/);
      });

      test('stores the identity of a conftest.py only if that covers all tests of the project', async () => {
        const identity = await identityOf('phone');
        assert.equal(identity.timezoneId, 'Europe/Rome');
        assert.doesNotMatch(JSON.stringify(identity), /iPhone|ja-JP/);
      });
    } else {
      test('warns once that `request` has no login', () => {
        const found = warnings().filter((warning) => warning.includes('loggedInRequest'));
        assert.match(found.join('\n'), /^settings\.spec\.mjs: [^\n]*"admin"[^\n]*$/);
      });
    }

    test('advises separate names only if another job has replaced the login', () => {
      assert.match(warningsWith('a name of its own').join('\n'), /^Session "jobs": [^\n]*127\.0\.0\.1[^\n]*$/);
      assert.match(warningsWith('a name of its own')[0], /signs out/);
    });

    test('records one video of a test with `check`', async () => {
      const files = await readdir(join(results.at(-1).cwd, 'test-results'), { recursive: true });
      const videos = files.filter((file) => file.endsWith('.webm')).map((file) => basename(file));
      assert.deepEqual(videos, ['video.webm']);
    });
  });
}
