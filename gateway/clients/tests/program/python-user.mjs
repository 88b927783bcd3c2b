// A Python developer without Node.js logs in by hand, runs three agents, and then each other command.

import assert from 'node:assert/strict';
import { existsSync, readdirSync } from 'node:fs';
import { mkdir, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { Client } from '@modelcontextprotocol/client';
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio';
import { run } from '../support/programs.mjs';
import { CHROMIUM, start } from './commands.mjs';
import { startDisplay, startPerson } from './person.mjs';
import { startSignOn } from './sign-on.mjs';

const script = (body) => `import os, sys
from playwright.sync_api import sync_playwright
from psp_edge import PSP
with sync_playwright() as playwright:
    chromium = playwright.chromium
    ${body}`;
const AGENT = script(`with PSP().use(sys.argv[1], chromium.launch(executable_path=os.environ["CHROMIUM"])) as context:
        print(context.new_page().goto(sys.argv[2]).text())`);
const CDP_CLIENT = script(`context = chromium.connect_over_cdp(os.environ["PSP_CDP_URL"]).contexts[0]
    print(context.new_page().goto(sys.argv[1]).text(), os.getenv("NODE_OPTIONS"), os.getenv("PSP_EDGE_PLAYWRIGHT"))
sys.exit(42)`);

/** Fills a new folder with links to the system's programs, except those of Node.js. */
export async function linkAllButNode(folder) {
  await mkdir(folder);
  for (const name of readdirSync('/usr/bin').filter((it) => !/^(node|nodejs|npm|npx)$/.test(it))) {
    await symlink(join('/usr/bin', name), join(folder, name));
  }
}

/** `env` has the cluster, and a PATH with the installed package. */
export async function workWithoutNode(t, name, { cwd, env }) {
  assert.ok(!env.PATH.split(':').some((folder) => existsSync(join(folder, 'node'))));
  const display = await startDisplay();
  t.after(display.stop);
  const person = await startPerson(t, display);
  const site = await startSignOn(t, person);
  const python = (code, ...words) => run(['python', '-c', code, ...words], { cwd, env });
  const command = (words, more, terminal) =>
    start(t, words, { cwd, env: { ...env, ...more }, program: ['psp-edge'], terminal });

  // The first login is a guess, so the terminal asks.
  const guess = command(['login', name, site.at('shop')], { DISPLAY: display.name }, true);
  await guess.says(/press Enter/);
  await person.givesPassword();
  await person.sees('/orders');
  guess.child.stdin.write('\n');
  await guess.says(/Save which/);
  guess.child.stdin.write('1\n');
  await guess.ends(0, /Saved shop\.localhost/);
  const login = command(['login', name, '--until', 'text=Welcome'], { DISPLAY: display.name });
  await person.givesPassword();
  await login.ends(0, /Saved shop\.localhost/);
  for (const page of await Promise.all([1, 2, 3].map(() => python(AGENT, name, site.orders)))) {
    assert.match(page, /Welcome/);
  }

  await command(['browser', name, '--', 'python', '-c', CDP_CLIENT, site.orders], { NODE_OPTIONS: '--no-warnings' })
    .ends(42, /Welcome.* --no-warnings None/s);
  await command(['check', name]).ends(0, /works at/);
  await command(['why', name]).ends(0, /last seen working.*(?<!--no )psp-edge check/s);

  // The only browser is where `playwright install chromium` would put it.
  const own = { PATH: join(cwd, '.venv/bin'), CHROMIUM: undefined, PLAYWRIGHT_BROWSERS_PATH: join(cwd, 'browsers') };
  await command(['browser', name], own).ends(3, /`python\S* -m playwright install chromium/);
  const question = ['python', '-c', script('print(chromium.executable_path, flush=True)')];
  const [path] = (await run(question, { cwd, env: { ...env, ...own } })).split('\n');
  await mkdir(dirname(path), { recursive: true });
  await writeFile(path, `#!/bin/sh\nPATH='${env.PATH}' exec '${CHROMIUM}' "$@"`, { mode: 0o755 });
  const browser = command(['browser', name], own);
  await browser.says(/is at http/);
  browser.child.kill('SIGTERM');
  await browser.ends(0);
  assert.deepEqual(browser.profiles(), []);

  const client = new Client({ name: 'test', version: '1' });
  t.after(() => client.close());
  await client.connect(new StdioClientTransport({ command: 'psp-edge', args: ['mcp'], cwd, env }));
  const { content } = await client.callTool({ name: 'request_login', arguments: { name, url: site.orders } });
  assert.match(JSON.parse(content[0].text).command, /^psp-edge login /);
}
