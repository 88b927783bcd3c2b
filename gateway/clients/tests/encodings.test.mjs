// A key file or client.toml in another encoding gives the clean file's result, or an error that names the cause.
// The Python package has the same cases.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { readAccess } from '../js/dist/access.js';
import { Cluster } from '../js/dist/worker/cluster.js';
import { folderWith } from './support/commands.mjs';

const CASES = JSON.parse(readFileSync(new URL('support/encodings.json', import.meta.url), 'utf8'));
const PROFILE = "profiles.a = {endpoint = 'https://a.test', key_file = 'key'}";

/** @type {Record<string, (text: string) => Buffer>} By Python's names. */
const ENCODERS = {
  'utf-8': (text) => Buffer.from(text),
  latin1: (text) => Buffer.from(text, 'latin1'),
  'utf-16-le': (text) => Buffer.from(text, 'utf16le'),
  'utf-16-be': (text) => Buffer.from(text, 'utf16le').swap16(),
  'utf-32-le': (text) => Buffer.from(text.replace(/./gs, '$&\0'), 'utf16le'),
};

for (const [name, { key, profiles, variable = '', encoding = 'utf-8', fails }] of Object.entries(CASES)) {
  test(name, (t) => {
    const folder = folderWith(t, {
      key: key ? ENCODERS[encoding](key) : 'secret-a',
      'client.toml': profiles ? ENCODERS[encoding](profiles + PROFILE) : `default = 'a'\n${PROFILE}`,
    });
    for (const other of Object.keys(process.env)) if (other.startsWith('PSP_')) delete process.env[other];
    Object.assign(process.env, { PSP_CLIENT_CONFIG: join(folder, 'client.toml'), PSP_API_KEY: variable });
    if (fails) assert.throws(() => readAccess(), RegExp(`^(?!.*secret-).*${fails}`, 's'));
    else assert.equal(readAccess().apiKey, 'secret-a');
  });
}

test("the worker's key file may have the same encodings", (t) => {
  process.env.PSP_ENDPOINT = 'https://a.test';
  const read = (encoding) =>
    new Cluster(join(folderWith(t, { key: ENCODERS[encoding](`\ufeff${'k'.repeat(22)}\r\n`) }), 'key'));
  for (const encoding of ['utf-8', 'utf-16-le', 'utf-16-be']) read(encoding);
  assert.throws(() => read('utf-32-le'), /--key-file.*save it as UTF-8/);
});
