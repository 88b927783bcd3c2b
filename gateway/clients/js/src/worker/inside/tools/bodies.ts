// Reads the body of a site's response within a limit, and decodes it so that a credential in it can be found.

import { isUtf8 } from 'node:buffer';
import type { IncomingMessage } from 'node:http';
import { promisify } from 'node:util';
import { brotliDecompress, gunzip, inflate } from 'node:zlib';
import { CallError } from './calls.js';
import type { Redactor } from './redactor.js';

/** Before and after decompression. Redaction blocks the sandbox's process for about half a second at this size. */
const MAX_BODY_BYTES = 4 * 2 ** 20;
const DECOMPRESSORS = new Map([
  ['gzip', promisify(gunzip)],
  ['deflate', promisify(inflate)],
  ['br', promisify(brotliDecompress)],
]);
/** The value of `Accept-Encoding`. */
export const ENCODINGS = [...DECOMPRESSORS.keys()].join(', ');
const MAX_ENCODINGS = 3;
const BYTE_ORDER_MARKS: Record<string, string | undefined> = { fffe: 'utf-16le', feff: 'utf-16be' };
const GZIP_MAGIC = '1f8b';

const tooLarge = () => new Error(`The response has more than ${MAX_BODY_BYTES} bytes. Ask the site for less.`);

async function decompressed(body: Buffer, encoding: string): Promise<Buffer> {
  const decompress = DECOMPRESSORS.get(encoding);
  if (!decompress) throw new Error(`The response has the encoding ${encoding}, but only ${ENCODINGS} can be read.`);
  return decompress(body, { maxOutputLength: MAX_BODY_BYTES }).catch((error: NodeJS.ErrnoException) => {
    throw error.code === 'ERR_BUFFER_TOO_LARGE' ? tooLarge() : new Error(`The response is not valid ${encoding}.`);
  });
}

/** The whole body, without its content encodings. */
export async function readBody(response: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length;
    if (bytes > MAX_BODY_BYTES) throw tooLarge();
    chunks.push(chunk);
  }
  let body: Buffer = Buffer.concat(chunks);
  const named = response.headers['content-encoding']?.toLowerCase().match(/[\w-]+/g) ?? [];
  const encodings = named.filter((encoding) => encoding !== 'identity' && bytes > 0);
  if (encodings.length > MAX_ENCODINGS) throw new Error(`The response has more than ${MAX_ENCODINGS} encodings.`);
  for (const encoding of encodings.reverse()) body = await decompressed(body, encoding);
  return body;
}

/** The result is undefined unless the body is text. */
function textOf(body: Buffer, type: string): string | undefined {
  const charset = BYTE_ORDER_MARKS[body.toString('hex', 0, 2)] ?? /charset="?([\w-]+)/i.exec(type)?.[1];
  if (!charset) return isUtf8(body) ? body.toString() : undefined;
  try {
    return new TextDecoder(charset, { fatal: true }).decode(body);
  } catch {
    return undefined;
  }
}

/** A body for the agent. A redaction would corrupt binary data, so that is refused if it has a credential. */
export async function redactedBody(
  body: Buffer,
  type: string,
  redactor: Redactor,
): Promise<{ body: string; encoding: 'utf8' | 'base64' }> {
  const isGzip = body.toString('hex', 0, 2) === GZIP_MAGIC;
  const text = isGzip ? undefined : textOf(body, type);
  // A wrong charset turns a credential into other characters, from which an agent could restore it.
  const isHidden = text !== undefined && text !== body.toString() && !redactor.finds(text);
  if (text !== undefined && !isHidden) return { body: redactor.redact(text), encoding: 'utf8' };
  if (redactor.finds((isGzip ? await decompressed(body, 'gzip') : body).toString('latin1'))) {
    throw new CallError('credential_shown', 'The response is binary, and contains a credential. It is withheld.');
  }
  return text === undefined ? { body: body.toString('base64'), encoding: 'base64' } : { body: text, encoding: 'utf8' };
}
