// What the tests of `make demo` share.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { until } from '../program/commands.mjs';
import { CLIENTS } from './programs.mjs';

export const ROOT = join(CLIENTS, '../..');
export const MAKE = ['make', 'demo', `PSPD=${process.env.PSPD}`];
export const env = { CHROMIUM: process.env.CHROMIUM, DISPLAY: undefined, MAKEFLAGS: undefined, WAIT: undefined };

/** The processes that have inherited a demo's temporary folder. */
export const processesOf = ({ folder }) => readdirSync('/proc').filter((pid) => {
  try {
    return readFileSync(`/proc/${pid}/environ`, 'latin1').includes(`TMPDIR=${folder}\0`);
  } catch {
    return false;
  }
});

export async function assertNothingLeft(demo) {
  await until('its processes have ended', () => processesOf(demo).length === 0);
  assert.deepEqual(readdirSync(demo.folder).filter((name) => /^(psp-demo|playwright)/.test(name)), []);
}

/** Waits for output for as long as the demo runs: all of it may take longer than one `says` allows. */
export const reaches = (demo, pattern) => demo.says(pattern).catch((error) => {
  if (error instanceof assert.AssertionError) throw error;
  return reaches(demo, pattern);
});
