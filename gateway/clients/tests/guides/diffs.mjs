// Applies a guide's `diff` block to a project. Such a block has no line numbers, and `@@` separates its hunks.

import assert from 'node:assert/strict';
import { readFile, readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';

/** The text of a hunk without the lines that have this sign. */
function without(sign, hunk) {
  const lines = hunk.split('\n').filter((line) => line && !line.startsWith(sign));
  return lines.map((line) => `${line.slice(1)}\n`).join('');
}

/** Changes the file that a first line `+++ FILE` names, or else all files. Each hunk must fit somewhere. */
export async function applyDiff(project, diff) {
  const [header = '', named] = /^\+\+\+ (.*)\n/.exec(diff) ?? [];
  const files = named ? [named] : (await readdir(project, { recursive: true })).filter((it) => it.endsWith('.mjs'));
  for (const hunk of diff.slice(header.length).split('@@\n')) {
    const before = without('+', hunk);
    let fits = false;
    for (const file of files) {
      const text = await readFile(join(project, file), 'utf8');
      fits ||= text.includes(before);
      await writeFile(join(project, file), text.split(before).join(without('-', hunk)));
    }
    assert.ok(fits, `no file of the project has\n${before}`);
  }
}
