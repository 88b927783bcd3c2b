// Shows the health of each application's login, without options: during an outage, after the server has ended the
// session, and while `psp-edge check` keeps it alive. All applications run at once, so that they share the waits.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { startCluster } from '../support/cluster.mjs';
import { Agent, PACKAGES, TESTED } from './support/agents.mjs';
import { chosen, chosenApps, printTable, remarksOf } from './support/harness.mjs';
import { Site } from './support/site.mjs';

const OUTAGES = ['reset', '503', 'api'];
const OUTAGE_SECONDS = 60;
/** The long time outlasts the outage. The short one is three times that of a round of `check`. */
const IDLE_SECONDS = { long: 1_200, short: 60 };
const IDLE_LIFETIMES = 5;
/** One of ten applications may be `unknown` after its session has ended. None may be `ok`. */
const MAX_DOUBTS = 1;

const [parts, packages] = [chosen('PARTS', ['outage', 'logout', 'idle']), chosen('PACKAGES', PACKAGES)];
const apps = (await chosenApps()).filter((app) => app.isPortable && app.endsSessions);
const cluster = await startCluster(1);
const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
const { PSP } = await import(join(TESTED, 'js/dist/index.js'));
const psp = new PSP({ endpoint, apiKey });
const agents = new Map(packages.map((name) => [name, new Agent(name, cluster.env)]));
const rows = new Map(apps.map((app) => [app, {}]));

class Login {
  constructor({ app, site }, purpose, packageName) {
    Object.assign(this, { app, site, packageName, column: `${packageName} ${purpose}` });
    this.name = `${app.name}.${packageName}.${purpose}`;
  }

  async run(task) {
    const job = { url: this.site.url, steps: this.app.steps, endpoint, name: this.name, task };
    this.result = await agents.get(this.packageName).run({ ...job, visits: 1, seconds: 0, pause: 0 });
    return !this.result.error;
  }

  async must(task) {
    if (!(await this.run(task))) throw new Error(remarksOf(this.name, this.result).join('\n'));
  }

  /** Whether any site has an alarm or a doubt. */
  async isAlarmed() {
    return Object.values((await psp.status(this.name)).sites)
      .some(({ health, reason }) => health === 'needs_login' || (health === 'unknown' && reason === 'reported'));
  }

  note(isPass, summary) {
    rows.get(this.app)[this.column] = isPass ? 'ok' : 'FAIL';
    console.log(`${isPass ? 'ok  ' : 'FAIL'} ${this.name}: ${summary}`);
    if (isPass) return;
    process.exitCode = 1;
    for (const remark of remarksOf('the agent', this.result)) console.log(remark.replace(/^/gm, '       '));
  }

  async expectEnded() {
    const works = await this.run('work');
    const isListed = (await psp.list({ health: 'needs_login' })).some(({ name }) => name === this.name);
    const [why] = (await command('why', this.name).output).split('\n');
    const isDoubt = !isListed && (await this.isAlarmed());
    const doubts = [...rows.values()].filter((row) => row[this.column] === 'doubt').length;
    this.note(!works && (isListed || (isDoubt && doubts < MAX_DOUBTS)), works ? 'the session has not ended' : why);
    if (isDoubt) rows.get(this.app)[this.column] = 'doubt';
  }
}

function command(...args) {
  const options = { env: { ...process.env, ...cluster.env }, stdio: ['ignore', 'pipe', 'inherit'] };
  const child = spawn(process.execPath, [join(TESTED, 'js/dist/cli/main.js'), ...args], options);
  return { child, output: Promise.all([text(child.stdout), once(child, 'exit')]).then(([output]) => output) };
}

/** Each package's agent takes its logins in turn. */
const each = (logins, task) => Promise.all(packages.map(async (name) => {
  for (const login of logins.filter(({ packageName }) => packageName === name)) await task(login);
}));

const loginsFor = (running, purpose, names = packages) =>
  running.flatMap((it) => names.map((name) => new Login(it, purpose, name)));

async function outage(running) {
  const logins = loginsFor(running, 'outage');
  await each(logins, (login) => login.must('login').then(() => login.must('work')));
  const alarms = new Map();
  for (const kind of OUTAGES) {
    for (const { site } of running) site.outage = kind;
    const share = sleep(OUTAGE_SECONDS / OUTAGES.length * 1000);
    const look = async (login) => (await login.isAlarmed()) && alarms.set(login, alarms.get(login) ?? kind);
    await each(logins, (login) => login.run('work').then(() => look(login)));
    await command('check', ...logins.filter((it) => it.packageName === packages[0]).map(({ name }) => name)).output;
    await Promise.all([share, each(logins, look)]);
  }
  for (const { site } of running) site.outage = undefined;
  await each(logins, async (login) => {
    const works = (await login.run('work')) && !(await login.isAlarmed());
    const during = alarms.has(login) ? `an alarm in the outage "${alarms.get(login)}"` : 'no alarm';
    login.note(works && !alarms.has(login), `${during}, and ${works ? 'works' : 'fails'} afterwards`);
  });
}

async function logout(running) {
  const logins = loginsFor(running, 'logout');
  await each(logins, (login) => login.must('login'));
  for (const { site } of running) await site.logOut();
  // An access token works until it expires.
  await sleep(Math.max(...apps.map(({ lifetime }) => lifetime)) * 1000);
  await each(logins, (login) => login.expectEnded());
}

/** The logins that `check` leaves out show that the others would have ended without it. */
async function idle(running) {
  const [left, kept] = [loginsFor(running, 'idle'), loginsFor(running, 'kept', packages.slice(0, 1))];
  for (const logins of [left, kept]) await each(logins, (login) => login.must('login').then(() => login.must('work')));
  const { child, output } = command('check', '--every', `${IDLE_SECONDS.short / 3}s`, ...kept.map(({ name }) => name));
  await sleep(IDLE_LIFETIMES * IDLE_SECONDS.short * 1000);
  child.kill();
  const lines = (await output).split('\n');
  await each(kept, async (login) => {
    const own = lines.filter((line) => line.includes(` ${login.name} `));
    const works = (await login.run('work')) && !(await login.isAlarmed());
    login.note(works && own.every((line) => / works | was visited /.test(line)),
      `${own.length} checks, last: ${own.at(-1)}`);
  });
  await each(left, (login) => login.expectEnded());
}

async function withSites(wanted, idleSeconds, tests) {
  const [running, due] = [[], tests.filter(({ name }) => parts.includes(name))];
  if (due.length === 0 || wanted.length === 0) return;
  try {
    for (const app of wanted) running.push({ app, site: await Site.start(app, idleSeconds) });
    for (const test of due) await test(running);
  } finally {
    for (const { site } of running) await site.stop();
  }
}

try {
  await withSites(apps, IDLE_SECONDS.long, [outage, logout]);
  await withSites(apps.filter((app) => app.slides), IDLE_SECONDS.short, [idle]);
} finally {
  await Promise.all([...agents.values()].map((agent) => agent.stop()));
  await cluster.stop();
}
const columns = [...new Set([...rows.values()].flatMap(Object.keys))].sort();
printTable([['app', ...columns], ...[...rows].map(([app, row]) => [app.name, ...columns.map((it) => row[it] ?? '-')])]);
