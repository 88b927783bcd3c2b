// The record in a folder from which an interrupted import or export goes on: one JSON object on each line.

import { createHash } from 'node:crypto';
import { appendFileSync, readFileSync, statSync } from 'node:fs';
import { members } from '../../errors.js';

/** The hash by which a journal recognizes a file. */
export function sha256Of(content: string | Buffer): string {
  return createHash('sha256').update(content).digest('hex');
}

/** A journal, as it was at the start of the run. A line that an interruption has torn is ignored. */
export class Journal<Line extends { sha256: string }> {
  /** The lines of each name or file, the oldest first. */
  readonly lines = new Map<string, Line[]>();
  #isTorn: boolean;

  constructor(readonly path: string, subject: keyof Line & string) {
    const text = statSync(path, { throwIfNoEntry: false })?.isFile() ? readFileSync(path, 'utf8') : '';
    this.#isTorn = text !== '' && !text.endsWith('\n');
    for (const line of text.split('\n').map(members)) {
      const about = line[subject];
      if (typeof about !== 'string' || typeof line.sha256 !== 'string') continue;
      if (!this.lines.has(about)) this.lines.set(about, []);
      this.lines.get(about)?.push(line as Line);
    }
  }

  /** Adds a line. It is synchronous, so the lines of concurrent transfers do not mix. */
  append(line: Line): void {
    appendFileSync(this.path, `${this.#isTorn ? '\n' : ''}${JSON.stringify(line)}\n`, { mode: 0o600 });
    this.#isTorn = false;
  }
}
