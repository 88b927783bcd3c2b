// What browser tests have in common: the browser's path, a way to wait, and an end that takes everything down again.

import assert from 'node:assert/strict';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const started = performance.now();
/** Prints a line with the time since the start. */
export const say = (text) => console.log(`${((performance.now() - started) / 1000).toFixed(1).padStart(6)} s  ${text}`);

/** The path of the browser. */
export const executablePath = process.env.CHROMIUM;
assert(executablePath, 'CHROMIUM is not set: run `.ci/setup browser && . .ci/env`');

const LIMIT_MS = 60_000;

/** Asks until the answer is truthy, within a limit. */
export async function until(what, ask) {
  const end = performance.now() + LIMIT_MS;
  let last;
  while (performance.now() < end) {
    try {
      const answer = await ask();
      if (answer) return answer;
    } catch (error) {
      last = error;
    }
    await new Promise((resolve) => setTimeout(resolve, 25));
  }
  throw new Error(`not within ${LIMIT_MS} ms: ${what}`, { cause: last });
}

/** What runs; ended in the reverse order, also when the test fails. */
export const cleanup = [];

/** A folder that goes with the test. */
export async function temporaryFolder() {
  const folder = await mkdtemp(join(tmpdir(), 'psp-browser-'));
  cleanup.push(() => rm(folder, { recursive: true, force: true }));
  return folder;
}

/** Runs a test to its end, takes down what it started, and leaves the exit code. */
export async function main(run) {
  let failed = false;
  try {
    await run();
  } catch (error) {
    failed = true;
    console.error(error);
  }
  for (const end of cleanup.reverse()) {
    try {
      await end();
    } catch (error) {
      failed = true;
      console.error(error);
    }
  }
  say(failed ? 'FAILED' : 'passed');
  process.exitCode = failed ? 1 : 0;
}
