// What the matrix and the measurement of speed have in common: the choice of what runs, the cluster and the agents.
//
// An application is a module in `sites`. Its default export has these fields:
// - `kind`: how it keeps a login.
// - `needs`: the folders of `packages` that it uses.
// - `lifetime`: the seconds for which one of its credentials lasts.
// - `start(site)`: starts it through a `Site`, and records its logins and accepted writes there.
// - `steps`: what an agent does to `login`, to `visit` a page, to `write`, and before it may `leave` a page. An action
//   without steps can be left out. `$ID` in a step is the write's id. A step is one of:
//   - `{ goto: path }`, `{ fill: selector, value }`, `{ click: selector }` or `{ wait: selector }`.
//   - `{ expect: expression }`. The expression gives `true`, or else the reason why the agent stops.
//   - `{ check: expression }`: the same, but the agent goes on after a fault.
//   - `{ see: expression }`. The expression gives a text, which is compared with the one that a file leads to.
//   If the application does not rotate, each agent has its own `$CHOICE` of `choices.mjs`. Each text that it sees, and
//   the place of each write, must name that choice. It takes the steps `choose` once, then `secondTab` in another tab,
//   and `look` after each write. `$TEAM` is the number of agents that start at the same time.
// - `laterSeconds`: the pause before the later agent. Default: one lifetime. It is less if an idle session expires.
// - `rotates`: it spends credentials, so agents cannot share a file. Default: true.
// - `isPortable`, `endsSessions` (it sets `site.logOut`) and `slides` (it can end idle sessions): all default to true.
// - `needsSessionStorage`: a file must hold that too, or else even one agent is logged out. Default: false.
// - `isTranslated` (it follows `site.language`) and `admitsGuests` (it follows `site.isPublic`): both default to false.
// - `renewsCookie`: each response changes the value of its cookie. Default: false.

import { readdirSync } from 'node:fs';
import { startCluster } from '../../support/cluster.mjs';
import { Agent, PACKAGES } from './agents.mjs';
import { install } from './install.mjs';
import { Site } from './site.mjs';

const APPS = readdirSync(new URL('../sites', import.meta.url))
  .filter((file) => file.endsWith('.mjs'))
  .map((file) => file.slice(0, -'.mjs'.length));

/** The portable applications whose provider keeps a session. */
export const SINGLE_SIGN_ON = ['auth0', 'encrypted', 'express-oidc', 'oauth2-proxy', 'oidc-timer'];

async function loadApp(name) {
  const { default: app } = await import(`../sites/${name}.mjs`);
  const defaults = { rotates: true, isPortable: true, endsSessions: true, slides: true };
  return { name, laterSeconds: app.lifetime, ...defaults, ...app };
}

function refuse(message) {
  console.error(`apps: ${message}`);
  process.exit(2);
}

/** The words of an environment variable. */
export function chosen(variable, allowed, defaults = allowed) {
  const words = process.env[variable]?.match(/\S+/g) ?? defaults;
  const unknown = words.find((word) => !allowed.includes(word));
  if (unknown) refuse(`${variable} has "${unknown}". Choose from: ${allowed.join(' ')}`);
  return words;
}

/** The positive whole number in an environment variable. */
export function countIn(variable, fallback) {
  const count = Number(process.env[variable] || fallback);
  if (!Number.isInteger(count) || count < 1) refuse(`${variable} is "${process.env[variable]}". Give 1 or more`);
  return count;
}

export function printTable(rows) {
  const widths = rows[0].map((_, column) => Math.max(...rows.map((row) => row[column].length)));
  console.log();
  for (const row of rows) console.log(row.map((cell, column) => cell.padEnd(widths[column])).join('  ').trimEnd());
}

/** The error, warnings and other output of a job, as lines. */
export function remarksOf(label, { error, code, visits, warnings, stderr }) {
  return [
    ...(error ? [`${label}, after ${visits} loads: ${error}${code ? ` (${code})` : ''}`] : []),
    ...warnings.map((warning) => `${label} warned: ${warning}`),
    ...(stderr ? [`${label} printed: ${stderr}`] : []),
  ];
}

/** How a site's counts differ from one login and the `confirmed` writes, each once. */
export function faultsOfCounts({ logins, writes }, confirmed) {
  const faults = logins === 1 ? [] : [`the site saw ${logins} logins`];
  for (const id of new Set([...confirmed, ...writes])) {
    const count = writes.filter((written) => written === id).length;
    if (count !== 1) faults.push(`the write ${id} reached the site ${count} times`);
    else if (!confirmed.includes(id)) faults.push(`the write ${id} reached the site, but its agent saw a failure`);
  }
  return faults;
}

/** Loads and installs the chosen applications. */
export async function chosenApps(defaults = APPS) {
  const apps = await Promise.all(chosen('ONLY', APPS, defaults).map(loadApp));
  new Set(apps.flatMap((app) => app.needs)).forEach((set) => install(set));
  return apps;
}

/**
 * Starts the chosen applications, one at a time, and calls `test` for each with each chosen package. With `isParallel`,
 * the packages run at the same time, each with its own copy of the application.
 */
export async function forEachApp({ defaults, agentCount, isParallel = false }, test) {
  const [packages, apps] = [chosen('PACKAGES', PACKAGES), await chosenApps(defaults)];
  const cluster = await startCluster(1);
  const teamOf = (packageName) => Array.from({ length: agentCount }, () => new Agent(packageName, cluster.env));
  const teams = new Map(packages.map((packageName) => [packageName, teamOf(packageName)]));
  async function testAll(packageNames) {
    for (const app of apps) {
      const site = await Site.start(app);
      const restoresTab = app.needsSessionStorage ?? false;
      const job = { url: site.url, steps: app.steps, endpoint: cluster.env.PSP_ENDPOINT, restoresTab };
      try {
        for (const packageName of packageNames) {
          await test({ app, site, packageName, agents: teams.get(packageName), job });
        }
      } finally {
        await site.stop();
      }
    }
  }
  try {
    const lanes = isParallel ? packages.map((packageName) => [packageName]) : [packages];
    const outcomes = await Promise.allSettled(lanes.map(testAll));
    for (const { status, reason } of outcomes) if (status === 'rejected') throw reason;
  } finally {
    await Promise.all([...teams.values()].flat().map((agent) => agent.stop()));
    await cluster.stop();
  }
}

/** Runs `use` with the part of a test's context that the helpers need. */
export async function withEndings(use) {
  const endings = [];
  try {
    return await use({ after: (end) => endings.push(end), diagnostic: console.log });
  } finally {
    for (const end of endings) await end();
  }
}
