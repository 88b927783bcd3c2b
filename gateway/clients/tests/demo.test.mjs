// `make demo` shows what it claims, links to the login in the console, and leaves nothing behind.

import assert from 'node:assert/strict';
import { cpSync, readFileSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { chromium } from 'playwright-core';
import { RARE, start, until } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { CLIENTS, run } from './support/programs.mjs';

const ROOT = join(CLIENTS, '../..');
const MAKE = ['make', 'demo', `PSPD=${process.env.PSPD}`];
const PAGE_LIMIT_MS = 120_000;
const env = { CHROMIUM: process.env.CHROMIUM, DISPLAY: undefined, MAKEFLAGS: undefined, WAIT: undefined };

/** The processes that have inherited a demo's temporary folder. */
const processesOf = ({ folder }) => readdirSync('/proc').filter((pid) => {
  try {
    return readFileSync(`/proc/${pid}/environ`, 'latin1').includes(`TMPDIR=${folder}\0`);
  } catch {
    return false;
  }
});

async function assertNothingLeft(demo) {
  await until('its processes have ended', () => processesOf(demo).length === 0);
  assert.deepEqual(readdirSync(demo.folder).filter((name) => /^(psp-demo|playwright)/.test(name)), []);
}

/** Waits for output for as long as the demo runs: all of it may take longer than one `says` allows. */
const reaches = (demo, pattern) => demo.says(pattern).catch((error) => {
  if (error instanceof assert.AssertionError) throw error;
  return reaches(demo, pattern);
});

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
  const [, plain, shared] = (await second.ends(0)).split(/^With .*/m);
  assert.match(plain, /again( +agent \d: logged out){3}\n.*logins 1, .*tokens [1-9]/);
  assert.match(shared, /(( +agent \d: 3 orders){3}\n.*){3}logins 1, .*tokens 0/);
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
