// Puts the login of an application into a cluster with hosted browsers.

import { chromium } from 'playwright';
import { endBrowser } from '../../hosted/agent-client.mjs';
import { LOCAL_SITES, startService } from '../../hosted/service.mjs';
import { startWorker } from '../../support/worker.mjs';
import { withEndings } from './harness.mjs';
import { Site } from './site.mjs';
import { logIn } from './steps.mjs';

/** The name of the login that `startLogin` saves. */
export const LOGIN = 'notes';
/** The application, and its identity provider. */
const HOSTS = ['localhost', '127.0.0.1'];

/** Logs in with a local browser, and saves that as the job's `name`. */
export async function saveLogin(tenant, job) {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  try {
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    await logIn(await context.newPage(), job);
    await tenant.psp.save(job.name, context);
  } finally {
    await browser.close();
  }
}

/** Starts an application, and gives a new tenant a login there with allowed hosts. `settings` are the site's. */
export async function startLogin(t, service, app, settings) {
  const site = await Site.start(app, settings);
  t.after(() => site.stop());
  const tenant = await service.newTenant({ concurrent: 1 });
  t.after(() => endBrowser(tenant));
  await saveLogin(tenant, { name: LOGIN, url: site.url, steps: app.steps });
  await tenant.ok(`PUT sessions/@${LOGIN}/hosts`, { hosts: HOSTS });
  return { site, tenant };
}

/** How many refresh tokens a site's provider has received again. */
export const repeatsAt = ({ refreshTokens }) => refreshTokens.length - new Set(refreshTokens).size;

/** Runs one case and prints its line. `run` returns a `summary` and `faults`. */
export async function report(label, run) {
  const began = performance.now();
  const { summary, faults } = await withEndings(run).catch((error) => ({
    summary: 'did not finish',
    faults: [error.stack],
  }));
  const seconds = Math.round((performance.now() - began) / 1000);
  console.log(`${faults.length > 0 ? 'FAIL' : 'ok  '} ${label}: ${summary} (${seconds} s)`);
  if (faults.length === 0) return;
  console.log(faults.join('\n').replace(/^/gm, '       '));
  process.exitCode = 1;
}

/** Calls `use` with a cluster that has a worker. The worker's output is printed after a failure. */
export async function withWorker(nodes, use) {
  const service = await startService(nodes);
  let worker;
  try {
    worker = await startWorker(service, { args: LOCAL_SITES });
    await use(service);
    if (process.exitCode) console.log(worker.output());
  } finally {
    await worker?.stop();
    await service.stop();
  }
}
