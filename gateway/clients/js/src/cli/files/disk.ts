// Reads and writes the files of logins.

import { randomUUID } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { open, rename, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { getSystemErrorMap } from 'node:util';
import { PSPError, invalid } from '../../errors.js';
import { textOf } from './content.js';

const MAX_FILE_BYTES = 50 * 1024 * 1024;
/** The files that `writePrivate` leaves behind if its process is killed. */
export const TEMPORARY = /^\.psp-[-\da-f]+\.tmp$/;

/** The message of an error. That of a system call has no path, which may be a temporary one. */
export function reasonOf(error: unknown): string {
  const { errno = 0, message } = error as NodeJS.ErrnoException;
  return getSystemErrorMap().get(errno)?.[1] ?? message;
}

/** The bytes of a file, or of standard input for `-`. It must not be empty, or larger than a session. */
export async function readLogin(path: string): Promise<Buffer> {
  const shown = path === '-' ? 'Standard input' : 'The file';
  const chunks: Buffer[] = [];
  let size = 0;
  try {
    for await (const chunk of (path === '-' ? process.stdin : createReadStream(path)) as AsyncIterable<Buffer>) {
      chunks.push(chunk);
      size += chunk.length;
      if (size > MAX_FILE_BYTES) break;
    }
  } catch (error) {
    throw invalid(`Cannot read ${path}: ${reasonOf(error)}.`);
  }
  const refused = (why: string) => new PSPError(`${shown} ${why}.`, { code: 'invalid_document', status: 400 });
  if (size > MAX_FILE_BYTES) throw refused('is larger than the 50 MiB that a session may have');
  const bytes = Buffer.concat(chunks);
  if (textOf(bytes).trim() === '') throw refused('is empty: nothing was stored');
  return bytes;
}

/** Writes a file in one step. Only its owner can read it. */
export async function writePrivate(path: string, text: string): Promise<void> {
  const temporary = join(dirname(path), `.psp-${randomUUID()}.tmp`);
  const file = await open(temporary, 'wx', 0o600);
  try {
    await file.writeFile(text).then(() => file.datasync()).finally(() => file.close());
    await rename(temporary, path);
  } catch (error) {
    await rm(temporary, { force: true });
    throw error;
  }
}
