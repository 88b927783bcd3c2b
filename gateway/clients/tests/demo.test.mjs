// `make demo` shows what it claims, and the README's other first steps work.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { start } from './program/commands.mjs';
import { MAKE, ROOT, assertNothingLeft, env, reaches } from './support/demo.mjs';
import { CLIENTS, run } from './support/programs.mjs';

test('agents with a plain file are logged out, and those with PSP Edge are not', async (t) => {
  const demo = start(t, [], { cwd: ROOT, env, program: MAKE });
  const [, plain, shared] = (await demo.ends(0)).split(/^With .*/m);
  assert.match(plain, /again( +agent \d: logged out){3}\n.*logins 1, .*tokens [1-9]/);
  assert.match(shared, /(( +agent \d: 3 orders){3}\n.*){3}logins 1, .*tokens 0/);
  await assertNothingLeft(demo);
});

test('the shop also starts from the path that earlier manuals name', async (t) => {
  for (const path of ['demo/shop.mjs', 'tests/guides/shop.mjs']) {
    const shop = start(t, ['0'], { program: [process.execPath, join(CLIENTS, path)] });
    const [, url] = await reaches(shop, /is at (\S+)\. /);
    assert.match(await (await fetch(url)).text(), /Practice shop/);
    shop.child.kill();
    await shop.ends(null);
  }
});

test('`make env` gives a shell the tools', async () => {
  const commands = 'eval "$(make -s env)"; cd /; echo "$CHROMIUM"; echo "$PATH"';
  const [browser, path] = (await run(['sh', '-ec', commands], { cwd: ROOT, env })).split('\n');
  assert.equal(browser, env.CHROMIUM);
  assert.ok(path.split(':').includes(join(ROOT, '.run/bin')), path);
});

test('no page for users sends them into .ci or a folder of our tests', () => {
  const folders = ['start', 'guides', 'tools', 'operate'].map((name) => `docs/${name}`);
  const pages = folders.flatMap((folder) => readdirSync(join(ROOT, folder)).map((name) => join(folder, name)));
  // The README's map of the repository may name folders, but no file in them.
  const sends = (page) => /\.ci\/\w|\w\/tests\/\w/.test(readFileSync(join(ROOT, page), 'utf8'));
  assert.deepEqual(['README.md', ...pages].filter((page) => page.endsWith('.md') && sends(page)), []);
});
