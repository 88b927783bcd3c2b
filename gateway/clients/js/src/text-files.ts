// Reads key files and settings as editors and shells write them. The Python package has the same rules.

import { readFileSync } from 'node:fs';

function decode(bytes: Buffer): string {
  const byteOrderMark = bytes.toString('hex', 0, 2);
  if (byteOrderMark !== 'fffe' && byteOrderMark !== 'feff') return bytes.toString('utf8');
  const units = bytes.subarray(0, bytes.length - (bytes.length % 2));
  return (byteOrderMark === 'feff' ? units.swap16() : units).toString('utf16le');
}

/**
 * Reads UTF-8, or UTF-16 with a byte order mark, as `>` writes it in Windows PowerShell. The result has no such mark,
 * and its lines end in LF. The `code` of an error says what is wrong, without the file's content.
 */
export function readText(path: string): string {
  const text = decode(readFileSync(path));
  const code = 'unsupported encoding, save it as UTF-8';
  if (text.includes('\0')) throw Object.assign(new Error(code), { code });
  return text.replace(/^\ufeff+/, '').replace(/\r\n?/g, '\n');
}
