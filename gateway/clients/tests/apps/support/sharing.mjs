// One run of the matrix: an agent logs in, several work concurrently, and a later one starts after them.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { CHOICES, differences, faultsOfChoice, outcomeOf } from './choices.mjs';
import { faultsOfCounts, remarksOf } from './harness.mjs';

/** When each agent starts, in lifetimes. With `staggered`, the first credential has expired before the second joins. */
export const DELAYS = { together: [0, 0, 0], staggered: [0, 1.25, 1.75] };
/** Each agent's pause after a write, in lifetimes. Agents that keep step would hide a site's grace period. */
const PAUSES = [0.08, 0.15, 0.3];
const WORK_LIFETIMES = 2.5;

/** Returns each agent's result, with its `label` and `choice`. */
async function runAgents({ app, agents: [later, ...others], job }, start) {
  const id = randomUUID().slice(0, 8);
  async function run(agent, index, { label, ...timing }) {
    const choice = app.rotates ? undefined : CHOICES[index];
    const writer = `${id}-agent${index + 1}`;
    const result = await agent.run({ ...job, task: 'work', visits: 2, writer, choice, ...timing });
    return { label, choice, ...result };
  }
  const team = start === 'together' ? others.length : 1;
  const results = await Promise.all(
    others.map(async (agent, index) => {
      await sleep(DELAYS[start][index] * app.lifetime * 1000);
      const seconds = WORK_LIFETIMES * app.lifetime;
      const pause = PAUSES[index] * app.lifetime;
      return run(agent, index, { label: `agent ${index + 1}`, seconds, pause, team });
    }),
  );
  // Most runs with a file fail, and the wait would add nothing to that.
  if (job.file && results.some((result) => result.error)) return results;
  // An access token that is still valid would hide a refresh token that was saved after it was spent.
  await sleep(app.laterSeconds * 1000);
  return [...results, await run(later, others.length, { label: 'the later agent', seconds: 0, pause: 0 })];
}

/** What an agent saw or did that it should not have. */
function wrongResultsOf({ label, choice, faults }, outcome, withFile) {
  if (!choice) return [];
  const wrong = withFile ? differences(outcome, withFile) : faultsOfChoice(outcome, choice);
  return [...wrong, ...faults].map((fault) => `${label} (${choice}): ${fault}`);
}

/**
 * Returns `isPass`, a `summary`, `remarks`, and the agents' `outcomes`. Those must equal `withFile`, the outcomes of
 * the control. Without that, each must name its agent's choice.
 */
export async function share(setting, start, withFile) {
  const { site, agents, job } = setting;
  const login = await agents[0].run({ ...job, task: 'login' });
  if (login.error) return { isPass: false, summary: 'no login', remarks: remarksOf('the login', login) };

  const results = await runAgents(setting, start);
  const counts = site.counts();
  const outcomes = results.map((result) => outcomeOf(result, counts.places));
  const wrong = results.flatMap((result, index) => wrongResultsOf(result, outcomes[index], withFile?.[index]));
  const confirmed = results.flatMap((result) => result.writes);
  const isAlarm = (warning) => /login (has|may have) ended|seemed logged out|lost its credentials/.test(warning);
  const alarms = results
    .filter(({ warnings }) => warnings.some(isAlarm))
    .map(({ label }) => `${label} raised an alarm`);
  const faults = [...faultsOfCounts(counts, confirmed), ...wrong, ...alarms];
  const finished = results.filter((result) => !result.error).length;
  const summary = [`${finished} of ${results.length} finished`, `${counts.writes.length} writes`];
  if (results[0].choice) summary.push(`${results.flatMap((result) => result.seen).length} texts`);
  if (wrong.length > 0) summary.push('wrong results');
  return {
    isPass: finished === results.length && faults.length === 0,
    summary: summary.join(', '),
    remarks: [
      ...faults,
      ...remarksOf('the login', login),
      ...results.flatMap((result) => remarksOf(result.label, result)),
    ],
    outcomes,
  };
}
