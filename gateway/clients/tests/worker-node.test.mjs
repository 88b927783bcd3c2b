// A worker runs on any Node.js, also on one whose libraries are not among the system's.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, copyFileSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { PROGRAM, RARE } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { run } from './support/programs.mjs';

/** Has a worker on this Node.js start and test a sandbox. */
async function check(node, options = [], env = {}) {
  const command = [node, PROGRAM[1], 'worker', '--check', ...options];
  const output = await run(command, { cwd: '/', env: { CHROMIUM: process.env.REAL_CHROMIUM, ...env } });
  assert.match(output, /can isolate browsers/);
}

test('the sandbox gets the libraries of Node.js, and nothing beside them', async (t) => {
  const folder = folderWith(t, { secret: '' });
  chmodSync(folder, 0o755);
  // A copy of this Node.js that knows one of its libraries by another name.
  const program = readFileSync(process.execPath);
  const offsetOf = (path) => program.indexOf(`\0${basename(path)}\0`);
  const library = process.report.getReport().sharedObjects
    .find((path) => /\/lib(node|stdc\+\+|m)\.so/.test(path) && offsetOf(path) >= 0);
  const name = basename(library).replace('lib', 'own');
  program.write(name, offsetOf(library) + 1);
  writeFileSync(join(folder, 'node'), program, { mode: 0o755 });
  copyFileSync(library, join(folder, `${name}.1`));
  symlinkSync(`${name}.1`, join(folder, name));

  const isClean = `[ ! -e '${folder}/secret' ] && [ -z "$LD_LIBRARY_PATH" ]`;
  const browser = folderWith(t, { start: `#!/bin/sh\n${isClean} && exec ${process.env.REAL_CHROMIUM} "$@"` });
  for (const path of [browser, join(browser, 'start')]) chmodSync(path, 0o755);
  await check(join(folder, 'node'), ['--browser', join(browser, 'start')], { LD_LIBRARY_PATH: folder });
});

const lacksConda = () => spawnSync('micromamba', ['--version']).error && 'needs micromamba';

// Release 0.11.0 ran on Node.js 20, so the package must still start there.
for (const version of [26, 20]) {
  test(`it runs on conda-forge's Node.js ${version}`, { ...RARE, skip: RARE.skip || lacksConda() }, async (t) => {
    const cwd = folderWith(t);
    const options = ['--yes', '--prefix', join(cwd, 'node'), '--override-channels', '--channel', 'conda-forge'];
    await run(['micromamba', 'create', ...options, `nodejs=${version}`], { cwd });
    await check(join(cwd, 'node/bin/node'));
  });
}
