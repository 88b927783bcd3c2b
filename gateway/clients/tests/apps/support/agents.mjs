// Agents, each a process with its own browser. They serve many jobs, because starting a browser takes seconds.
//
// A job has the `url` and the `steps` of an application, the cluster's `endpoint`, and either the `name` of a login
// or a plain `file`. With `restoresTab`, the file also holds sessionStorage. The job's `task` is one of:
// - `login`: logs in, and saves the login.
// - `work`: calls `use` without options. It loads pages for `seconds`, and at least `visits` times, with a `pause` in
//   seconds after each. With `writer`, each load is followed by a write whose id begins with that. With
//   `choice`, the agent first chooses that filter or workspace, and looks at it after each load and write. `team` is
//   the number of agents that start at the same time. With `headers`, the context sends those too.
// - `login-and-work`: the same, but `use` has a `login` callback.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { CLIENTS } from '../../support/programs.mjs';
import { emptyResult } from './steps.mjs';

export const TESTED = resolve(process.env.CLIENTS || CLIENTS);
const COMMANDS = { js: [process.execPath, 'agent.mjs'], python: ['python3', 'agent.py'] };
/** How much longer than planned a job may take. */
const GRACE_SECONDS = 90;
const EXIT_SECONDS = 10;

export const PACKAGES = Object.keys(COMMANDS);

const timeout = (seconds) => sleep(seconds * 1000, undefined, { ref: false });

export class Agent {
  #command;
  #env;
  #child;
  #exited;
  #lines;
  #stderr = '';

  constructor(packageName, env) {
    this.#command = COMMANDS[packageName];
    this.#env = { ...process.env, ...env, CLIENTS: TESTED, PYTHONPATH: join(TESTED, 'python/src') };
  }

  /** Starts the process and its browser, unless they run. */
  async start() {
    if (this.#child) return;
    const [program, file] = this.#command;
    this.#child = spawn(program, [join(CLIENTS, 'tests/apps', file)], { env: this.#env });
    this.#exited = once(this.#child, 'exit');
    this.#child.stderr.on('data', (chunk) => (this.#stderr += chunk));
    // `#next` reports an agent that has ended.
    this.#child.stdin.on('error', () => {});
    this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
    const { error } = await this.#next(GRACE_SECONDS);
    if (error) throw new Error(`${error}:\n${this.#stderr}`);
  }

  /**
   * Returns `visits`, the ids of confirmed `writes`, the texts that the agent has `seen`, the `faults` that its checks
   * have found, `warnings`, `stderr`, `seconds`, and any `error` and `code`.
   */
  async run(job) {
    await this.start();
    this.#stderr = '';
    this.#child.stdin.write(`${JSON.stringify(job)}\n`);
    const result = await this.#next((job.seconds ?? 0) + (job.visits ?? 0) + GRACE_SECONDS);
    return { ...emptyResult(), ...result, stderr: this.#stderr.trim() };
  }

  async #next(seconds) {
    const line = await Promise.race([this.#lines.next(), timeout(seconds)]);
    if (line?.value?.startsWith('{')) return JSON.parse(line.value);
    if (line && !line.done) {
      this.#stderr += `${line.value}\n`;
      return this.#next(seconds);
    }
    await this.stop();
    return { error: line ? 'the agent ended' : `the agent did not finish in ${seconds} s` };
  }

  async stop() {
    if (!this.#child) return;
    this.#child.stdin.end();
    await Promise.race([this.#exited, timeout(EXIT_SECONDS)]);
    // The browser ends when its pipe closes.
    this.#child.kill('SIGKILL');
    this.#child = undefined;
  }
}
