// Looks into a worker's sandboxes from outside.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { descendants } from './hosting.mjs';

/** The paths at which this process can open a file of the sandboxes. There is none if no sandbox has that file. */
export function inSandboxes(worker, path) {
  const roots = descendants(worker.pid)
    .map((pid) => `/proc/${pid}/root`)
    .filter((root) => existsSync(`${root}/run/psp/requests`));
  assert.ok(roots.length > 0, 'no sandbox runs');
  return roots.map((root) => root + path).filter(existsSync);
}
