// `psp-edge save` and `load`: one login from or to a file.

import { realpath, stat, writeFile } from 'node:fs/promises';
import { PSPError, hasCode, invalid } from '../../errors.js';
import { checkName } from '../../names.js';
import { Transport } from '../../transport.js';
import { printable, say } from '../terminal.js';
import { isLoginFile, lacksLogin, textOf } from './content.js';
import { readLogin, reasonOf, writePrivate } from './disk.js';
import { print } from './output.js';
import { addLabels, store, warningsOf } from './sessions.js';
import { throwWithSimilar } from './similar.js';

/** The options of `save`. */
export interface SaveFileOptions {
  ifAbsent?: boolean;
  ifMatch?: string;
  format?: string;
  url?: string;
  name?: string;
  tag?: string[];
  output?: 'json';
}

/** The options of `load`. */
export interface LoadFileOptions {
  format: string;
  url?: string;
  playwrightVersion?: string;
  replace?: boolean;
}

/** `pspd` shows names after an `@`. */
function bare(given: string): string {
  const name = given.replace(/^@/, '');
  checkName(name);
  return name;
}

function conditionOf({ ifAbsent, ifMatch }: SaveFileOptions): Record<string, string> {
  if (ifAbsent) return { 'If-None-Match': '*' };
  return ifMatch === undefined ? { Prefer: 'skip-unchanged' } : { 'If-Match': `"${ifMatch}"` };
}

/** Stores a file under a name, and prints the session's id. */
export async function saveFile(given: string, file: string, options: SaveFileOptions): Promise<void> {
  const name = bare(given);
  const transport = new Transport({});
  const { format, url } = options;
  const query = { ...(format && { format }), ...(url && { url }) };
  const request = { name, query, headers: conditionOf(options), body: await readLogin(file) };
  if (lacksLogin(textOf(request.body))) {
    const message = 'The file has no login: no cookies and no storage. Nothing was stored.';
    throw new PSPError(message, { code: 'invalid_document', status: 400 });
  }
  const stored = await store(transport, request).catch((error: Error) => {
    if (options.ifAbsent && hasCode(error, 'version_mismatch')) {
      error.message = `The name "${name}" is taken. Without --if-absent, a save replaces its login.`;
    }
    throw error;
  });
  const { id, status, warnings } = stored;
  for (const warning of warnings) say(`warning: ${warning}`);
  const version = await addLabels(transport, stored, { name: options.name, tags: options.tag });
  print(printable(options.output ? JSON.stringify({ id, pspName: name, status, version, warnings }) : id));
}

async function refuseOtherFile(file: string, format: string): Promise<void> {
  const present = await stat(file).catch(() => undefined);
  if (!present?.isFile() || present.size === 0) return;
  if (await readLogin(file).then((bytes) => isLoginFile(textOf(bytes), format), () => false)) return;
  throw invalid(`${file} exists, and has no login. --replace overwrites it.`);
}

/** Prints a login, or writes it to a file that only its owner can read. */
export async function loadFile(given: string, file: string | undefined, options: LoadFileOptions): Promise<void> {
  const name = bare(given);
  const { format, url, playwrightVersion: version } = options;
  const query = { format, ...(url && { url }), ...(version && { version }) };
  if (file !== undefined && file !== '-' && !options.replace) await refuseOtherFile(file, format);
  const answer = await new Transport({}).send({ method: 'GET', name, query })
    .catch((error: unknown) => throwWithSimilar(name, error));
  for (const warning of warningsOf(answer)) say(`warning: ${warning}`);
  if (file === undefined || file === '-') {
    return print(process.stdout.isTTY ? answer.text.split('\t').map(printable).join('\t') : answer.text);
  }
  try {
    // A pipe, a device or a link must stay what it is.
    const present = await stat(file).catch(() => undefined);
    if (present && !present.isFile()) await writeFile(file, answer.text);
    else await writePrivate(present ? await realpath(file) : file, answer.text);
  } catch (error) {
    throw new Error(`Cannot write ${file}: ${reasonOf(error)}.`, { cause: error });
  }
}
