// `psp-edge import`: stores each file of a folder under the file's name.

import { randomUUID } from 'node:crypto';
import { readdir, stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import type { Summary } from '../../catalog-types.js';
import { list } from '../../catalog.js';
import { hasCode, invalid } from '../../errors.js';
import { checkName } from '../../names.js';
import { say } from '../terminal.js';
import { type Outcome, PatientTransport, runBatch } from './batch.js';
import { lacksLogin, textOf } from './content.js';
import { readLogin, reasonOf } from './disk.js';
import { isIgnored, nameOf } from './file-names.js';
import { Journal, sha256Of } from './journal.js';
import { addLabels, readLabels, store } from './sessions.js';

/** The options of the command. */
export interface ImportOptions {
  replace?: boolean;
  tag?: string[];
}

/** A line has `key` before a send, and `id` and `version` after it. */
interface Line {
  name: string;
  sha256: string;
  key?: string;
  id?: string;
  version?: string;
}

function taken(name: string): Error {
  return new Error(`The name "${name}" is taken. --replace overwrites its login.`);
}

class Importer {
  readonly transport = new PatientTransport({});
  readonly #journal: Journal<Line>;
  #canWriteJournal = true;

  constructor(folder: string, readonly options: ImportOptions) {
    this.#journal = new Journal(join(folder, '.psp-import.jsonl'), 'name');
  }

  async transfer(name: string, body: Buffer, listed: Summary | undefined): Promise<Outcome> {
    const { replace, tag: tags = [] } = this.options;
    const sha256 = sha256Of(body);
    const last = this.#journal.lines.get(name)?.at(-1);
    const earlier = listed && last?.sha256 === sha256 ? last : undefined;
    if (listed && earlier?.id === listed.id && (!replace || earlier.version === listed.version)) {
      if (tags.every((tag) => listed.tags.includes(tag))) return 'done already';
      await addLabels(this.transport, await readLabels(this.transport, listed.id), { tags });
      return { warnings: [] };
    }
    const repeatedKey = replace ? undefined : earlier?.key;
    if (listed && !listed.expired && !replace && !repeatedKey) throw taken(name);
    const key = replace ? undefined : (repeatedKey ?? randomUUID());
    const headers: Record<string, string> = replace ? { Prefer: 'skip-unchanged' } : { 'If-None-Match': '*' };
    if (repeatedKey) headers.Prefer = 'handling=strict';
    this.#note({ name, sha256, key });
    const stored = await store(this.transport, { name, body, headers, idempotencyKey: key }).catch((error: unknown) => {
      throw hasCode(error, 'version_mismatch') ? taken(name) : error;
    });
    // The answer to a repetition can be about a session that has lost the name since.
    if (repeatedKey && stored.id !== listed?.id && !listed?.expired) throw taken(name);
    this.#note({ name, sha256, id: stored.id, version: await addLabels(this.transport, stored, { tags }) });
    return stored;
  }

  #note(line: Line): void {
    if (!this.#canWriteJournal) return;
    try {
      this.#journal.append(line);
    } catch (error) {
      this.#canWriteJournal = false;
      say(`warning: Cannot write ${this.#journal.path}: ${reasonOf(error)}. Another run will find the names taken.`);
    }
  }
}

async function filesIn(folder: string): Promise<string[]> {
  const entries = await readdir(folder).catch((error: unknown) => {
    throw invalid(`Cannot read the folder ${folder}: ${reasonOf(error)}. \`save NAME FILE\` stores a single file.`);
  });
  const files = entries.filter((file) => !isIgnored(file)).sort();
  if (files.length === 0) throw invalid(`The folder ${folder} has no files.`);
  return files;
}

/** Imports a folder, or what an earlier run has left of it. */
export async function importFolder(folder: string, options: ImportOptions): Promise<void> {
  const items = (await filesIn(folder)).map((file) => ({ file, name: nameOf(file) }));
  const filesOf = new Map<string, string[]>();
  for (const { file, name } of items) filesOf.set(name, [...(filesOf.get(name) ?? []), file]);
  const importer = new Importer(folder, options);
  const listed = new Map((await list(importer.transport, {})).map((session) => [session.name, session]));
  await runBatch('imported', items, async ({ file, name }) => {
    const path = resolve(folder, file);
    const kind = await stat(path);
    if (!kind.isFile()) throw new Error(kind.isDirectory() ? 'It is a folder: import it by itself.' : 'It is no file.');
    checkName(name);
    const rival = filesOf.get(name)?.find((other) => other !== file);
    if (rival) throw new Error(`${rival} gives the name "${name}", too. Rename or remove one of them.`);
    const body = await readLogin(path);
    if (lacksLogin(textOf(body))) throw new Error('The file has no login: no cookies and no storage.');
    return importer.transfer(name, body, listed.get(name));
  });
}
