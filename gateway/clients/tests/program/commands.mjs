// Runs `psp-edge` beside a test.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { until } from '../../../../chaos-tests/browser/cluster.mjs';
import { CLIENTS } from '../support/programs.mjs';

export { until };
export const PROGRAM = [process.execPath, join(CLIENTS, 'js/dist/cli/main.js')];
export const CHROMIUM = join(CLIENTS, 'tests/support/chromium-window');
export const ALWAYS = { timeout: 300_000 };
export const RARE = { ...ALWAYS, skip: !process.env.RARE && 'needs RARE=1' };

/** Starts the program, with a temporary folder of its own. With `terminal`, it has one. */
export function start(t, words, { env, cwd, program = PROGRAM, terminal = false } = {}) {
  const TMPDIR = mkdtempSync(join(tmpdir(), 'program-'));
  const command = [...program, ...words];
  const line = `exec ${command.map((word) => `'${word}'`).join(' ')}`;
  const [file, ...rest] = terminal ? ['script', '-qec', line, '/dev/null'] : command;
  const child = spawn(file, rest, { cwd, env: { ...process.env, CHROMIUM, TMPDIR, ...env }, detached: true });
  let [output, isOver] = ['', false];
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk));
  const closed = once(child, 'close').finally(() => (isOver = true));
  t.after(async () => {
    if (!isOver) {
      t.diagnostic(output);
      process.kill(-child.pid, 'SIGKILL');
    }
    await until('the folder is removed', () => !rmSync(TMPDIR, { recursive: true, force: true }));
  });
  return {
    child,
    folder: TMPDIR,
    profiles: () => readdirSync(TMPDIR).filter((name) => name.includes('profile')),
    async says(pattern) {
      await until(`it says ${pattern}`, () => isOver || pattern.test(output));
      assert.match(output, pattern);
      return pattern.exec(output);
    },
    async ends(code, pattern = /^/) {
      assert.equal((await closed)[0], code, output);
      assert.match(output, pattern);
      return output;
    },
  };
}
