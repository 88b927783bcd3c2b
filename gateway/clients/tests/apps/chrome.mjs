// A person gives agents a login from their own browser, and goes on working there. `.ci/apps chrome` runs it.
//
// Each application first runs with `--from-cdp`, which copies the person's cookies and storage, as the control.

import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { PSP } from '../../js/dist/index.js';
import { PROGRAM, start, until } from '../program/commands.mjs';
import { startOwnChrome } from '../program/own-chrome.mjs';
import { startCluster } from '../support/cluster.mjs';
import { startPages } from '../support/pages.mjs';
import { Agent, PACKAGES } from './support/agents.mjs';
import { SINGLE_SIGN_ON, chosen, chosenApps, faultsOfCounts, remarksOf, withEndings } from './support/harness.mjs';
import { Site } from './support/site.mjs';
import { emptyResult, logIn, work } from './support/steps.mjs';

const PROGRAMS = { js: PROGRAM, python: ['python3', '-m', 'psp_edge'] };
/** The host of the identity provider. The applications are at localhost. */
const PROVIDER = '127.0.0.1';
/** The pauses of the person and of each agent after a write, in lifetimes. */
const PAUSES = [0.2, 0.08, 0.15, 0.3];
const WORK_LIFETIMES = 3.5;
/** What a reload, a script or a navigation would change in a tab. */
const SNAPSHOT = `[location.href, history.length, performance.timeOrigin, document.querySelector('textarea').value,
  document.cookie, JSON.stringify([localStorage, sessionStorage]), Object.getOwnPropertyNames(window).sort()]`;

/** Opens a tab of another site, with a text that the person has not sent yet. */
async function openDraft(t, context) {
  const script = 'document.cookie = "mail=1"; localStorage.folder = sessionStorage.folder = "inbox"';
  const { at } = await startPages(t, { '/': () => `<textarea></textarea><script>${script}</script>` });
  const tab = await context.newPage();
  await tab.goto(at('mail'));
  await tab.fill('textarea', 'Dear Bob');
  return tab;
}

/** Runs `psp-edge login` at a terminal, and does what it asks of the person. No step enters a password. */
async function giveLogin(t, chrome, { name, url }, { program, isCopy }) {
  const known = chrome.context.pages();
  const source = isCopy ? ['--from-cdp', chrome.port] : ['--in', 'chrome'];
  const words = ['login', name, url, '--until', '#logged-in', ...source];
  const run = start(t, words, { env: chrome.env, program, terminal: true });
  await chrome.allows(run);
  if (!isCopy) {
    await run.says(/Log in in the window/);
    await (await chrome.newTab(known, /localhost/)).click('[type=submit]', { noWaitAfter: true });
    await run.says(/Lend.*127\.0\.0\.1/);
    run.child.stdin.write('yes\n');
  }
  // This wait is bounded, unlike that for the end: the program gives a person an hour.
  await run.says(/Saved localhost as/);
  await run.ends(0);
}

/** Lets the person and the agents work concurrently, and returns the result of each. */
async function workTogether(tab, agents, job) {
  const jobOf = (index) => ({ ...job, writer: `${job.name}-${index}`, pause: PAUSES[index] * job.lifetime });
  const person = { label: 'the person', ...emptyResult() };
  const [, ...results] = await Promise.all([
    work(tab, jobOf(0), person).catch((error) => (person.error = error.message)),
    ...agents.map(async (agent, index) => ({ label: `agent ${index + 1}`, ...(await agent.run(jobOf(index + 1))) })),
  ]);
  return [person, ...results];
}

/** Whether a stored login has anything of the provider, given its cookies in the person's browser. */
async function storesProvider(name, lent) {
  const state = await new PSP({ onWarning: () => {} }).load(name);
  const hasValue = lent.some(({ value }) => JSON.stringify(state).includes(value));
  return hasValue || state.cookies.some(({ domain }) => domain === PROVIDER);
}

/** Returns the `faults`, and how many refresh tokens the provider has got, and got again. */
async function runCell(t, app, { agents, ...how }) {
  const site = await Site.start(app, { remembersUser: true });
  t.after(() => site.stop());
  const chrome = await startOwnChrome(t);
  const { context } = chrome;
  const { steps, lifetime } = app;
  const job = { name: randomUUID().slice(0, 8), url: site.url, steps, lifetime, endpoint: process.env.PSP_ENDPOINT };
  const [[tab], draft] = [context.pages(), await openDraft(t, context)];
  await tab.bringToFront();
  await logIn(tab, job);
  const [before, lent] = [await draft.evaluate(SNAPSHOT), await context.cookies(`http://${PROVIDER}`)];

  await giveLogin(t, chrome, job, how);
  await until('only the tabs of the person are open', () => context.pages().length === 2);
  const isLentUnchanged = isDeepStrictEqual(
    (await context.cookies(`http://${PROVIDER}`)).map(({ value }) => value),
    lent.map(({ value }) => value),
  );
  const wasStored = await storesProvider(job.name, lent);
  const timing = { task: 'work', visits: 3, seconds: WORK_LIFETIMES * lifetime };
  const results = await workTogether(tab, agents, { ...job, ...timing });
  const tokens = site.refreshTokens;
  const repeated = tokens.length - new Set(tokens).size;
  const confirmed = results.flatMap(({ writes }) => writes);
  const faults = [
    ...results.filter(({ error }) => error).flatMap((result) => remarksOf(result.label, result)),
    ...faultsOfCounts(site.counts(), confirmed),
    ...(repeated > 0 ? [`${repeated} refresh tokens were sent again`] : []),
    ...(wasStored || (await storesProvider(job.name, lent)) ? ['a cookie of the provider is stored'] : []),
    ...(isLentUnchanged ? [] : ["the person's cookies of the provider have changed"]),
    ...(isDeepStrictEqual(await draft.evaluate(SNAPSHOT), before) ? [] : ["the person's other tab has changed"]),
  ];
  const lost = results.filter(({ error }) => error).length;
  const summary = `${lost} of 4 logged out, ${tokens.length} refreshes, ${repeated} with a spent token`;
  // The control must fail for the reason that `--in` removes.
  return { faults, summary, isPass: how.isCopy ? lost > 0 && repeated > 0 : faults.length === 0 };
}

async function report(app, label, setting) {
  const began = performance.now();
  const { isPass, summary, faults } = await withEndings((t) => runCell(t, app, setting)).catch((error) => ({
    summary: 'did not finish',
    faults: [error.stack],
  }));
  const seconds = Math.round((performance.now() - began) / 1000);
  console.log(`${isPass ? 'ok  ' : 'FAIL'} ${app.name}, ${label}: ${summary} (${seconds} s)`);
  if (isPass) return;
  console.log(faults.join('\n').replace(/^/gm, '       '));
  process.exitCode = 1;
}

const apps = (await chosenApps(SINGLE_SIGN_ON)).filter(({ name }) => SINGLE_SIGN_ON.includes(name));
const packages = chosen('PACKAGES', PACKAGES);
const cluster = await startCluster(1);
Object.assign(process.env, cluster.env);
try {
  for (const packageName of apps.length > 0 ? packages : []) {
    await withEndings(async (t) => {
      const agents = PAUSES.slice(1).map(() => new Agent(packageName, cluster.env));
      t.after(() => Promise.all(agents.map((agent) => agent.stop())));
      await Promise.all(agents.map((agent) => agent.start()));
      const setting = { agents, program: PROGRAMS[packageName] };
      for (const app of apps) {
        if (packageName === packages[0]) await report(app, `${packageName}, control`, { ...setting, isCopy: true });
        await report(app, `${packageName}, --in chrome`, setting);
      }
    });
  }
} finally {
  await cluster.stop();
}
