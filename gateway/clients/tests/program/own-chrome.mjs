// A person's everyday Chromium, with the switch of chrome://inspect/#remote-debugging turned on.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { chromium } from 'playwright';
import { CHROMIUM, until } from './commands.mjs';
import { startDesktop } from './person.mjs';

const WINDOW = ['--window-position=10,10', '--window-size=1050,880'];
/** Where the buttons of the consent dialog are in that window. Their height depends on the font. */
const BUTTONS = { Allow: 700, Cancel: 610 };
const HEIGHTS = [312, 312, 290, 334];
/** The dialog ignores clicks that follow each other faster. */
const CLICK_SECONDS = 0.7;

/** A port on which nothing listens. */
export async function freePort() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

/**
 * Starts the browser on a desktop of its own. `env` makes it the one that `--in chrome` finds. `context` has the
 * person's tabs, and also lists those of private windows. `flags` are added to the browser's.
 */
export async function startOwnChrome(t, flags = '') {
  const home = await mkdtemp(join(tmpdir(), 'own-chrome-'));
  const folder = join(home, 'google-chrome');
  const portFile = join(folder, 'DevToolsActivePort');
  await mkdir(folder);
  await writeFile(join(folder, 'Local State'), '{"devtools":{"remote_debugging":{"user-enabled":true}}}');
  // Without this file, the browser takes port 9222.
  await writeFile(portFile, `${await freePort()}\n/stale`);
  let stop;
  t.after(async () => {
    await stop?.();
    await rm(home, { recursive: true, force: true, maxRetries: 5 });
  });
  const env = { ...process.env, DISPLAY: (await startDesktop(t)).name, CHROMIUM_EXTRA: flags };
  const words = [`--user-data-dir=${folder}`, '--no-first-run', '--password-store=basic', ...WINDOW, 'about:blank'];
  const child = spawn(CHROMIUM, words, { env, stdio: 'ignore' });
  const exited = once(child, 'exit');
  stop = () => child.kill() && exited;
  const act = (line) => promisify(execFile)('xdotool', line.split(' '), { env });
  const [, port] = await until('the browser listens', async () =>
    /^(\d+)\n\/devtools/.exec(await readFile(portFile, 'utf8')),
  );
  await until('the browser has a window', () => act('search --onlyvisible --name Chrom'));

  /** Clicks a button of the consent dialog until `effect` has settled, and returns that. */
  async function clicks(button, effect) {
    let isDone = false;
    effect.finally(() => (isDone = true)).catch(() => {});
    for (let count = 0; ; count++) {
      await act(`sleep ${CLICK_SECONDS}`);
      if (isDone) return effect;
      await act(`mousemove ${BUTTONS[button]} ${HEIGHTS[count % HEIGHTS.length]} click 1`);
    }
  }

  const connecting = chromium.connectOverCDP(`ws://127.0.0.1:${port}/devtools/browser`, { noDefaults: true });
  const browser = await clicks('Allow', connecting);
  const [context] = browser.contexts();
  context.on('dialog', () => {});
  return {
    context,
    folder,
    port,
    env: { CHROME_CONFIG_HOME: home },
    clicks,
    quit: stop,
    /** Waits for a run of `psp-edge` to ask for consent, and gives it. */
    async allows(run) {
      await run.says(/Click Allow/);
      await clicks('Allow', run.says(/Connected/));
    },
    /** Waits for a tab that is not one of `known`, and whose address matches. */
    newTab: (known, pattern) =>
      until(`a new tab shows ${pattern}`, () =>
        context.pages().find((tab) => !known.includes(tab) && pattern.test(tab.url())),
      ),
  };
}
