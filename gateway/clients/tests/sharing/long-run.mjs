// Eight agents with a Chromium each, and four without a browser, keep one login alive while nodes and agents die.
//
// In each round the access tokens expire, and some agents call the site at once. None names the refresh. A killed agent
// costs at most one login, and only then may the site see a token twice. A killed node costs none.
// ROTATIONS (200) is divided among MODES (all three). SEED repeats the choices of a run, but not its timing.

import assert from 'node:assert/strict';
import { createHash, randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { cleanup, main, say, until } from '../../../../chaos-tests/browser/cluster.mjs';
import { startCluster } from '../support/cluster.mjs';
import { run } from '../support/programs.mjs';
import { MODES, startRotatingSite } from '../support/rotating-site.mjs';
import { startAgents } from './processes.mjs';

const modes = process.env.MODES?.split(' ') ?? MODES;
const rotations = Math.ceil(Number(process.env.ROTATIONS ?? 200) / modes.length);
const seed = process.env.SEED ?? randomInt(2 ** 32);
const ROUND_LIMIT_MS = 300_000;
const TTL_SECONDS = 10;
/** The mean number of rounds between two faults. */
const CALM_ROUNDS = Math.min(16, Math.ceil(rotations / 5));

let draws = 0;
const below = (bound) => createHash('sha256').update(`${seed} ${draws++}`).digest().readUInt32BE() % bound;

async function runMode(cluster, mode) {
  const site = await startRotatingSite(mode);
  cleanup.push(site.stop);
  const { counts } = site;
  const start = (index) => {
    const agents = ['browser-a', 'browser-b', 'plain'].map((agent) => agent + index);
    const started = startAgents(cluster.env, { name: mode, site, agents, ttlSeconds: TTL_SECONDS });
    cleanup.push(started.clean, started.kill);
    return started;
  };
  const processes = [0, 1, 2, 3].map(start);
  const all = processes.flatMap(({ agents }) => agents);
  const browsers = all.filter((agent) => agent.startsWith('browser'));
  const indexOf = (agent) => processes.findIndex(({ agents }) => agents.includes(agent));
  const node = (verb, index) =>
    run([process.env.PSPD, 'dev', 'node', verb, String(index), '--data', cluster.folder], { cwd: cluster.folder });

  /** Agents without a browser are faster, and would send all refreshes if they were in each round. */
  const some = () => {
    const first = browsers[below(browsers.length)];
    return (below(6) === 0 ? all : browsers).filter((agent) => below(2) === 0 || agent === first);
  };
  async function round(agents) {
    site.expire();
    const done = Promise.all(agents.map((agent) => processes[indexOf(agent)].order(agent, below(25) === 0)));
    assert.ok(await Promise.race([done, sleep(ROUND_LIMIT_MS, false, { ref: false })]), 'the agents are stuck');
  }
  async function replace(index) {
    await processes[index].kill();
    processes[index] = start(index);
  }

  const faults = [
    { name: 'a node dies', logins: [0], strike: async () => {
      const index = below(3);
      await Promise.all([round(some()), sleep(below(300)).then(() => node('kill', index))]);
      await round(some());
      await node('start', index);
    } },
    { name: 'an agent dies in its refresh', logins: [1], strike: async () => {
      site.hold();
      const sender = until('a refresh has arrived', () => counts.held[0]);
      await Promise.all([round(some()), sender.then((agent) => replace(indexOf(agent))).then(site.release)]);
    } },
    { name: 'agents die at any time', logins: [0, 1], strike: async () => {
      const index = below(processes.length);
      await Promise.all([round(some()), sleep(below(600)).then(() => replace(index))]);
    } },
  ];

  await round(all);
  assert.equal(counts.logins, 1, 'the first login happens once');
  const offset = below(faults.length);
  for (let struck = 0; counts.rotations < rotations || struck < faults.length; struck++) {
    const [before, reuses] = [counts.logins, counts.reuses];
    for (let calm = below(2 * CALM_ROUNDS); calm > 0 && counts.rotations < rotations; calm--) await round(some());
    assert.deepEqual([counts.logins, counts.reuses], [before, reuses], 'a login or a reuse without a fault');
    const { name, logins, strike } = faults[(offset + struck) % faults.length];
    await strike();
    await round(all);
    say(`${mode}: ${name}; ${counts.rotations} rotations, ${counts.logins} logins, ${counts.reuses} tokens twice`);
    assert.ok(logins.includes(counts.logins - before), `${counts.logins - before} logins after ${name}`);
    assert.ok(counts.logins > before || counts.reuses === reuses, `a token came twice after ${name}`);
  }
  await Promise.all(browsers.map((agent) => processes[indexOf(agent)].order(agent, true)));
  await Promise.all(processes.map(({ kill }) => kill()));
}

await main(async () => {
  say(`SEED=${seed}`);
  const cluster = await startCluster(3);
  cleanup.push(cluster.stop);
  for (const mode of modes) await runMode(cluster, mode);
});
