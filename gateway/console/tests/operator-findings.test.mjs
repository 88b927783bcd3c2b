// The operator's health page as a pure function: states that a test cannot quickly bring a cluster into.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { runnerImport } from 'vite';

const load = async (name) => (await runnerImport(join(import.meta.dirname, '../src/operator', name))).module;
const { backupFindings } = await load('backup-findings.ts');
const { findings } = await load('findings.ts');
const { metricFindings, RULES } = await load('metric-findings.ts');

const WELL = { region: 0, role: 'store', phase: 'active', reachable: true, version: '1.0.0', newest_format: 15 };
const DOWN = { reachable: false };
const DRAINING = { phase: 'draining' };
const group = (name, replicas) => ({ group: name, replicas, target_replicas: replicas, leader: replicas[0] });

/** Nodes 1 to 3 in `eu` and 7 to 9 in `us`, with changes of nodes by id, of the shard of `eu`, and of `us`. */
function view({ shard, us, format = 15, ...nodes }) {
  const ids = new Set([1, 2, 3, 7, 8, 9, ...Object.keys(nodes).map(Number)]);
  return {
    node: 1,
    format,
    nodes: [...ids].map((id) => ({ ...WELL, id, region: id < 7 ? 0 : 1, ...nodes[id] })),
    regions: [
      { region: 0, name: 'eu', replicas: 3, standing: 'well' },
      { region: 1, name: 'us', replicas: 3, standing: 'well', ...us },
    ],
    placement: [group('meta', [1, 2, 7]), { ...group('r0-s0', [1, 2, 3]), ...shard }, group('r1-s0', [7, 8, 9])],
  };
}

const STOPPABLE = 'info: Node 3 is drained and can be stopped';
for (const [name, changes, ...expected] of [
  ['a well cluster has no finding', {}],
  ['a silent follower stops nothing', { 3: DOWN }, 'warn: Node 3 does not answer'],
  ['a dead leader is none', { 7: DOWN }, 'bad: 1 group has no leader', 'warn: Node 7 does not answer'],
  ['an election is shown', { shard: { leader: null } }, 'bad: 1 group has no leader'],
  [
    'a leader without a majority is none',
    { 2: DOWN, 3: { ...DOWN, lost: true } },
    'bad: 1 group has no majority',
    'warn: Node 2 does not answer',
    'warn: Node 3 is lost',
  ],
  ['a silent region is one finding', { 7: DOWN, 8: DOWN, 9: DOWN }, 'bad: Region us does not answer'],
  [
    'a lost region needs no failover',
    { 7: DOWN, 8: DOWN, 9: DOWN, us: { standing: 'lost' } },
    'bad: Region us is declared lost',
  ],
  [
    'the worst comes first',
    { us: { standing: 'evacuated' }, 2: { disk_short: true, yielding: true } },
    'warn: Node 2 is short of disk space',
    'info: Region us is evacuated',
  ],
  ['an unfit node is named', { 2: { yielding: true } }, 'warn: Node 2 gives its leaderships away'],
  ['missing replicas are counted', { us: { replicas: 5 } }, 'warn: Shards of us have 3 of 5 replicas'],
  ['a move is shown', { 4: {}, shard: { target_replicas: [1, 2, 4] } }, 'info: Replicas of 1 group are moving'],
  ['a drain waits for leaderships', { 3: DRAINING, shard: { leader: 3 } }, 'info: Node 3 is draining'],
  ['a drain waits for a node that can take a replica', { 3: DRAINING, 4: {} }, 'info: Node 3 is draining'],
  ['a drain waits for no edge and no other region', { 3: DRAINING, 4: { role: 'edge' } }, STOPPABLE],
  ['a drain waits for no lost node', { 3: DRAINING, 4: { ...DOWN, lost: true } }, 'warn: Node 4 is lost', STOPPABLE],
  [
    'a drained node that makes the majority must run',
    { 2: DOWN, 3: DRAINING },
    'warn: Node 2 does not answer',
    'warn: Node 3 is drained, but must keep running',
  ],
  [
    'an upgrade must be finished',
    { format: 14, 2: { version: '0.9.0' } },
    'warn: Nodes run different versions: 1.0.0, 0.9.0',
  ],
  ['a finished upgrade offers the format', { format: 14 }, 'info: The format can be raised from 14 to 15'],
  ['an unknown version is neither old nor new', { format: 14, 2: { version: '', newest_format: 0 } }],
]) {
  test(name, () =>
    assert.deepEqual(
      findings(view(changes)).map(({ tone, title }) => `${tone}: ${title}`),
      expected,
    ),
  );
}

test('metrics count from the thresholds of the alerts', () => {
  const titles = (days, stale, sick) => {
    const lines = [
      '# HELP psp_conflicts_waiting 1',
      'psp_conflicts_waiting_other 1',
      `psp_certificate_expires_seconds{for="nodes"} ${1e9 + days * 86_400}`,
      `psp_meta_staleness_seconds ${stale}`,
      `psp_node_sick{reason="disk"} ${sick}`,
    ];
    return metricFindings(lines.join('\n'), 1e9)
      .map(({ title }) => title)
      .join('; ');
  };
  assert.equal(titles(22, 9.5, 0), '');
  assert.match(titles(20, 10.5, 1), /^[^;]*disk is too slow to lead; [^;]*revoked keys; A certificate[^;]*$/);
});

test('backups are findings when they fail or are six hours late, on a node that has backup.to', () => {
  const titles = (status, steps) =>
    backupFindings({ to: '/b', runs: { create: {}, verify: {}, prune: {}, ...steps }, ...status }, 1e9).map(
      ({ title }) => title,
    );
  const failed = { verify: { error: 'an object is cut' } };
  assert.deepEqual(titles({ due: null }), []);
  assert.deepEqual(titles({ due: 1e9 - 5 * 3600 }), []);
  assert.deepEqual(titles({ due: 1e9 - 7 * 3600 }), ['A backup is more than 6 hours overdue']);
  assert.deepEqual(titles({ problem: 'no folder' }, failed), [
    'Verifying a backup has failed',
    'This node cannot run backups',
  ]);
  assert.deepEqual(titles({ to: null }, failed), []);
});

test('each metric is one that an alert uses, and so exists', () => {
  const alerts = readFileSync(join(import.meta.dirname, '../../../deploy/prometheus/alerts.yml'), 'utf8');
  for (const { series } of RULES) assert.match(alerts, new RegExp(`\\b${series.split('{')[0]}\\b`));
});
