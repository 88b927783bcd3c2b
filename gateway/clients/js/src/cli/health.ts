// The arguments of `check` and `why`.

import { type Command, InvalidArgumentError } from 'commander';
import type { CheckOptions } from './check.js';
import { throwWithSimilar } from './files/similar.js';
import { why } from './why.js';

const UNIT_SECONDS: Record<string, number> = { s: 1, m: 60, h: 3_600, d: 86_400 };
const MAX_SECONDS = 7 * 86_400;

function seconds(text: string): number {
  const [, count, unit = ''] = /^([\d.]+) ?(s|sec|second|m|min|minute|h|hour|d|day)s?(?<!ms)$/i.exec(text) ?? [];
  const value = Number(count) * (UNIT_SECONDS[unit.charAt(0).toLowerCase()] ?? NaN);
  if (!(value >= 1 && value <= MAX_SECONDS)) throw new InvalidArgumentError('Use 1s to 7d with a unit, such as 10m.');
  return value;
}

/** Adds the commands to the program. */
export function register(program: Command): void {
  program.command('check [names...]')
    .summary('Visit logins, to learn their health and keep them alive')
    .description('Visit logins, let them refresh, save them, and report their health. "qa.*" stands for a pool. ' +
      'Without a name, visit all.')
    .option('--every <time>', 'repeat until stopped, such as every 10m or 6h', seconds)
    .option('--url <url>', 'the page to visit from now on (default: where the login ended, or was first used)')
    .option('--until <selector>', 'what that page shows while it is logged in, such as "text=Sign out"')
    .option('--browser <path>', 'the browser (default: CHROMIUM, or the installed Chrome, Edge or Chromium)')
    .action(async (names: string[], options: CheckOptions) => (await import('./check.js')).check(names, options));

  program.command('why <name>')
    .description('Say when a login last worked, what ended it, and how to fix it')
    .action((name: string) => why(name).catch((error: unknown) => throwWithSimilar(name, error)));
}
