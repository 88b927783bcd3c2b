// The arguments of `check`, `schedule` and `why`.

import { type Command, InvalidArgumentError, Option } from 'commander';
import type { CheckOptions } from './check.js';
import { throwWithSimilar } from './files/similar.js';
import { type ScheduleOptions, schedule } from './schedule.js';
import { why } from './why.js';

const UNIT_SECONDS: Record<string, number> = { s: 1, m: 60, h: 3_600, d: 86_400 };

function seconds(text: string): number {
  const [, count, unit = ''] = /^([\d.]+) ?(s|sec|second|m|min|minute|h|hour|d|day)s?(?<!ms)$/i.exec(text) ?? [];
  return Number(count) * (UNIT_SECONDS[unit.charAt(0).toLowerCase()] ?? NaN);
}

function between(least: string, most: string): (text: string) => number {
  return (text) => {
    if (seconds(text) >= seconds(least) && seconds(text) <= seconds(most)) return Math.round(seconds(text));
    throw new InvalidArgumentError(`Use ${least} to ${most} with a unit, such as 10m.`);
  };
}

/** Adds the commands to the program. */
export function register(program: Command): void {
  program.command('check [names...]')
    .summary('Visit logins, to learn their health and keep them alive')
    .description('Visit logins, let them refresh, save them, and report their health. "qa.*" stands for a pool. ' +
      'Without a name, visit all.')
    .option('--every <time>', 'repeat until stopped, such as every 10m or 6h', between('1s', '7d'))
    .option('--url <url>', 'the page to visit from now on (default: where the login ended, or was first used)')
    .option('--until <selector>', 'what that page shows while it is logged in, such as "text=Sign out"')
    .option('--context <json>', 'options for a gate in front of the site, such as extraHTTPHeaders: JSON, or its file')
    .option('--browser <path>', 'the browser (default: CHROMIUM, or the installed Chrome, Edge or Chromium)')
    .action(async (names: string[], options: CheckOptions) => (await import('./check.js')).check(names, options));

  program.command('schedule <name>')
    .summary('Let the cluster check a login and keep it alive')
    .description('Let the cluster check a login in a hosted browser. Without an option, show the schedule.')
    .option('--every <time>', 'check now, and then at this interval, from 5m to 30d', between('5m', '30d'))
    .addOption(new Option('--off', 'end the schedule').conflicts('every'))
    .addOption(new Option('--now', 'check once, and wait for the result').conflicts(['every', 'off']))
    .action((name: string, options: ScheduleOptions) =>
      schedule(name, options).catch((error: unknown) => throwWithSimilar(name, error)));

  program.command('why <name>')
    .description('Say when a login last worked, what ended it, and how to fix it')
    .action((name: string) => why(name).catch((error: unknown) => throwWithSimilar(name, error)));
}
