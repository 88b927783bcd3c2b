// Starts, commands and kills a process of agents.mjs.

import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import '../support/programs.mjs';

/** Agents whose names begin with "browser" have a Chromium each. An order to a killed process counts as done. */
export function startAgents(env, settings) {
  // A killed Playwright leaves its profiles behind.
  const folder = mkdtempSync(join(tmpdir(), 'agents-'));
  const child = fork(new URL('agents.mjs', import.meta.url), [JSON.stringify(settings)], {
    env: { ...process.env, ...env, TMPDIR: folder },
  });
  const ended = once(child, 'exit');
  const waiting = new Map();
  child.on('message', (agent) => waiting.get(agent)());
  return {
    agents: settings.agents,
    order: (agent, endsWork = false) => new Promise((resolve, reject) => {
      waiting.set(agent, resolve);
      ended.then(([code]) => (child.killed ? resolve() : reject(new Error(`${agent}'s process ended with ${code}`))));
      child.send({ agent, endsWork }, () => undefined);
    }),
    pause: () => process.kill(child.pid, 'SIGSTOP'),
    resume: () => process.kill(child.pid, 'SIGCONT'),
    // Each Chromium ends when its pipe closes.
    kill: async () => {
      child.kill('SIGKILL');
      await ended;
    },
    clean: () => rm(folder, { recursive: true, force: true, maxRetries: 10 }),
  };
}
