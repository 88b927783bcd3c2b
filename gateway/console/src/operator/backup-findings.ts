// What is wrong with the scheduled backups.

import type { Schema } from '../api/client';
import type { Finding } from './findings';

/** As in the alert PspdBackupOverdue. */
const OVERDUE_HOURS = 6;

const STEPS = [
  ['create', 'Creating a backup has failed'],
  ['verify', 'Verifying a backup has failed'],
  ['prune', 'Pruning old backups has failed'],
] as const;

/** The steps that failed when they last ran. */
export const failedSteps = (runs: Schema<'BackupRuns'>) =>
  STEPS.flatMap(([step, title]): Finding[] => {
    const { error } = runs[step];
    return error ? [{ tone: 'warn', title, advice: error }] : [];
  });

/** A node without `backup.to` has no findings: the last errors stay in the state after backups are turned off. */
export function backupFindings({ to, due, problem, runs }: Schema<'BackupStatus'>, nowSeconds: number): Finding[] {
  if (!to) return [];
  const found = failedSteps(runs);
  if (problem) found.push({ tone: 'warn', title: 'This node cannot run backups', advice: problem });
  if (due && nowSeconds - due > OVERDUE_HOURS * 3600) {
    found.push({
      tone: 'warn',
      title: `A backup is more than ${OVERDUE_HOURS} hours overdue`,
      advice: `Check that the nodes can write to ${to}, and reach each other’s admin listeners.`,
    });
  }
  return found;
}
