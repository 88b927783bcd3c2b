// Each way to install a package that its README shows works in an empty folder, and the README's example then runs.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, before, test } from 'node:test';
import { ALWAYS, RARE, start } from './program/commands.mjs';
import { linkAllButNode, workWithoutNode } from './program/python-user.mjs';
import { logInForSixAgents } from './program/six-agents.mjs';
import { startCluster } from './support/cluster.mjs';
import { CLIENTS, run } from './support/programs.mjs';
import { startSite } from './support/site.mjs';
import { runSnippet, snippetsOf } from './support/snippets.mjs';

const AUTHOR = {
  GIT_AUTHOR_NAME: 'Test',
  GIT_AUTHOR_EMAIL: 'test@shop.example',
  GIT_COMMITTER_NAME: 'Test',
  GIT_COMMITTER_EMAIL: 'test@shop.example',
};
/** What makes a project of an empty folder, and what shows that the package is whole. */
const PACKAGES = {
  js: {
    begin: 'echo {} > package.json',
    check: `node -e 'new (require("psp-edge").PSP)()' && test -f node_modules/psp-edge/dist/index.d.ts`,
  },
  python: {
    begin: `PATH='${process.env.PATH}' python3 -m venv .venv`,
    check: `psp-edge --version; cd .venv/lib/python*/site-packages/psp_edge
      test -f py.typed; grep -q '= commander' THIRD-PARTY-LICENSES.txt`,
  },
};
const ways = Object.keys(PACKAGES).flatMap((name) => {
  const [example, ...others] = snippetsOf(join(CLIENTS, name, 'README.md'));
  return others.map(({ code, line }) => ({ name, code, line, example }));
});
let cluster, site, folder;

/** Runs a README's commands in an empty folder, with the Playwright of the lock files: a newer one is not tested. */
async function install({ name, code, line }) {
  const cwd = join(folder, `${name}-${line}`);
  await mkdir(cwd);
  const env = {
    ...cluster.env,
    ...AUTHOR,
    REPOSITORY: join(folder, 'repository'),
    PATH: `${join(cwd, '.venv/bin')}:${name === 'python' ? join(folder, 'without-node') : process.env.PATH}`,
    PYTHONPATH: undefined,
    PIP_CONSTRAINT: join(CLIENTS, 'tests/requirements.txt'),
    // Each package is imported once here, so compiling all of it first only takes time.
    PIP_COMPILE: 'false',
  };
  const { dependencies } = JSON.parse(readFileSync(join(CLIENTS, 'tests/package.json'), 'utf8'));
  const pinned = code.replace(/ playwright-core$/m, ` playwright-core@${dependencies.playwright}`);
  await writeFile(join(cwd, 'install.sh'), [PACKAGES[name].begin, pinned, PACKAGES[name].check].join('\n'));
  await run(['bash', '-euo', 'pipefail', 'install.sh'], { cwd, env });
  return { cwd, env };
}

const installed = (way) => (way.installed ??= install(way));

before(async () => {
  cluster = await startCluster(1);
  folder = await mkdtemp(join(tmpdir(), 'clients-install-'));
  site = await startSite();
  // A repository with the packages as they are now, committed or not.
  const filter = (path) => !/^(node_modules|dist|__pycache__|_.*\.cjs|THIRD-PARTY.*)$/.test(basename(path));
  for (const name of Object.keys(PACKAGES)) {
    await cp(join(CLIENTS, name), join(folder, 'repository/gateway/clients', name), { recursive: true, filter });
  }
  const commit = 'git init -q && git add . && git commit -qm Packages';
  await run(['sh', '-c', commit], { cwd: join(folder, 'repository'), env: AUTHOR });
  await linkAllButNode(join(folder, 'without-node'));
});

after(async () => {
  site?.stop();
  await cluster?.stop();
  if (folder) await rm(folder, { recursive: true, force: true });
});

for (const way of ways) {
  test(`${way.name} installs as line ${way.line} of its README says, and runs the example`, async () => {
    await runSnippet(way.example, { site, ...(await installed(way)) });
  });
}

for (const [index, way] of ways.filter(({ name }) => name === 'js').entries()) {
  test(`a person logs in for six agents with the program of line ${way.line}`, index ? RARE : ALWAYS, async (t) => {
    const settings = { ...(await installed(way)), program: ['npx', '--no', 'psp-edge'], rotates: index > 0 };
    await logInForSixAgents(t, `by-hand-${index}`, settings);
  });
}

for (const way of ways.filter(({ name }) => name === 'python')) {
  test(`python has all commands without Node.js, installed as in line ${way.line}`, RARE, async (t) => {
    await workWithoutNode(t, `python-${way.line}`, await installed(way));
  });
}

test('python installs from an sdist without npm, and its program asks for Playwright', RARE, async (t) => {
  const cwd = await mkdtemp(join(folder, 'sdist-'));
  const env = { PYTHONPATH: undefined, PATH: join(folder, 'without-node'), npm_config_offline: 'true' };
  await run(['uv', 'build', '--sdist', '--python', 'python3', '--out-dir', cwd, join(CLIENTS, 'python')], { cwd });
  await run(['python3', '-m', 'venv', '.venv'], { cwd });
  const commands = '.venv/bin/pip install -v psp_edge-*.tar.gz; ls .venv/lib/*/*/psp_edge/_{engine,program}.cjs';
  assert.doesNotMatch(await run(['bash', '-ec', commands], { cwd, env }), /nodejs.wheel/);
  await start(t, ['ls'], { cwd, env, program: ['.venv/bin/psp-edge'] })
    .ends(3, /^error: psp-edge needs Playwright.* Run `\S+\.venv\/bin\/python\S* -m pip install playwright`/);
});

test('both packages have one version', () => {
  const { version } = JSON.parse(readFileSync(join(CLIENTS, 'js/package.json'), 'utf8'));
  assert.ok(readFileSync(join(CLIENTS, 'python/pyproject.toml'), 'utf8').includes(`\nversion = "${version}"\n`));
});
