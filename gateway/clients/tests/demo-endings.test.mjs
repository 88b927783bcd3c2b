// `make demo` links to the login in the console, fails if it does not show what it claims, and leaves nothing behind.

import assert from 'node:assert/strict';
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { chromium } from 'playwright-core';
import { RARE, start, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { MAKE, ROOT, assertNothingLeft, env, processesOf, reaches } from './support/demo.mjs';
import { CLIENTS } from './support/programs.mjs';

const PAGE_LIMIT_MS = 120_000;

/** Runs a copy of the demo with one change in a file. */
function startChanged(t, { file, from, to }) {
  const cwd = folderWith(t);
  cpSync(join(CLIENTS, 'demo'), join(cwd, 'demo'), { recursive: true });
  symlinkSync(join(CLIENTS, 'js'), join(cwd, 'js'));
  const source = readFileSync(join(cwd, 'demo', file), 'utf8');
  assert.ok(source.includes(from));
  writeFileSync(join(cwd, 'demo', file), source.replace(from, to));
  return start(t, [process.env.PSPD], { cwd, env, program: [process.execPath, 'demo/demo.mjs'] });
}

test('at a terminal, its link shows the login until Ctrl-C, and a second demo runs to its end', async (t) => {
  const demo = start(t, [], { cwd: ROOT, env, program: MAKE, terminal: true });
  const [, link] = await reaches(demo, /(http:\S+#link=\S+)\s+Ctrl-C/);

  const second = start(t, [], { cwd: ROOT, env, program: MAKE });
  await second.ends(0);
  await assertNothingLeft(second);

  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  t.after(() => browser.close());
  const page = await browser.newPage();
  page.setDefaultTimeout(PAGE_LIMIT_MS);
  await page.goto(link);
  await page.getByRole('heading', { name: 'shop', level: 1 }).waitFor();

  assert.notDeepEqual(processesOf(demo), []);
  demo.child.stdin.write('\x03');
  await assertNothingLeft(demo);
});

test('it fails if the agents with a plain file stay logged in', async (t) => {
  const demo = startChanged(t, { file: 'shop.mjs', from: 'token.isSpent = true', to: '' });
  await demo.ends(1, /The demo failed\. The agents with a plain file/);
  await assertNothingLeft(demo);
});

test('it fails if the agents with PSP Edge are logged out', RARE, async (t) => {
  const change = { from: 'withPspEdge({ psp, name: NAME,', to: "withFile({ path: join(folder, 'other.json')," };
  await startChanged(t, { file: 'demo.mjs', ...change }).ends(1, /The demo failed\. The agents with PSP Edge/);
});

for (const signal of ['SIGTERM', 'SIGKILL']) {
  test(`${signal} in the middle ends all its processes`, RARE, async (t) => {
    const program = [process.execPath, join(CLIENTS, 'demo/demo.mjs')];
    const demo = start(t, [process.env.PSPD], { env, program });
    await reaches(demo, /With PSP Edge/);
    demo.child.kill(signal);
    await demo.ends(signal === 'SIGTERM' ? 143 : null);
    await until('its processes have ended', () => processesOf(demo).length === 0);
    if (signal === 'SIGTERM') await assertNothingLeft(demo);
  });
}
