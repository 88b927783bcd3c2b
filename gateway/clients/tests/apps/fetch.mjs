// Six loops of curl write through `fetch` beside a browsing agent, while the application rotates a single-use token in
// its cookie. `.ci/apps fetch` runs it.
//
// In the control, each loop goes to the application directly, with a copy of the login in a cookie file.

import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { AgentClient, endBrowser } from '../hosted/agent-client.mjs';
import { until } from '../program/commands.mjs';
import { chosenApps, countIn, faultsOfCounts } from './support/harness.mjs';
import { LOGIN, repeatsAt, report, startLogin, withWorker } from './support/hosting.mjs';
import { MCP_CLIENTS } from './support/mcp-clients.mjs';
import { writeNote } from './support/note-task.mjs';

const APP = 'express-oidc';
const LOOPS = 6;
const ROTATIONS = countIn('ROTATIONS', 50);
const ACCESS_SECONDS = 2;
/** A run fails if it needs this many times as long as its tokens last. */
const SLOWEST = 4;

async function curl(...args) {
  const usual = ['--silent', '--show-error', '--noproxy', '*', '--max-time', '150'];
  return (await promisify(execFile)('curl', [...usual, ...args])).stdout;
}

/** Returns the id of the write. */
async function writeThroughFetch({ address, key }, site, id) {
  const request = JSON.stringify({ url: `${site.url}/api/notes?id=${id}`, method: 'POST' });
  const output = await curl('--oauth2-bearer', key, '--json', request, `${address}/fetch`);
  if (JSON.parse(output).status !== 200) throw new Error(output);
  return id;
}

async function writeWithFile(file, site, id) {
  const url = `${site.url}/api/notes?id=${id}`;
  await curl('--fail', '--cookie', file, '--cookie-jar', file, '--request', 'POST', url);
  return id;
}

/** Repeats each of the named `writers` concurrently, until the site has rotated often enough or one has failed. */
async function runLoops(site, writers) {
  const end = performance.now() + SLOWEST * ROTATIONS * ACCESS_SECONDS * 1000;
  const faults = [];
  const isRunning = () => faults.length === 0 && site.refreshTokens.length < ROTATIONS && performance.now() < end;
  async function loop([name, write]) {
    const confirmed = [];
    try {
      while (isRunning()) confirmed.push(await write(`${name}-${confirmed.length + 1}`));
    } catch (error) {
      faults.push(`${name}, after ${confirmed.length} writes: ${error.message}`);
    }
    return confirmed;
  }
  return { faults, confirmed: await Promise.all(Object.entries(writers).map(loop)) };
}

async function runControl(t, service, app) {
  const { site, tenant } = await startLogin(t, service, app, { accessSeconds: ACCESS_SECONDS });
  const { cookies } = await tenant.psp.load(LOGIN);
  const lines = cookies.map(({ domain, path, name, value }) => [domain, 'FALSE', path, 'FALSE', 0, name, value]);
  const writers = {};
  for (let index = 0; index < LOOPS; index++) {
    const file = join(site.folder, `cookies-${index}.txt`);
    writeFileSync(file, lines.map((fields) => `${fields.join('\t')}\n`).join(''));
    writers[`curl${index}`] = (id) => writeWithFile(file, site, id);
  }
  const { faults, confirmed } = await runLoops(site, writers);
  const writes = confirmed.flat().length;
  // The control must fail for the reason that `fetch` removes.
  const isPass = repeatsAt(site) > 0 && faults.some((fault) => fault.includes('401'));
  return {
    summary: `${writes} writes, ${faults.length} loops logged out, ${repeatsAt(site)} spent tokens sent again`,
    faults: isPass ? [] : ['the control was not logged out by a spent token', ...faults],
  };
}

async function runShared(t, service, app) {
  const { site, tenant } = await startLogin(t, service, app, { accessSeconds: ACCESS_SECONDS });
  const browsing = await AgentClient.create(tenant, LOGIN);
  const client = await MCP_CLIENTS.js(`${browsing.address}/mcp`, browsing.key);
  t.after(() => client.close());
  const writers = { browsing: (title) => writeNote(client, site.url, title) };
  // Three loops share each key, and each key has its own gateway.
  const agents = await Promise.all(service.nodes.map((node) => AgentClient.create(tenant.at(node), LOGIN)));
  for (let index = 0; index < LOOPS; index++) {
    writers[`curl${index}`] = (id) => writeThroughFetch(agents[index % agents.length], site, id);
  }
  const { faults, confirmed } = await runLoops(site, writers);
  const rotations = site.refreshTokens.length;
  const [notes, ...loops] = confirmed.map(({ length }) => length);
  if (rotations < ROTATIONS) faults.push(`the token has rotated only ${rotations} times`);
  if (Math.min(notes, ...loops) < ROTATIONS / 10) faults.push('a loop or the browsing agent has hardly got a turn');

  // A new browser must refresh with what the first has saved.
  await endBrowser(tenant);
  await until('the browser has ended', async () => (await tenant.ok('GET browsers')).count === 0);
  await sleep(ACCESS_SECONDS * 1000);
  await writeThroughFetch(agents[0], site, 'later').then(
    (id) => confirmed.push([id]),
    (error) => faults.push(`a later browser: ${error.message}`),
  );
  faults.push(...faultsOfCounts(site.counts(), confirmed.flat()));
  if (repeatsAt(site) > 0) faults.push(`${repeatsAt(site)} refresh tokens were sent again`);
  return { summary: `${rotations} rotations, writes: ${loops.join(', ')} by curl and ${notes} in a page`, faults };
}

const app = (await chosenApps([APP])).find(({ name }) => name === APP);
if (app) {
  await withWorker(2, async (service) => {
    await report(`${APP}, curl, control`, (t) => runControl(t, service, app));
    await report(`${APP}, curl, fetch`, (t) => runShared(t, service, app));
  });
}
