// The commands that show why a login does not work, and that undo a save or a deletion.

import type { Command } from 'commander';
import { forgetCookie, printTreatments } from './credentials.js';
import { printTable } from './files/output.js';
import { throwWithSimilar } from './files/similar.js';
import { explain } from './mcp/views.js';
import { connect, say } from './terminal.js';

async function status(name: string): Promise<void> {
  const { sites, lock } = await connect().status(name);
  printTable(['SITE', 'HEALTH', 'REASON'], Object.entries(sites).map(([site, it]) => [site, it.health, explain(it)]));
  await printTreatments(name);
  if (lock) say(`Locked by "${lock.holder}" until ${lock.expires}.`);
}

async function history(name: string): Promise<void> {
  printTable(['VERSION', 'CHANGED', 'BY', 'SITES', 'GOOD FOR'], (await connect().history(name)).map((it) =>
    [it.version, it.changed ?? it.written ?? '', it.by?.name ?? '', it.sitesChanged?.join() ?? '', it.goodFor.join()]));
}

async function rollback(name: string, options: { to: string; sites?: string[]; force?: boolean }): Promise<void> {
  const { to, ...rest } = options;
  const { version, restored, withoutGood } = await connect().rollback(name, to, rest);
  const sites = Object.entries(restored).map(([site, from]) => `${site} from ${from}`);
  say(`${sites.length > 0 ? `Restored ${sites.join(', ')}` : 'No site has changed'} (version ${version}).`);
  if (withoutGood.length > 0) say(`warning: No good version, so not restored: ${withoutGood.join(', ')}.`);
}

async function remove(name: string): Promise<void> {
  await connect().delete(name);
  say(`Deleted "${name}". \`undelete\` brings it back.`);
}

async function undelete(name: string): Promise<void> {
  await connect().undelete(name);
  say(`"${name}" is back.`);
}

/** Adds the commands to the program. */
export function register(program: Command): void {
  const add = <Options>(word: string, description: string, run: (name: string, options: Options) => Promise<void>) =>
    program.command(`${word} <NAME>`).description(description).action((name: string, options: Options) =>
      run(name, options).catch((error: unknown) => throwWithSimilar(name, error)));
  const list = (text: string, earlier: string[] = []) => [...earlier, ...text.split(',')];
  add('status', 'Show the health of each site of a login, and how agents treat its credentials', status);
  program.command('forget <NAME> <COOKIE>')
    .description('Remove what agents have stored about a cookie, such as the mark that it is shared')
    .action((name: string, cookie: string) =>
      forgetCookie(name, cookie).catch((error: unknown) => throwWithSimilar(name, error)));
  add('history', 'List the versions of a login', history);
  add('rollback', 'Restore an earlier version of a login', rollback)
    .requiredOption('--to <TO>', 'last-good, a version, or a time such as "2h ago"')
    .option('--sites <SITES>', 'only these sites, separated by commas', list)
    .option('--force', 'also restore a refresh token that is spent');
  add('rm', 'Delete a login', remove);
  add('undelete', 'Bring back a deleted login', undelete);
}
