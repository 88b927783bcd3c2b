// Streams files to and from a hosted browser. A transfer may take any time, but not be silent for long.

import { randomUUID } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { access, constants, mkdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { PSPError, hasCode, invalid, members, unexpected } from './errors.js';
import { unreachable } from './network.js';
import { type Transport, readBounded } from './transport.js';

/** The limit of one upload, and of all uploads of a browser. */
export const MAX_UPLOAD_BYTES = 256 * 2 ** 20;
/** How many uploads a browser keeps. */
export const MAX_UPLOADS = 256;
/** A browser cancels a larger download, so only a broken one sends more. */
const MAX_DOWNLOAD_BYTES = 256 * 2 ** 20;
const TOO_OLD =
  'This cluster or its worker is too old for uploads: ask its operator to upgrade it. ' +
  "Playwright's `setInputFiles` works without them.";

type Chunks = AsyncIterable<Uint8Array>;

/** One attempt of a transfer. */
interface Attempt {
  node: string;
  /** Aborts after the client's timeout without a chunk. */
  signal: AbortSignal;
  /** Wraps the chunks that count as progress. */
  watched: (chunks: Chunks) => Chunks;
}

/** Tries each node once, until one responds. */
async function transfer<T>(transport: Transport, run: (attempt: Attempt) => Promise<T>): Promise<T> {
  const nodes = transport.endpoints.order.slice(0, transport.attempts);
  let error: unknown;
  for (const node of nodes) {
    const abort = new AbortController();
    const silence = setTimeout(() => abort.abort(), transport.timeoutMs);
    const watched = async function* (chunks: Chunks) {
      for await (const chunk of chunks) {
        silence.refresh();
        yield chunk;
      }
    };
    try {
      return await run({ node, signal: abort.signal, watched });
    } catch (failure) {
      // `fetch` wraps the system's errors, so this is one of the local file.
      if ((failure as NodeJS.ErrnoException).syscall) throw failure;
      error = unreachable(new URL(node).origin, failure, transport.timeoutMs);
      if (!hasCode(error, 'unreachable')) break;
    } finally {
      clearTimeout(silence);
      abort.abort();
    }
  }
  throw error;
}

async function sizeOfUpload(path: string): Promise<number> {
  const refuse = (why: string) => invalid(`Cannot upload ${JSON.stringify(path)}: ${why}.`);
  const file = await access(path, constants.R_OK)
    .then(() => stat(path))
    .catch(({ code }: NodeJS.ErrnoException) => Promise.reject(refuse(`it cannot be read (${code})`)));
  if (!file.isFile()) throw refuse('it is not a file');
  if (file.size > MAX_UPLOAD_BYTES) throw refuse(`it has ${file.size} bytes, and the limit is 256 MiB`);
  return file.size;
}

/** Refuses files of which the last would push the first out of the browser. */
export async function checkFitsTogether(paths: string[]): Promise<void> {
  const sizes = await Promise.all(paths.map(sizeOfUpload));
  const bytes = sizes.reduce((sum, size) => sum + size, 0);
  if (bytes <= MAX_UPLOAD_BYTES && paths.length <= MAX_UPLOADS) return;
  throw invalid(`Cannot attach ${paths.length} files with ${bytes} bytes: a browser holds 256 files and 256 MiB.`);
}

/** Returns the file's path in the browser. */
export async function sendUpload(transport: Transport, browserId: string, path: string): Promise<string> {
  const bytes = await sizeOfUpload(path);
  const request = {
    method: 'POST',
    api: `/browsers/${browserId}/uploads`,
    query: { name: basename(path) },
    headers: { 'Content-Type': 'application/octet-stream', 'Content-Length': String(bytes) },
  } as const;
  try {
    return await transfer(transport, async ({ node, signal, watched }) => {
      const stream = bytes > 0 ? watched(createReadStream(path, { end: bytes - 1, signal })) : undefined;
      const response = await transport.open(node, { ...request, stream }, signal);
      const body = members(await readBounded(response, node));
      if (typeof body.path !== 'string') throw unexpected(node, response.status);
      return body.path;
    });
  } catch (error) {
    const { message, status } = error as PSPError;
    if (hasCode(error, 'route_not_found') || message.includes('no such route')) {
      throw new PSPError(TOO_OLD, { code: 'route_not_found', status });
    }
    throw error;
  }
}

/** A new path in a folder, for a file that is not complete. Programs that wait for a download know this ending. */
export function partialFileIn(folder: string): string {
  return join(folder, `.${randomUUID()}.crdownload`);
}

/** Whether a value can be the id of a download, and so a file's name. */
export function isDownloadId(id: unknown): boolean {
  return typeof id === 'string' && /^[\w-]+$/.test(id);
}

async function* bounded(chunks: Chunks): Chunks {
  let bytes = 0;
  for await (const chunk of chunks) {
    bytes += chunk.length;
    if (bytes > MAX_DOWNLOAD_BYTES) throw new PSPError('The download exceeds 256 MiB.', { code: 'browser_failed' });
    yield chunk;
  }
}

/** Writes a download to `target`, which changes only when the file is complete. */
export async function fetchDownload(transport: Transport, browserId: string, id: string, target: string) {
  if (!isDownloadId(id) || typeof target !== 'string') {
    throw invalid('`download` needs an `id` from `downloads()`, and the path of the file to write.');
  }
  const advice = { browser_not_found: 'Only an open browser has downloads: `downloads()` lists them.' };
  const request = { method: 'GET', api: `/browsers/${browserId}/downloads/${id}`, advice } as const;
  const partial = partialFileIn(dirname(target));
  try {
    await mkdir(dirname(target), { recursive: true });
    await transfer(transport, async ({ node, signal, watched }) => {
      const response = await transport.open(node, request, signal);
      await writeFile(partial, watched(bounded((response.body ?? []) as Chunks)));
    });
    await rename(partial, target);
  } catch (error) {
    await rm(partial, { force: true }).catch(() => undefined);
    if (error instanceof PSPError) throw error;
    throw invalid(`Cannot write the download to ${JSON.stringify(target)} (${(error as PSPError).code}).`);
  }
}
