// Compares the CPU time of a hosted browser whose agent has read many sites with that of one whose agent has read none.
// docs/reference/benchmarks.md describes the method. A missed aim is reported, and is no failure.

import { readFileSync } from 'node:fs';
import { printTable } from '../apps/support/harness.mjs';
import { startWeb } from '../support/web.mjs';
import { descendants, startHosting } from '../worker/hosting.mjs';

const SITES = 200;
const SAVES = 10;
const CONNECTS = 3;
const AIM = 1.5;
const SHOP = 'shop.test';
const TICK_MS = 10;

const web = await startWeb();
const hosting = await startHosting();
const endings = [];
const scope = { after: (ending) => endings.push(ending) };
let worker;

/** The CPU time of a process, and of its children that have ended. */
function cpuMsOf(pid) {
  try {
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ');
    return fields.slice(11, 15).reduce((sum, ticks) => sum + TICK_MS * Number(ticks), 0);
  } catch {
    return 0;
  }
}

/** Adds the CPU time that the worker and its browsers take for a task to one of a side's figures. */
async function measured(side, figure, task) {
  const pids = () => [worker.pid, ...descendants(worker.pid)];
  const total = () => pids().reduce((sum, pid) => sum + cpuMsOf(pid), 0);
  const before = total();
  const result = await task();
  side[figure] += total() - before;
  return result;
}

async function prepare(sites) {
  const name = await hosting.store(web.login(SHOP));
  const agent = await hosting.connect(scope, name, web.at(SHOP));
  await hosting.call('POST', `${agent.path}/capture`, {});
  for (let index = 0; index < sites; index++) await agent.page.goto(web.at(`news${index}.test`, '/article'));
  await agent.page.goto(web.at(SHOP));
  return { name, ...agent, save: 0, connect: 0 };
}

async function measure() {
  const sides = [await prepare(0), await prepare(SITES)];
  for (let round = 0; round < SAVES; round++) {
    for (const side of sides) {
      await side.page.evaluate(`localStorage.round = ${round}`);
      await measured(side, 'save', () => hosting.call('POST', `${side.path}/capture`, {}));
    }
  }
  for (const { path } of sides) await hosting.call('DELETE', path);
  for (let round = 0; round < CONNECTS; round++) {
    for (const side of sides) {
      const { path } = await measured(side, 'connect', () => hosting.connect(scope, side.name, web.at(SHOP)));
      await hosting.call('DELETE', path);
    }
  }
  const [none, many] = sides;
  return Object.entries({ connect: CONNECTS, save: SAVES }).map(([figure, count]) => {
    const ratio = many[figure] / none[figure];
    const means = sides.map((side) => (side[figure] / count).toFixed(0));
    return [`${figure}, mean CPU ms`, ...means, ratio.toFixed(2), ratio <= AIM ? 'met' : 'MISSED'];
  });
}

try {
  worker = await hosting.addWorker({ args: ['--allow', '127.0.0.1', '--prestart', '0'] });
  printTable([['', 'no site', `${SITES} sites`, 'ratio', `aim ${AIM}`], ...(await measure())]);
} finally {
  await Promise.allSettled(endings.map((ending) => ending()));
  web.stop();
  await worker?.stop();
  await hosting.cluster.stop();
}
