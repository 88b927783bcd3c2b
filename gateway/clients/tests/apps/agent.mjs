// An agent with the npm package. It reads one job from each line of its input, and prints one line with the result.
// `agent.py` does the same with the Python package; `support/agents.mjs` describes the jobs.

import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { chromium } from 'playwright';
import { emptyResult, logIn, work } from './support/steps.mjs';

const { PSP } = createRequire(import.meta.url)(join(process.env.CLIENTS, 'js/dist/index.js'));
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });

/** Runs a callback as a user without the package would. Playwright's state lacks sessionStorage, so this can add it. */
async function withFile({ file, task, restoresTab }, callback) {
  const { state, tab } = task === 'login' ? { tab: '{}' } : JSON.parse(readFileSync(file, 'utf8'));
  const context = await browser.newContext({ storageState: state });
  try {
    if (restoresTab) await context.addInitScript(`if (!sessionStorage.length) Object.assign(sessionStorage, ${tab})`);
    await callback(context);
    const left = await context.pages()[0].evaluate('JSON.stringify(sessionStorage)');
    writeFileSync(`${file}.${process.pid}`, JSON.stringify({ state: await context.storageState(), tab: left }));
    renameSync(`${file}.${process.pid}`, file);
  } finally {
    await context.close();
  }
}

async function run(psp, job, result) {
  const callback = async (context) =>
    job.task === 'login' ? logIn(await context.newPage(), job) : work(await context.newPage(), job, result);
  if (job.file) return withFile(job, callback);
  const options = job.headers ? { context: { extraHTTPHeaders: job.headers } } : {};
  if (job.task === 'work') return psp.use(job.name, browser, options, callback);
  if (job.task === 'login-and-work') {
    return psp.use(job.name, browser, { url: job.url, login: (page) => logIn(page, job) }, callback);
  }
  const context = await browser.newContext();
  try {
    await callback(context);
    await psp.save(job.name, context);
  } finally {
    await context.close();
  }
}

console.log('{}');
for await (const line of createInterface({ input: process.stdin })) {
  const job = JSON.parse(line);
  const result = emptyResult();
  const psp = new PSP({ endpoint: job.endpoint, onWarning: (warning) => result.warnings.push(warning) });
  const start = performance.now();
  try {
    await run(psp, job, result);
  } catch (error) {
    Object.assign(result, { error: String(error), code: error.code });
  }
  console.log(JSON.stringify({ ...result, seconds: (performance.now() - start) / 1000 }));
}
await browser.close();
