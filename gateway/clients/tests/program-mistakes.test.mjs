// What `psp-edge` does after a person's mistake. No test here starts a browser.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { checked } from '../js/dist/cli/mcp/command.js';
import { historyView } from '../js/dist/cli/mcp/views.js';
import { PSP } from '../js/dist/index.js';
import { start } from './program/commands.mjs';
import { startCluster } from './support/cluster.mjs';
import { folderWith, stateWith } from './support/commands.mjs';

let cluster, psp;
before(async () => {
  cluster = await startCluster(1);
  Object.assign(process.env, cluster.env);
  psp = new PSP();
  await psp.save('shop', stateWith('good'));
  await psp.save('local', stateWith('good', 'shop.localhost'));
});
after(() => cluster?.stop());

test('save refuses a file without a login', async (t) => {
  const cwd = folderWith(t, { empty: {}, out: { cookies: [], origins: [] } });
  for (const file of ['empty', 'out']) await start(t, ['save', 'shop', file], { cwd }).ends(7, /has no login/);
  assert.deepEqual(await psp.load('shop'), stateWith('good'));
});

test('load overwrites only a login', async (t) => {
  const cwd = folderWith(t, { notes: 'mine', old: stateWith('old'), selenium: [{ name: 'sid', value: 'old' }] });
  await start(t, ['load', 'shop', 'notes'], { cwd }).ends(2, /--replace/);
  assert.equal(readFileSync(join(cwd, 'notes'), 'utf8'), 'mine');
  for (const words of [['old'], ['selenium'], ['notes', '--replace']]) {
    await start(t, ['load', 'shop', ...words], { cwd }).ends(0);
    assert.match(readFileSync(join(cwd, words[0]), 'utf8'), /good/);
  }
});

test("export does not take a login's name for a folder", async (t) => {
  const cwd = folderWith(t);
  await start(t, ['export', 'shop'], { cwd }).ends(2, /load shop FILE/);
  assert.deepEqual(readdirSync(cwd), []);
  await start(t, ['export', './shop'], { cwd }).ends(0);
});

test('a wrong save and a deletion can be undone', async (t) => {
  await psp.save('undone', stateWith('good'));
  await psp.report('undone', { site: 'shop.example', status: 'ok' });
  await start(t, ['status', 'undone']).ends(0, /shop\.example +ok +it was last seen working/);
  await psp.save('undone', stateWith('bad'));
  await start(t, ['history', 'undone']).ends(0, /^1\.2 .*\n1\.1 .*shop\.example$/m);
  await start(t, ['rollback', 'undone', '--to', 'last-good']).ends(0, /shop\.example from 1\.1/);
  await start(t, ['rm', 'undone']).ends(0);
  await assert.rejects(psp.load('undone'), { code: 'session_not_found' });
  await start(t, ['undelete', 'undone']).ends(0);
  assert.deepEqual(await psp.load('undone'), stateWith('good'));
});

for (const [words, code, hint] of [
  ['open Shop', 6, /Similar names: shop/],
  ['open local', 2, /open NAME URL/],
  ['login https://shop.example shop', 2, /login NAME URL/],
]) test(`"${words}" gets a hint`, (t) => start(t, words.split(' '), { env: { DISPLAY: '' } }).ends(code, hint));

test('browser waits for a first login, and its command gets no key in the endpoint', async (t) => {
  const { http } = cluster.nodes[0];
  const env = { PSP_ENDPOINT: Array(2).fill(`${http}/k/${cluster.env.PSP_API_KEY}`).join() };
  const program = start(t, ['browser', 'shpo', '--', 'sh', '-c', 'echo "<$PSP_ENDPOINT>"; read line'], { env });
  await program.says(/Similar names: shop.*Waiting for that/s);
  assert.equal((await program.says(/<(.*)>/))[1], `${http},${http}`);
  program.child.stdin.end('\n');
  await program.ends(1, /no login is stored/);
});

test('a model may leave out the scheme, and sees no empty writer', () => {
  assert.equal(checked({ name: 'shop', url: 'shop.example/in' }).url, 'https://shop.example/in');
  assert.equal(historyView([{ by: { name: '' }, goodFor: [] }]).versions[0].by, undefined);
});
