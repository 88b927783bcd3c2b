// The arguments of `login`, `open` and `browser`.

import { type Command, InvalidArgumentError, Option } from 'commander';
import { invalid } from '../errors.js';
import type { BrowserOptions } from './browser.js';
import type { HostedOptions } from './hosted/index.js';
import type { KeepOptions } from './kept-login.js';
import type { LoginOptions } from './login.js';

const EXIT_GRACE_MS = 1_000;
const HOSTED_OPTIONS = [
  new Option('--downloads <folder>', 'with --hosted: for clients that set no download folder (default: ~/Downloads)'),
  new Option('--create', 'with --hosted: start with an empty login if the name does not exist'),
  new Option('--all-sites', 'with --hosted: save every site that changes'),
  new Option('--idle-seconds <seconds>', "with --hosted: the idle limit, or 0 (default: the tenant's)").argParser(
    seconds,
  ),
];

/** A request that still waits for a lock or a login would keep the process alive. */
function exitSoon(): void {
  setTimeout(() => process.exit(), EXIT_GRACE_MS).unref();
}

function port(text: string): number {
  if (!/^\d{1,5}$/.test(text) || Number(text) > 65_535) throw new InvalidArgumentError('Use 0 to 65535.');
  return Number(text);
}

function seconds(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new InvalidArgumentError('Use whole seconds.');
  return Number(text);
}

function list(text: string, earlier: string[] = []): string[] {
  return [...earlier, ...text.split(/[,\s]+/).filter(Boolean)];
}

/** The options of the commands that share a login with other agents. */
function withSharingOptions(command: Command): Command {
  return withCommonOptions(command, 'those of the login')
    .option('--separate <cookies>', 'the cookies of which each agent keeps its own, separated by commas', list)
    .option('--rotating <cookies>', 'the cookies that the site spends, and that agents must share', list);
}

function withCommonOptions(command: Command, defaultSites: string): Command {
  return command
    .option('--sites <sites>', `the sites to save, separated by commas (default: ${defaultSites})`, list)
    .option('--refresh <glob>', 'the URL of a refresh that is not recognized automatically, such as "**/api/session"')
    .option('--browser <path>', 'the browser (default: CHROMIUM, or the installed Chrome, Edge or Chromium)');
}

async function browser(name: string, command: string[], options: BrowserOptions & HostedOptions): Promise<void> {
  if (options.hosted) return (await import('./hosted/index.js')).hostedBrowser(name, command, options);
  const misplaced = HOSTED_OPTIONS.find((option) => option.attributeName() in options);
  if (misplaced) throw invalid(`${misplaced.long} needs --hosted.`);
  return (await import('./browser.js')).browser(name, command, options);
}

/** Adds the commands that start a browser. */
export function register(program: Command): void {
  withCommonOptions(program.command('login <name> [url]'), 'ask; without a terminal, that of the URL')
    .description('Log in by hand in a new window, and save the login. The URL defaults to the stored page')
    .option(
      '--until <selector>',
      'save, without a question, as soon as a page shows this, such as "text=Sign out" ' +
        '(default: the one stored for this host)',
    )
    .option('--renew-providers', 'with --sites, also save the stored sites through which the login leads')
    .addOption(
      new Option(
        '--in <browser>',
        'log in in a private window of your running browser: chrome, edge, chromium, or a user data folder',
      ).conflicts(['browser', 'fromCdp', 'fromFile']),
    )
    .option('--lend <sites>', "with --in, lend these identity providers' cookies to that window without asking", list)
    .addOption(new Option('--from-cdp <address>', 'take the sites from a running browser').conflicts('browser'))
    .addOption(
      new Option('--from-file <file>', 'take the sites from the file that a failed save has left').conflicts([
        'until',
        'browser',
        'fromCdp',
        'renewProviders',
      ]),
    )
    .action(async (name: string, url: string | undefined, options: LoginOptions) =>
      (await import('./login.js')).login(name, url, options).finally(exitSoon),
    );

  withSharingOptions(program.command('open <name> [url]'))
    .description('Open a window with a login, and save it back')
    .action(async (name: string, url: string | undefined, options: KeepOptions) =>
      (await import('./open.js')).open(name, url, options).finally(exitSoon),
    );

  const browserCommand = withSharingOptions(program.command('browser <name> [command...]'))
    .summary('Keep a logged-in browser for agents, with a CDP address')
    .description(
      'Keep a logged-in browser for agents, and print its CDP address. With a command, run that with the ' +
        'address for {cdp} and in PSP_CDP_URL. Every program that reaches the address can read the login.',
    )
    .usage('[options] <name> [-- command ... {cdp}]')
    .option('--port <port>', 'the port on 127.0.0.1 (default: a free one)', port)
    .option('--headed', 'show the window')
    .addOption(
      new Option('--tabs <mode>', 'which tabs each connection sees (default: own, or shared with a command)').choices([
        'own',
        'shared',
      ]),
    )
    .addOption(
      new Option('--hosted', "use the cluster's browser, and carry uploads and downloads").conflicts([
        'headed',
        'browser',
        'sites',
        'refresh',
        'separate',
        'rotating',
      ]),
    )
    .action((...given: Parameters<typeof browser>) => browser(...given).finally(exitSoon));
  for (const option of HOSTED_OPTIONS) browserCommand.addOption(option);
}
