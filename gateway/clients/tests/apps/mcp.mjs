// The official MCP clients fill in a form with an `agent` key, on applications with a single sign-on.
// `.ci/apps mcp` runs it.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { AgentClient } from '../hosted/agent-client.mjs';
import { PACKAGES } from './support/agents.mjs';
import { SINGLE_SIGN_ON, chosen, chosenApps, faultsOfCounts } from './support/harness.mjs';
import { LOGIN, repeatsAt, report, startLogin, withWorker } from './support/hosting.mjs';
import { install } from './support/install.mjs';
import { MCP_CLIENTS } from './support/mcp-clients.mjs';
import { writeNote } from './support/note-task.mjs';

/** Three libraries, which all come with one set of packages. */
const DEFAULT_APPS = ['auth0', 'encrypted', 'express-oidc'];

async function completeTask(t, service, app, packageName) {
  const { site, tenant } = await startLogin(t, service, app);
  const { address, key } = await AgentClient.create(tenant, LOGIN);
  const client = await MCP_CLIENTS[packageName](`${address}/mcp`, key);
  t.after(() => client.close());
  assert.ok(client.tools.includes('open'), `the tools are ${client.tools}`);

  const confirmed = [await writeNote(client, site.url, 'first')];
  const refreshesBefore = site.refreshTokens.length;
  // The second note needs a new access token.
  await sleep(app.lifetime * 1000);
  confirmed.push(await writeNote(client, site.url, 'second'));

  const faults = faultsOfCounts(site.counts(), confirmed);
  if (site.refreshTokens.length === refreshesBefore) faults.push('the application has not refreshed its token');
  if (repeatsAt(site) > 0) faults.push(`${repeatsAt(site)} refresh tokens were sent again`);
  const counts = `${site.counts().writes.length} writes, ${site.refreshTokens.length} refreshes`;
  return { summary: `${counts}, revision ${client.revision}`, faults };
}

const apps = (await chosenApps(DEFAULT_APPS)).filter(({ name }) => SINGLE_SIGN_ON.includes(name));
const packages = chosen('PACKAGES', PACKAGES);
if (apps.length > 0) {
  if (packages.includes('python')) install('mcp');
  await withWorker(1, async (service) => {
    for (const app of apps) {
      for (const packageName of packages) {
        await report(`${app.name}, ${packageName}, MCP`, (t) => completeTask(t, service, app, packageName));
      }
    }
  });
}
