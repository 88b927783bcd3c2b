// Tells the operator which scripts pages could not show. A screenshot would have boxes in their place.

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { say } from '../cli/terminal.js';

/** One language of each group of scripts, as fontconfig names it, and Debian's package for it. */
const SCRIPTS = [
  { name: 'Chinese', language: 'zh-cn', debian: 'fonts-noto-cjk' },
  { name: 'Japanese', language: 'ja', debian: 'fonts-noto-cjk' },
  { name: 'Korean', language: 'ko', debian: 'fonts-noto-cjk' },
  { name: 'Indic scripts', language: 'hi', debian: 'fonts-noto-core' },
  { name: 'Thai', language: 'th', debian: 'fonts-noto-core' },
];
const LIST_TIMEOUT_MS = 10_000;
const MAX_LIST_BYTES = 64 * 2 ** 20;

/** Warns of missing fonts. Without fontconfig's tools, it says nothing. */
export async function warnOfMissingFonts(): Promise<void> {
  // A sandbox does not see the fonts in the worker's home.
  const env = { ...process.env, HOME: '/nonexistent', XDG_DATA_HOME: undefined };
  const options = { env, timeout: LIST_TIMEOUT_MS, maxBuffer: MAX_LIST_BYTES };
  const listed = await promisify(execFile)('fc-list', ['--format', '%{lang}|'], options).catch(() => undefined);
  if (!listed) return;
  const languages = new Set(listed.stdout.split('|'));
  const missing = SCRIPTS.filter(({ language }) => !languages.has(language));
  if (missing.length === 0) return;
  const names = missing.map(({ name }) => name).join(', ');
  const packages = [...new Set(missing.map(({ debian }) => debian))].join(' and ');
  say(`warning: Browsers have no font for ${names}. On Debian, install ${packages}.`);
}
