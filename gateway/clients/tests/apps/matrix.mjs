// Shares one login of each application among agents, and prints the matrix. `.ci/apps` runs it.
//
// Each application first runs with a plain file, as the control. Where that works, `use` must give the same results.

import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { chosen, countIn, forEachApp, printTable, remarksOf } from './support/harness.mjs';
import { DELAYS, share } from './support/sharing.mjs';

const QUICK = ['auth0', 'express-oidc', 'simplejwt'];

const isQuick = process.argv[2] === 'quick';
const isPlain = process.env.PLAIN === '1';
const starts = chosen('STARTS', Object.keys(DELAYS), isQuick ? ['together'] : undefined);
const runs = countIn('RUNS', 1);
const concurrent = Number(chosen('AGENTS', ['1', '2', '3'], ['3'])[0]);

async function expectNotPortable({ agents: [agent], job }) {
  const result = await agent.run({ ...job, task: 'login-and-work', visits: 1, seconds: 0, pause: 0 });
  const isPass = result.code === 'not_portable' || result.warnings.some((warning) => /not portable/i.test(warning));
  return { isPass, summary: `${isPass ? 'named' : 'not named'} as not portable`, remarks: remarksOf('agent', result) };
}

/** A file must work unless the application rotates. Otherwise the application does not test what it claims to. */
async function control(setting) {
  const { rotates } = setting.app;
  const result = await share(setting, rotates ? 'staggered' : 'together');
  const works = result.isPass;
  // The login must succeed in any case. Fewer agents can be too few to send a spent credential.
  const isExpected = rotates ? !works || concurrent < DELAYS.staggered.length : works;
  return {
    ...result,
    works,
    isPass: result.outcomes !== undefined && isExpected,
    summary: `a file ${works ? 'works' : 'fails'}, ${result.summary}`,
  };
}

/** Runs `test` once with a new login, and prints and returns its result. */
async function runCell(setting, { label, hasFile }, test) {
  const { app, site, packageName, agents } = setting;
  await Promise.all(agents.map((agent) => agent.start()));
  site.resetCounts();
  const name = `${app.name}-${randomUUID()}`;
  const job = { ...setting.job, ...(hasFile ? { file: join(site.folder, name) } : { name }) };
  const began = performance.now();
  const result = await test({ ...setting, job });
  const seconds = Math.round((performance.now() - began) / 1000);
  const verdict = result.isPass ? 'ok  ' : 'FAIL';
  console.log(`${verdict} ${app.name}, ${packageName}, ${label}: ${result.summary} (${seconds} s)`);
  if (result.isPass) return result;
  for (const remark of result.remarks) console.log(remark.replace(/^/gm, '       '));
  process.exitCode = 1;
  return result;
}

const rows = new Map();
// Agents mostly wait for tokens to expire, so both packages fit on two cores.
const choice = { defaults: isQuick ? QUICK : undefined, agentCount: concurrent + 1, isParallel: true };
await forEachApp(choice, async (setting) => {
  const { app, packageName } = setting;
  if (!rows.has(app)) rows.set(app, {});
  const cells = rows.get(app);
  let withFile;
  if (!isPlain) {
    const { isPass, works, outcomes } = await runCell(setting, { label: 'control', hasFile: true }, control);
    cells[`${packageName} file`] = `${isPass ? '' : 'FAIL: '}${works ? 'works' : 'fails'}`;
    if (works) withFile = outcomes;
  }
  for (const start of starts) {
    const test = app.isPortable || isPlain ? (own) => share(own, start, withFile) : expectNotPortable;
    let passed = 0;
    for (let run = 0; run < runs; run++) {
      const { isPass } = await runCell(setting, { label: start, hasFile: isPlain }, test);
      if (isPass) passed += 1;
    }
    cells[`${packageName} ${start}`] = `${passed === runs ? 'ok' : 'FAIL'} ${passed}/${runs}`;
  }
});
const columns = Object.keys([...rows.values()][0]).sort();
printTable([
  ['app', ...columns, 'kind'],
  ...[...rows].map(([app, cells]) => [app.name, ...columns.map((column) => cells[column]), app.kind]),
]);
