// Runs the transfers of an import or export: several at once, repeated while the cluster is away, with progress and a
// list of what failed.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { PSPError, hasCode } from '../../errors.js';
import { type Answer, type Request, Transport } from '../../transport.js';
import { say } from '../terminal.js';
import { reasonOf } from './disk.js';
import { counted, oneLine, print } from './output.js';
import { within } from './within.js';

const CONCURRENCY = 8;
/** No further round of attempts begins after this time. */
const PATIENCE_MS = 60_000;
const PAUSE_MS = 500;
const PROGRESS_MS = { terminal: 250, log: 5_000 };
const MAX_SHOWN_WARNINGS = 100;
const SILENT = 'The cluster has not answered for two minutes.';

function isPassing(error: unknown): error is PSPError {
  if (!(error instanceof PSPError) || error.code === 'daily_limit' || error.status === 407) return false;
  return error.code === 'unreachable' || [429, 502, 503, 504].includes(error.status ?? 0);
}

function hitsAll(error: unknown): boolean {
  const { status = 0, code = '' } = error as Partial<PSPError>;
  return isPassing(error) || [401, 402, 407, 507].includes(status) || hasCode(error, 'daily_limit', 'forbidden') ||
    ['ENOSPC', 'EDQUOT', 'EROFS'].includes(code);
}

/** A transport that outlasts an election or a rate limit. A wrong address fails without this wait. */
export class PatientTransport extends Transport {
  #wasAnswered = false;

  override async send(request: Request): Promise<Answer> {
    const end = performance.now() + PATIENCE_MS;
    const idempotencyKey = request.method === 'GET' ? undefined : (request.idempotencyKey ?? randomUUID());
    let { headers } = request;
    for (;;) {
      try {
        // An attempt that has begun in time may take its own timeout.
        const limitMs = end + this.timeoutMs - performance.now();
        const answer = await within(limitMs, super.send({ ...request, headers, idempotencyKey }));
        if (!answer) throw new PSPError(SILENT, { code: 'unreachable', outcomeUnknown: request.method !== 'GET' });
        this.#wasAnswered = true;
        return answer;
      } catch (error) {
        if (!isPassing(error) || (error.status === undefined && !this.#wasAnswered)) throw error;
        const pause = Math.max(PAUSE_MS, (error.retryAfter ?? 0) * 1000);
        if (performance.now() + pause > end) throw error;
        if (error.outcomeUnknown) headers = { ...headers, Prefer: 'handling=strict' };
        await sleep(pause);
      }
    }
  }
}

/** How a transfer has ended, unless it failed. */
export type Outcome = { warnings: string[] } | 'done already';

function showProgress(line: () => string): () => void {
  const { isTTY } = process.stderr;
  const show = () => process.stderr.write(isTTY ? `\r${line()}` : `${line()}\n`);
  const timer = setInterval(show, isTTY ? PROGRESS_MS.terminal : PROGRESS_MS.log);
  return () => {
    clearInterval(timer);
    if (isTTY) process.stderr.write('\r\x1b[K');
  };
}

/** Transfers all items, and prints the result. It throws an error that has ended the run early. */
export async function runBatch<Item extends { file: string }>(
  verb: 'imported' | 'exported',
  items: Item[],
  transfer: (item: Item) => Promise<Outcome>,
): Promise<void> {
  const counts = { done: 0, already: 0, warnings: 0 };
  const failures: string[] = [];
  const warnings: string[] = [];
  let fatal: Error | undefined;
  const ended = () => counts.done + counts.already + failures.length;
  const endProgress = showProgress(() => `${ended()} of ${items.length} files, ${failures.length} failed`);
  const queue = items.values();
  const work = async () => {
    for (const item of queue) {
      if (fatal) return;
      try {
        const outcome = await transfer(item);
        counts[outcome === 'done already' ? 'already' : 'done']++;
        for (const warning of outcome === 'done already' ? [] : outcome.warnings) {
          if (++counts.warnings <= MAX_SHOWN_WARNINGS) warnings.push(`warning: ${item.file}: ${warning}`);
        }
      } catch (error) {
        if (hitsAll(error)) fatal ??= error as Error;
        else failures.push(`failed: ${item.file}: ${reasonOf(error)}`);
      }
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  endProgress();
  warnings.sort();
  const unshown = counts.warnings - warnings.length;
  if (unshown > 0) warnings.push(`and ${counted(unshown, 'more warning')}`);
  for (const line of [...warnings, ...failures.sort()]) say(oneLine(line));
  const left = fatal ? `, ${items.length - ended()} left` : '';
  print(`${counts.done} ${verb}, ${counts.already} done already, ${failures.length} failed${left}`);
  if (failures.length > 0) process.exitCode = 1;
  if (fatal) {
    fatal.message += '\nThe run has ended early. When the cause is gone, run the same command again to go on.';
    throw fatal;
  }
}
