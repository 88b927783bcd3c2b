// Takes the steps of an application, which `harness.mjs` describes.

import { setTimeout as sleep } from 'node:timers/promises';

/** The steps of one action, with values in place of `$ID`, `$CHOICE` and `$TEAM`. */
function stepsOf(job, action, id) {
  const values = { ID: id, CHOICE: job.choice ?? '', TEAM: job.team ?? 1 };
  return JSON.parse(JSON.stringify(job.steps[action] ?? []).replace(/\$(ID|CHOICE|TEAM)/g, (_, name) => values[name]));
}

/** Takes the steps of one action, and adds to the `seen` and `faults` of `result`. `id` is that of a write. */
async function take(page, job, action, result, id = '') {
  for (const step of stepsOf(job, action, id)) {
    if (step.goto) await page.goto(job.url + step.goto);
    else if (step.fill) await page.fill(step.fill, step.value);
    else if (step.click) await page.click(step.click);
    else if (step.wait) await page.waitForSelector(step.wait, { state: 'attached' });
    else if (step.see) {
      const text = await page.evaluate(step.see);
      // Ids differ between runs, whose texts are compared.
      result.seen.push(id ? text.replaceAll(id, '$ID') : text);
    } else if (step.check) {
      const value = await page.evaluate(step.check);
      if (value !== true) result.faults.push(value);
    } else {
      const value = await page.evaluate(step.expect);
      if (value !== true) throw new Error(`${action} failed: ${value}`);
    }
  }
}

/** The result of a job before its first step. `agents.mjs` describes its fields. */
export const emptyResult = () => ({ visits: 0, writes: [], seen: [], faults: [], warnings: [] });

export async function logIn(page, job) {
  const result = emptyResult();
  await take(page, job, 'login', result);
  await take(page, job, 'leave', result);
}

async function choose(page, job, result) {
  await take(page, job, 'choose', result);
  if (!job.steps.secondTab) return;
  const tab = await page.context().newPage();
  await take(tab, job, 'secondTab', result);
  await tab.close();
}

/** Does the task `work` of `agents.mjs`, and counts in `result`. */
export async function work(page, job, result) {
  if (job.choice) await choose(page, job, result);
  const end = performance.now() + job.seconds * 1000;
  while (result.visits < job.visits || performance.now() < end) {
    await take(page, job, 'visit', result);
    result.visits += 1;
    if (job.writer) {
      const id = `${job.writer}-${result.visits}`;
      await take(page, job, 'write', result, id);
      result.writes.push(id);
    }
    if (job.choice) await take(page, job, 'look', result);
    await sleep(job.pause * 1000);
    await take(page, job, 'leave', result);
  }
}
