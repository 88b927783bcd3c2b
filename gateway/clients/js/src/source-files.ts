// Reads the source of a save if it is the path of a file.

import { readFile, stat } from 'node:fs/promises';
import { lacksLogin, textOf } from './cli/files/content.js';
import { invalid, members } from './errors.js';
import { isDetectable } from './sources.js';
import type { Format } from './types.js';

/** The server's limit for a body. */
const MAX_FILE_BYTES = 50 * 1024 * 1024;
const MAX_PATH_LENGTH = 4_096;
const STATE_FIELDS = ['cookies', 'origins', 'browserContext', 'credentials'];

/** Whether a text is a storage state. The server would take one with sessionStorage for a PSP document. */
function isState(text: string): boolean {
  const state = members(text);
  const hasNames = (origin?: { localStorage?: unknown }) =>
    Array.isArray(origin?.localStorage) && origin.localStorage.every((entry) => 'name' in Object(entry));
  return Object.keys(state).every((field) => STATE_FIELDS.includes(field)) &&
    Array.isArray(state.cookies) && Array.isArray(state.origins) && state.origins.every(hasNames);
}

/** The content of the file that a source names, or nothing for data and browsers. A `Cookie` header has a `url`. */
export async function fileIn(source: unknown, url?: string): Promise<{ body: Buffer; format?: Format } | undefined> {
  if (typeof source !== 'string' && !(source instanceof URL)) return undefined;
  const text = String(source);
  const isUrl = text.startsWith('file://') && URL.canParse(text);
  if (!isUrl && (text.length > MAX_PATH_LENGTH || /[\t\n]|:\/\//.test(text))) return undefined;
  const path = isUrl ? new URL(text) : text;
  const isSure = isUrl || (/\.(json|txt|har|csv|tsv)$/i.test(text) && !(url && text.includes('=')));
  // A token can look like another file name.
  const subject = isSure && !text.includes('=') ? `The file ${JSON.stringify(text)}` : 'The file';
  const refuse = (why = 'failed'): never => {
    throw invalid(`${subject} cannot be saved (${why}): pass the path of a login's file, or its text or bytes. ` +
      'A CDP address begins with http:// or ws://.');
  };
  const failed = (failure: unknown) => refuse((failure as NodeJS.ErrnoException).code);
  const mustExist = isSure || (!isDetectable(text) && /\.[a-z]+$|[/\\]/i.test(text));
  const found = await stat(path).catch(mustExist ? failed : () => undefined);
  if (!found) return undefined;
  if (!found.isFile()) refuse('it is no regular file');
  if (found.size > MAX_FILE_BYTES) refuse('it has more than 50 MiB');
  const body = await readFile(path).catch(failed);
  const content = body.toString().trim();
  if (/^[\s[\]{}]*$/.test(content)) refuse('it is empty');
  if (lacksLogin(textOf(body))) refuse('it has no cookies and no storage');
  return { body, format: isState(content) ? 'playwright' : undefined };
}
