// Tells data from a browser in the source of a save, and encodes the data.

import { invalid } from './errors.js';
import type { Format } from './types.js';

function isPlain(data: unknown): data is Record<string, unknown> {
  if (typeof data !== 'object' || data === null) return false;
  // By shape, because test runners make objects in realms of their own.
  const prototype = Object.getPrototypeOf(data) as object | null;
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** The format of a list of cookies or of a storage state. Without it, an empty one would not remove the login. */
export function formatOf(source: unknown): Format | undefined {
  if (Array.isArray(source)) return 'puppeteer';
  const { cookies, origins } = Object(source) as Record<string, unknown>;
  return Array.isArray(cookies) && Array.isArray(origins) ? 'playwright' : undefined;
}

/** Whether a source is data whose form the server can detect. Empty data is not: it would save no login. */
export function isDetectable(source: unknown): boolean {
  if (source instanceof Uint8Array) return source.length > 0;
  if (typeof source === 'string') {
    const text = source.trim();
    // An address may hold a token, so it is never sent. Each form has one of these characters; most file names do not.
    return !/^[a-z]+:\/\//i.test(text) && /[=\s{[]/.test(text);
  }
  // A plain object with `cdpUrl` or with methods stands for a browser.
  if (!isPlain(source) || 'cdpUrl' in source) return false;
  const values = Object.values(source);
  return values.length > 0 && values.every((value) => typeof value !== 'function');
}

/** The body that holds the data. */
export function encode(data: unknown): string | Uint8Array {
  if (typeof data === 'string' || data instanceof Uint8Array) return data;
  if (!Array.isArray(data) && !isPlain(data)) {
    throw invalid('With `format`, pass text, bytes, a list of cookies or a plain object. Did you forget `await`?');
  }
  if (isPlain(data) && Object.keys(data).sort().join() === 'etag,state,warnings') {
    throw invalid('This is the result of `get` or `restore`: pass its `.state` to `save`.');
  }
  try {
    return JSON.stringify(data);
  } catch {
    throw invalid('This login cannot be written as JSON: pass text, bytes, or plain data without cycles and BigInt.');
  }
}
