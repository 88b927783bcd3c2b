// Shows the health of each application's login, without options: during an outage, behind a gate, after the server has
// ended the session, and while `psp-edge check` keeps it alive. All applications run at once, so that they share the
// waits. Those that have translations are in German.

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
const BASIC = `Basic ${btoa('qa:gate')}`;
/** The header that each gate needs, its refusal, and the options of `psp-edge check` that get through. */
const GATES = {
  basic: {
    headers: { authorization: BASIC },
    refusal: [401, { 'WWW-Authenticate': 'Basic realm="staging"' }],
    context: { httpCredentials: { username: 'qa', password: 'gate' } },
  },
  header: { headers: { 'x-gate': 'open' }, refusal: [401], context: { extraHTTPHeaders: { 'x-gate': 'open' } } },
};
/** One of ten applications may be `unknown` after its session has ended. None may be `ok`. */
const MAX_DOUBTS = 1;

const [parts, packages] = [
  chosen('PARTS', ['outage', 'gate', 'logout', 'guests', 'bound', 'idle']),
  chosen('PACKAGES', PACKAGES),
];
const allApps = await chosenApps();
const apps = allApps.filter((app) => app.isPortable && app.endsSessions);
const boundApps = allApps.filter((app) => !app.isPortable);
const cluster = await startCluster(1);
const { PSP_ENDPOINT: endpoint, PSP_API_KEY: apiKey } = cluster.env;
const { PSP } = await import(join(TESTED, 'js/dist/index.js'));
const psp = new PSP({ endpoint, apiKey });
const agents = new Map(packages.map((name) => [name, new Agent(name, cluster.env)]));
const rows = new Map([...apps, ...boundApps].map((app) => [app, {}]));

class Login {
  constructor({ app, site }, purpose, packageName) {
    Object.assign(this, { app, site, packageName, column: `${packageName} ${purpose}` });
    this.name = `${app.name}.${packageName}.${purpose}`;
  }

  async run(task, headers) {
    const job = { url: this.site.url, steps: this.app.steps, endpoint, name: this.name, task, headers };
    this.result = await agents.get(this.packageName).run({ ...job, visits: 1, seconds: 0, pause: 0 });
    return !this.result.error;
  }

  /** Stores the page of a visit, and the selector that the steps of the login wait for. */
  async storeSelector() {
    const { visit, login } = this.app.steps;
    const url = this.site.url + visit[0].goto.replace('$CHOICE', '');
    const output = await command('check', this.name, '--url', url, '--until', login.at(-1).wait).output;
    if (!output.includes(' works at ')) throw new Error(output);
  }

  async must(task, headers) {
    if (!(await this.run(task, headers))) throw new Error(remarksOf(this.name, this.result).join('\n'));
  }

  /** Whether any site has an alarm or a doubt. */
  async isAlarmed() {
    return Object.values((await psp.status(this.name)).sites).some(
      ({ health, reason }) => health === 'needs_login' || (health === 'unknown' && reason === 'reported'),
    );
  }

  note(isPass, summary) {
    rows.get(this.app)[this.column] = isPass ? 'ok' : 'FAIL';
    console.log(`${isPass ? 'ok  ' : 'FAIL'} ${this.name}: ${summary}`);
    if (isPass) return;
    process.exitCode = 1;
    for (const remark of remarksOf('the agent', this.result)) console.log(remark.replace(/^/gm, '       '));
  }

  /** `maxDoubts` is for all applications together. */
  async expectEnded(maxDoubts = MAX_DOUBTS) {
    const works = await this.run('work');
    const isListed = (await psp.list({ health: 'needs_login' })).some(({ name }) => name === this.name);
    const [why] = (await command('why', this.name).output).split('\n');
    const isDoubt = !isListed && (await this.isAlarmed());
    const doubts = [...rows.values()].filter((row) => row[this.column] === 'doubt').length;
    this.note(!works && (isListed || (isDoubt && doubts < maxDoubts)), works ? 'the session has not ended' : why);
    if (isDoubt) rows.get(this.app)[this.column] = 'doubt';
  }
}

function command(...args) {
  const options = { env: { ...process.env, ...cluster.env }, stdio: ['ignore', 'pipe', 'inherit'] };
  const child = spawn(process.execPath, [join(TESTED, 'js/dist/cli/main.js'), ...args], options);
  return { child, output: Promise.all([text(child.stdout), once(child, 'exit')]).then(([output]) => output) };
}

/** Each package's agent takes its logins in turn. */
const each = (logins, task) =>
  Promise.all(
    packages.map(async (name) => {
      for (const login of logins.filter(({ packageName }) => packageName === name)) await task(login);
    }),
  );

const loginsFor = (running, purpose, names = packages) =>
  running.flatMap((it) => names.map((name) => new Login(it, purpose, name)));

async function outage(running) {
  const logins = loginsFor(running, 'outage');
  await each(logins, (login) => login.must('login').then(() => login.must('work')));
  const alarms = new Map();
  for (const kind of OUTAGES) {
    for (const { site } of running) site.outage = kind;
    const share = sleep((OUTAGE_SECONDS / OUTAGES.length) * 1000);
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

/** A header of the agents' own would make the sign-on of the other applications fail their CORS rules. */
async function gate(running) {
  const gated = running.filter(({ app }) => app.isTranslated);
  for (const [kind, { headers, refusal, context }] of Object.entries(GATES)) {
    const logins = loginsFor(gated, `${kind}-gate`);
    await each(logins, (login) => login.must('login'));
    const isAdmitted = (request) => Object.entries(headers).every(([name, value]) => request.headers[name] === value);
    for (const { site } of gated)
      site.gate = (request, response) => !isAdmitted(request) && response.writeHead(...refusal).end();
    await each(logins, (login) => login.must('work', headers).then(() => login.run('work')));
    const names = logins.map(({ name }) => name);
    const refused = await command('check', ...names).output;
    const alarmed = await Promise.all(logins.map((login) => login.isAlarmed()));
    const admitted = await command('check', ...names, '--context', JSON.stringify(context)).output;
    for (const [index, login] of logins.entries()) {
      const isChecked = refused.includes(`${login.name} was not checked`) && admitted.includes(`${login.name} works`);
      login.note(
        isChecked && !alarmed[index],
        isChecked ? `${alarmed[index] ? 'an' : 'no'} alarm` : refused + admitted,
      );
    }
    for (const { site } of gated) site.gate = undefined;
  }
}

/** Ends the sessions of logins without a stored page, and of some with a selector. Those must leave no doubt. */
async function endSessions(running, plain, withSelector, maxDoubts) {
  await each([...plain, ...withSelector], (login) => login.must('login'));
  await each(withSelector, (login) => login.storeSelector());
  for (const { site } of running) await site.logOut();
  // An access token works until it expires.
  await sleep(Math.max(...running.map(({ app }) => app.lifetime)) * 1000);
  await each(plain, (login) => login.expectEnded(maxDoubts));
  await each(withSelector, (login) => login.expectEnded(0));
}

function logout(running) {
  return endSessions(running, loginsFor(running, 'logout'), loginsFor(running, 'selector'), MAX_DOUBTS);
}

/** A site that guests can read refuses nothing, so without a selector it may leave a doubt. */
async function guests(running) {
  await each(loginsFor(running, 'public'), async (login) => {
    await login.must('login');
    await login.must('work');
    const output = await command('check', login.name).output;
    login.note(output.includes(' works at ') && !(await login.isAlarmed()), output.trim());
  });
  await endSessions(running, loginsFor(running, 'public-logout'), loginsFor(running, 'public-selector'), Infinity);
}

/** A login that is bound to its browser is named so, and is not `ok`: after a plain save, and after an agent. */
function bound(running) {
  return each(loginsFor(running, 'bound'), async (login) => {
    const faults = [];
    for (const task of ['login', 'work']) {
      await login.run(task);
      if (!/not portable/.test(login.result.warnings.join())) faults.push(`no warning after the ${task}`);
      if (!(await login.isAlarmed())) faults.push(`no alarm after the ${task}`);
    }
    login.note(faults.length === 0, faults.join(', ') || 'named as not portable');
  });
}

/** The logins that `check` leaves out show that the others would have ended without it. */
async function idle(running) {
  const [left, kept] = [loginsFor(running, 'idle'), loginsFor(running, 'kept', packages.slice(0, 1))];
  await each(left, (login) => login.must('login').then(() => login.must('work')));
  // On a busy machine, both steps of all logins take longer than the first login may be idle.
  for (const task of ['login', 'work']) await each(kept, (login) => login.must(task));
  const { child, output } = command('check', '--every', `${IDLE_SECONDS.short / 3}s`, ...kept.map(({ name }) => name));
  await sleep(IDLE_LIFETIMES * IDLE_SECONDS.short * 1000);
  child.kill();
  const lines = (await output).split('\n');
  await each(kept, async (login) => {
    const own = lines.filter((line) => line.includes(` ${login.name} `));
    const faults = own.filter((line) => !/ works | was visited /.test(line));
    if (!(await login.run('work'))) faults.push('it fails afterwards');
    if (await login.isAlarmed()) faults.push(await command('why', login.name).output);
    login.note(faults.length === 0, [`${own.length} checks, last: ${own.at(-1)}`, ...faults].join('\n       '));
  });
  await each(left, (login) => login.expectEnded());
}

async function withSites(wanted, settings, tests) {
  const [running, due] = [[], tests.filter(({ name }) => parts.includes(name))];
  if (due.length === 0 || wanted.length === 0) return;
  try {
    for (const app of wanted) running.push({ app, site: await Site.start(app, { language: 'de', ...settings }) });
    for (const test of due) await test(running);
  } finally {
    for (const { site } of running) await site.stop();
  }
}

try {
  await withSites(apps, { idleSeconds: IDLE_SECONDS.long }, [outage, gate, logout]);
  await withSites(boundApps, {}, [bound]);
  await withSites(
    apps.filter((app) => app.admitsGuests),
    { isPublic: true },
    [guests],
  );
  await withSites(
    apps.filter((app) => app.slides),
    { idleSeconds: IDLE_SECONDS.short },
    [idle],
  );
} finally {
  await Promise.all([...agents.values()].map((agent) => agent.stop()));
  await cluster.stop();
}
const columns = [...new Set([...rows.values()].flatMap(Object.keys))].sort();
for (const packageName of packages) {
  const own = columns.filter((column) => column.startsWith(packageName));
  const cellsOf = ([app, row]) => [app.name, ...own.map((column) => row[column] ?? '-')];
  printTable([[packageName, ...own.map((column) => column.split(' ')[1])], ...[...rows].map(cellsOf)]);
}
