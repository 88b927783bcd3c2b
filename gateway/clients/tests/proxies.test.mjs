// The npm package behind proxies, and with a private certificate authority.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { PSP } from '../js/dist/index.js';
import { proxyFor } from '../js/dist/proxies.js';
import { startNetwork } from './support/network.mjs';

const { cases, exceptions, stop } = await startNetwork();
after(stop);

const SAVES = `import { PSP } from '${new URL('../js/dist/index.js', import.meta.url)}';
for (const { endpoint, env, name } of JSON.parse(process.argv[1])) {
  process.env = env;
  const saving = new PSP({ endpoint, apiKey: 'psp_secret', attempts: 2 }).save(name, []);
  console.log(await saving.then(() => 'saved', (error) => error.message));
}`;

// Node.js reads its authorities once, at its start.
for (const authority of new Set(cases.map(({ env }) => env.CA))) {
  test(`${authority ? 'with' : 'without'} the authority, a save works or names the cause`, async () => {
    const own = cases.filter(({ env }) => env.CA === authority);
    const options = ['--input-type=module', '-e', SAVES, JSON.stringify(own)];
    const settings = { env: { NODE_EXTRA_CA_CERTS: authority }, timeout: 120_000 };
    const { stdout } = await promisify(execFile)(process.execPath, options, settings);
    own.forEach(({ says }, index) => assert.match(stdout.split('\n')[index], new RegExp(says)));
    assert.doesNotMatch(stdout, /secret/);
  });
}

test('NO_PROXY is understood in its usual spellings, and loopback and plain HTTP need none', () => {
  const isDirect = (node, NO_PROXY) => !proxyFor(new URL(node), { HTTPS_PROXY: 'proxy.test:3128', NO_PROXY });
  for (const [node, naming, others] of exceptions) {
    assert.deepEqual([...naming, ...others].filter((value) => isDirect(node, value)), naming);
  }
  for (const node of ['https://localhost', 'https://127.0.0.2', 'https://[::1]', 'http://psp.test']) {
    assert.ok(isDirect(node), node);
  }
});

test('a proxy that is no HTTP proxy is ignored as in 0.9.0, with a warning', async (t) => {
  const { env } = process;
  t.after(() => (process.env = env));
  const direct = t.mock.method(globalThis, 'fetch', async () =>
    globalThis.Response.json({ id: 'id' }, { headers: { ETag: '"1.1"' } }));
  for (const scheme of ['socks5', 'ftp']) {
    process.env = { HTTPS_PROXY: `${scheme}://ada:secret@proxy.test` };
    const warnings = [];
    const onWarning = (warning) => warnings.push(warning);
    await new PSP({ endpoint: 'https://psp.test', apiKey: 'psp_secret', onWarning }).save('shop', []);
    assert.match(warnings.join(), /HTTPS_PROXY.*directly/);
    assert.doesNotMatch(warnings.join(), /secret/);
  }
  assert.equal(direct.mock.callCount(), 2);
});
