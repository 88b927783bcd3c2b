// Three tools share the hosted browser of one login, each through another gateway. `.ci/apps hosted` runs it.

import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { LOCAL_SITES, startService } from '../hosted/service.mjs';
import { makeCertificates } from '../support/network.mjs';
import { startWorker } from '../support/worker.mjs';
import { chosenApps, countIn, faultsOfCounts } from './support/harness.mjs';
import { saveLogin } from './support/hosting.mjs';
import { Site } from './support/site.mjs';
import { emptyResult, work } from './support/steps.mjs';
import { TOOLS } from './support/tools.mjs';

/** One with a token in storage, and one with a `Secure` cookie. */
const OVER_HTTPS = ['auth0', 'express-oidc'];
/** Each tool's pause after a write, in lifetimes. */
const PAUSES = [0.08, 0.15, 0];
const WORK_LIFETIMES = 3.5;

/** Connects the tools, lets them work at the same time, and ends their browser. */
async function runTools(service, tenant, tools, job) {
  const opening = tools.map((tool, index) =>
    TOOLS[tool](tenant.at(service.nodes[index]).address(job.name), service.folder));
  await Promise.allSettled(opening);
  const results = await Promise.all(tools.map(async (tool, index) => {
    const result = { ...emptyResult(), writer: `${job.phase}-${tool}` };
    const own = { ...job, writer: `${result.writer}-${job.name}`, pause: PAUSES[index] * job.lifetime };
    await opening[index].then((tab) => work(tab, own, result)).catch((error) => (result.error = error.message));
    return result;
  }));
  await Promise.allSettled(opening.map(async (tab) => (await tab).close()));
  const { browsers: [running] } = await tenant.ok('GET browsers');
  if (running) await tenant.end({ browserId: running.id });
  return results;
}

/** Returns the faults. */
async function share(service, app, site) {
  const tenant = await service.newTenant({ concurrent: 1 });
  const job = { name: randomUUID().slice(0, 8), url: site.url, steps: app.steps, lifetime: app.lifetime, visits: 2 };
  await saveLogin(tenant, job);
  const together = { ...job, phase: 'first', seconds: WORK_LIFETIMES * app.lifetime };
  const results = await runTools(service, tenant, Object.keys(TOOLS), together);
  // A new browser must refresh with what the first has saved.
  await sleep(app.laterSeconds * 1000);
  results.push(...(await runTools(service, tenant, ['playwright'], { ...job, phase: 'later', seconds: 0 })));
  return [
    ...results.filter(({ error }) => error).map((it) => `${it.writer}, after ${it.visits} loads: ${it.error}`),
    ...faultsOfCounts(site.counts(), results.flatMap(({ writes }) => writes)),
  ];
}

const apps = (await chosenApps()).filter((app) => app.rotates && app.isPortable);
const service = await startService(3);
let worker;
try {
  const tls = makeCertificates(service.folder, 'DNS:localhost');
  worker = await startWorker(service, { args: [...LOCAL_SITES, '--ca', join(service.folder, 'ca.pem')] });
  for (const app of apps.flatMap((it) => Array(countIn('RUNS', 1)).fill(it))) {
    const site = await Site.start(app, OVER_HTTPS.includes(app.name) ? { tls } : {});
    const [began, printed] = [performance.now(), worker.output().length];
    const faults = await share(service, app, site).catch((error) => [error.stack]);
    const summary = `${site.counts().writes.length} writes (${Math.round((performance.now() - began) / 1000)} s)`;
    console.log(`${faults.length > 0 ? 'FAIL' : 'ok  '} ${app.name}, hosted, ${site.url.split(':')[0]}: ${summary}`);
    await site.stop();
    if (faults.length === 0) continue;
    console.log([...faults, worker.output().slice(printed)].join('\n').replace(/^/gm, '       '));
    process.exitCode = 1;
  }
} finally {
  await worker?.stop();
  await service.stop();
}
