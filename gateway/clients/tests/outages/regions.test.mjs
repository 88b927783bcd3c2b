// Outages in three regions of three real nodes, as a `payg` tenant with default settings sees them.
//
// Each region has an agent that knows one address. No call may fail, and the longest one is the unavailability.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cp } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { until } from '../../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../../js/dist/index.js';
import { startCluster } from '../support/cluster.mjs';

const REGIONS = ['eu', 'us', 'ap'];
const ROUND_TRIPS = 'eu-us=80,us-ap=150,eu-ap=200';
const SITE = 'shop.example';
const BUSY_LOGINS = 4;
const PAUSE_MS = 250;
const GOOD = 0;

const stateOf = (number) => ({ cookies: [{ name: 'n', value: `${number}`, domain: SITE, path: '/' }], origins: [] });
const numberIn = (state) => Number(state.cookies[0].value);
const all = (items, each) => Promise.all(items.map(each));

/** With OUTAGE_LOGS, the nodes' logs are kept in that folder. */
async function startRegions(t) {
  const cluster = await startCluster(3, { args: ['--regions', REGIONS.join(), '--rtt', ROUND_TRIPS] });
  t.after(async () => {
    for (const { id } of process.env.OUTAGE_LOGS ? cluster.nodes : []) {
      await cp(join(cluster.folder, `node-${id}/pspd.log`), join(process.env.OUTAGE_LOGS, t.name, `${id}.log`));
    }
    await cluster.stop();
  });
  const run = promisify(execFile);
  const pspd = async (line) => (await run(process.env.PSPD, [...line.split(' '), '--data', cluster.folder])).stdout;
  return {
    pspd,
    nodes: (verb, positions) => all(positions, (position) => pspd(`dev node ${verb} ${position}`)),
    client: (region, plan = 'payg', options = {}) => {
      const endpoint = cluster.nodes.find((node) => node.region === region).http;
      return new PSP({ endpoint, apiKey: cluster.keys[plan], ...options });
    },
  };
}

/** Saves and loads some logins all the time, holds the lock of another, and leaves two alone. */
class Agent {
  failures = [];
  longestMs = 0;
  calls = 0;
  #rounds = Array(BUSY_LOGINS).fill(0);
  #isStopped = false;
  #work = [];
  #history;
  #unlock;

  constructor(cluster, region) {
    this.region = region;
    this.psp = cluster.client(region);
    this.rival = cluster.client(region);
  }

  #name(login) {
    return `${this.region}.${login}`;
  }

  async prepare() {
    await all(['quiet', 'broken', 'locked', ...this.#rounds.keys()], async (login) => {
      const { etag } = await this.psp.save(this.#name(login), stateOf(GOOD));
      await this.psp.report(this.#name(login), { site: SITE, status: 'ok', version: etag });
      for (const number of [-3, -2, -1]) await this.psp.save(this.#name(login), stateOf(number));
    });
    this.#history = await this.rival.history(this.#name('quiet'));
    assert.equal(this.#history.length, 4);
    await new Promise((resolve, reject) => {
      const held = this.psp.lock(this.#name('locked'), async () => {
        await new Promise((unlock) => resolve((this.#unlock = unlock)));
        await this.psp.save(this.#name('locked'), stateOf(1));
      });
      held.catch(reject);
      this.#work.push(held.catch((error) => this.failures.push(error.message)));
    });
    this.#work.push(all(this.#rounds, (_, login) => this.#use(login)));
  }

  async #timed(call) {
    const start = performance.now();
    await call().catch((error) => this.failures.push(`${new Date().toISOString()} ${error.message}`));
    this.longestMs = Math.max(this.longestMs, performance.now() - start);
    this.calls++;
  }

  async #use(login) {
    const name = this.#name(login);
    while (!this.#isStopped) {
      const number = this.#rounds[login] + 1;
      let etag;
      await this.#timed(async () => ({ etag } = await this.psp.save(name, stateOf(number))));
      // Most faults thus fall between an acknowledgment and its check.
      await sleep(PAUSE_MS);
      await this.#timed(async () => {
        const loaded = numberIn(await this.psp.load(name));
        if (etag) assert.equal(loaded, number, `${name} has ${loaded}, after ${number} was saved as ${etag}`);
      });
      this.#rounds[login] = number;
    }
  }

  async untilServed() {
    const before = [...this.#rounds];
    await until(`${this.region} is served`, () => this.#rounds.every((round, login) => round > before[login] + 5));
    assert.deepEqual(this.failures, []);
  }

  async checkDuringOutage() {
    await assert.rejects(this.rival.lock(this.#name('locked'), () => {}, { waitSeconds: 0 }), { code: 'locked' });
    assert.equal(numberIn(await this.psp.load(this.#name('quiet'))), -1);
    await this.#checkLastGood('broken');
  }

  async #checkLastGood(login) {
    await this.psp.rollback(this.#name(login), 'last-good');
    assert.equal(numberIn(await this.psp.load(this.#name(login))), GOOD, this.#name(login));
  }

  async stop() {
    this.#isStopped = true;
    this.#unlock?.();
    await Promise.all(this.#work);
  }

  async checkAfterwards() {
    assert.deepEqual(this.failures, []);
    assert.equal(numberIn(await this.psp.load(this.#name('locked'))), 1);
    await all(this.#rounds, (_, login) => this.#checkLastGood(login));
    // A takeover gives the current version a new number.
    const older = this.#history.slice(1).map(({ version }) => version);
    await until(`the history of ${this.#name('quiet')} is whole`, async () => {
      const versions = (await this.psp.history(this.#name('quiet'))).map(({ version }) => version);
      assert.deepEqual(versions.slice(-older.length), older);
      return true;
    });
    await this.psp.rollback(this.#name('quiet'), older[0]);
    assert.equal(numberIn(await this.psp.load(this.#name('quiet'))), -2);
  }
}

function report(t, phase, agents) {
  const shown = agents.map(({ region, longestMs, calls }) =>
    `${region} ${(longestMs / 1000).toFixed(1)} s (${calls} calls)`);
  t.diagnostic(`longest call ${phase}: ${shown.join(', ')}`);
  for (const agent of agents) agent.longestMs = agent.calls = 0;
}

async function restartInTurn(cluster) {
  for (const first of [0, 1, 2]) {
    for (const verb of ['stop', 'start']) await cluster.nodes(verb, [first, first + 3, first + 6]);
  }
}

// The agents know the nodes 0, 3 and 6.
for (const [name, killed] of [
  ['one node of each region dies', [0, 3, 6]],
  ['two of three nodes of a region die', [0, 1]],
  ['a region and one more node die', [0, 1, 2, 3]],
  ['all regions do a rolling restart at the same time', []],
]) {
  test(name, { timeout: 400_000 }, async (t) => {
    const cluster = await startRegions(t);
    const agents = REGIONS.map((region) => new Agent(cluster, region));
    const served = (phase) => all(agents, (agent) => agent.untilServed()).finally(() => report(t, phase, agents));
    try {
      await all(agents, (agent) => agent.prepare());
      await served('before');
      await (killed.length > 0 ? cluster.nodes('kill', killed) : restartInTurn(cluster));
      await served('in the outage');
      await all(agents, (agent) => agent.checkDuringOutage());
      await cluster.nodes('start', killed);
      await until('all regions are well', async () => {
        await sleep(1000);
        const { regions } = JSON.parse(await cluster.pspd('region status -o json'));
        return regions.every(({ standing }) => standing === 'well');
      });
      await served('during the return');
    } finally {
      await all(agents, (agent) => agent.stop());
    }
    await all(agents, (agent) => agent.checkAfterwards());
  });
}

test('geo-sync adds a round trip to a save', async (t) => {
  const cluster = await startRegions(t);
  await cluster.pspd('tenant set enterprise --copies none');
  for (const region of REGIONS) {
    const tenants = ['payg', 'enterprise'].map((plan) => [cluster.client(region, plan, { discovery: false }), []]);
    for (let number = 0; number < 41; number++) {
      for (const [psp, times] of tenants) {
        const start = performance.now();
        await psp.save(region, stateOf(number));
        times.push(performance.now() - start);
      }
    }
    const [synced, alone] = tenants.map(([, times]) => Math.round(times.sort((one, other) => one - other)[20]));
    t.diagnostic(`median save in ${region}: ${synced} ms with geo-sync, ${alone} ms without copies`);
    assert.ok(synced >= 80 && synced > alone, 'a default tenant waits for another region');
  }
});
