// Compares agents that share a login with agents that each have their own in a file. `.ci/apps speed` runs it.
// A missed aim is reported. Only an agent's error is a failure.

import { randomUUID } from 'node:crypto';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { chosen, countIn, forEachApp, printTable, remarksOf } from './support/harness.mjs';

const APPS = ['better-auth', 'long-cookie', 'sealed-session', 'simplejwt', 'express-oidc'];
const WORK = { task: 'work', visits: 50, seconds: 0, pause: 0.2 };
/** The highest ratios: wherever agents need not wait for each other, and otherwise without a delay. */
const [BOUND, ROTATING_BOUND] = [1.1, 1.5];

const roundTrips = chosen('DELAYS', ['0', '50'], ['50']).map(Number);
const teamSizes = chosen('AGENTS', ['1', '2', '3'], ['3', '1']).map(Number);
const runs = countIn('RUNS', 3);

/** The highest ratio that we aim for, if there is an aim. */
function boundOf(app, teamSize, roundTrip) {
  if (teamSize === 1) return app.renewsCookie ? undefined : BOUND;
  if (!app.rotates) return BOUND;
  return roundTrip === 0 ? ROTATING_BOUND : undefined;
}

const mean = (values) => values.reduce((sum, value) => sum + value) / values.length;

/** Relays connections to a node, and adds so many milliseconds to a round trip. Returns the relay's address. */
async function delayed(site, endpoint, roundTripMs) {
  const { hostname, port } = new URL(endpoint);
  const later = (action) => setTimeout(action, roundTripMs / 2);
  const relay = createServer({ noDelay: true }, (agent) => {
    const node = connect({ host: hostname, port, noDelay: true });
    for (const [from, to] of [[agent, node], [node, agent]]) {
      from.on('data', (chunk) => later(() => to.write(chunk)));
      from.on('close', () => later(() => to.end()));
      from.on('error', () => {});
    }
  });
  return `http://127.0.0.1:${await site.listen(relay)}`;
}

/** Runs one job on each of the first agents at the same time, and returns their mean time in seconds. */
async function runAll(agents, jobs) {
  const results = await Promise.all(jobs.map((job, index) => agents[index].run(job)));
  if (results.some((result) => result.error)) {
    throw new Error(results.flatMap((result, index) => remarksOf(`agent ${index + 1}`, result)).join('\n'));
  }
  return mean(results.map((result) => result.seconds));
}

/** The seconds with files and with `use`, measured one after the other. */
async function measurePair({ site, agents, job }, { isFileFirst }) {
  const name = randomUUID();
  const files = agents.map((_, index) => ({ ...job, file: join(site.folder, `${name}-${index}`) }));
  const sides = [
    { side: 'file', logins: files, jobs: files },
    { side: 'use', logins: [{ ...job, name }], jobs: agents.map(() => ({ ...job, name })) },
  ];
  const seconds = {};
  await Promise.all(agents.map((agent) => agent.start()));
  for (const { side, logins, jobs } of isFileFirst ? sides : sides.reverse()) {
    await runAll(agents, logins.map((login) => ({ ...login, task: 'login' })));
    seconds[side] = await runAll(agents, jobs.map((each) => ({ ...each, ...WORK })));
  }
  return seconds;
}

/** The cells of one row of the table, after its labels. The pair with the median ratio counts. */
async function measure(setting, bound) {
  const pairs = [];
  for (let run = 0; run < runs; run++) pairs.push(await measurePair(setting, { isFileFirst: run % 2 === 0 }));
  const ratioOf = ({ file, use }) => use / file;
  if (runs > 1) console.log(`pairs: ${pairs.map((pair) => ratioOf(pair).toFixed(2)).join(' ')}`);
  const median = pairs.sort((left, right) => ratioOf(left) - ratioOf(right))[Math.floor(runs / 2)];
  const verdict = bound ? `at most ${bound}: ${ratioOf(median) <= bound ? 'met' : 'MISSED'}` : 'none';
  return [`${median.file.toFixed(1)} s`, `${median.use.toFixed(1)} s`, ratioOf(median).toFixed(2), verdict];
}

const rows = [];
const choice = { defaults: APPS, agentCount: Math.max(...teamSizes) };
await forEachApp(choice, async ({ app, site, packageName, agents, job }) => {
  for (const roundTrip of roundTrips) {
    const endpoint = roundTrip ? await delayed(site, job.endpoint, roundTrip) : job.endpoint;
    for (const teamSize of teamSizes) {
      const setting = { site, agents: agents.slice(0, teamSize), job: { ...job, endpoint } };
      const cells = await measure(setting, boundOf(app, teamSize, roundTrip)).catch((error) => {
        console.log(error.message);
        process.exitCode = 1;
        return ['', '', '', 'FAIL, an agent failed'];
      });
      const team = teamSize === 1 ? 'alone' : `${teamSize} agents`;
      rows.push([app.name, packageName, team, `${roundTrip} ms`, ...cells]);
      console.log(rows.at(-1).join('  '));
    }
  }
});
printTable([['app', 'package', 'team', 'delay', 'files', 'use', 'ratio', 'aim'], ...rows]);
