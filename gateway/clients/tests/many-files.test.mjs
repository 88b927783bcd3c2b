// 10,000 files go through both programs while a node dies. `.ci/clients rare` runs it.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { startCluster } from './support/cluster.mjs';
import { command, contentsOf, folderWith, stateWith } from './support/commands.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1', timeout: 1_800_000 };
const COUNT = 10_000;

for (const [program, other] of [['psp-edge', 'pspd'], ['pspd', 'psp-edge']]) {
  test(`${program} imports 10,000 files while a node is killed, and ${other} imports its export`, RARE, async (t) => {
    const cluster = await startCluster(3);
    t.after(() => cluster.stop());
    const succeed = async (name, args, key) => {
      const began = performance.now();
      const { code, output } = await command(name, args, { ...cluster.env, PSP_API_KEY: key });
      assert.equal(code, 0, output.slice(-3000));
      t.diagnostic(`${name} ${args[0]}: ${Math.round((performance.now() - began) / 1000)} s`);
    };
    const files = Object.fromEntries(Array.from({ length: COUNT }, (_, n) => {
      const origins = [{ origin: 'https://shop.example', localStorage: [{ name: 'user', value: `Zoë ${n}` }] }];
      return [`user+${n}@mail.example.json`, { ...stateWith(`token-${n}`), origins }];
    }));
    const [source, first, second] = [folderWith(t, files), folderWith(t), folderWith(t)];
    const stored = () => readFileSync(join(source, '.psp-import.jsonl'), 'utf8').split('"version"').length - 1;
    const kill = async () => {
      await until('the import is under way', () => stored() >= 500);
      process.kill(cluster.nodes[0].pid, 'SIGKILL');
      assert.ok(stored() < COUNT);
    };
    await Promise.all([succeed(program, ['import', source], cluster.keys.enterprise), kill()]);
    await succeed(program, ['export', first, '--format', 'playwright'], cluster.keys.enterprise);
    assert.deepEqual(contentsOf(first), files);
    await succeed(other, ['import', first], cluster.keys.payg);
    await succeed(other, ['export', second, '--format', 'playwright'], cluster.keys.payg);
    assert.deepEqual(contentsOf(second), files);
  });
}
