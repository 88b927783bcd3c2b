// The commands for files: `ls`, `save`, `load`, `import` and `export`. Their options are those of `pspd session`.

import { type Command, InvalidArgumentError, Option } from 'commander';
import { type ExportOptions, exportFolder } from './export.js';
import { type ImportOptions, importFolder } from './import.js';
import { HEALTHS, listLogins } from './list.js';
import { loadFile, saveFile } from './single.js';

const EXIT_GRACE_MS = 1_000;
const FILE_FORMATS = ['psp', 'playwright', 'puppeteer', 'selenium', 'cdp', 'netscape'];
const FORMATS = [...FILE_FORMATS, 'cookie-header'];

function several(value: string, earlier: string[] = []): string[] {
  return [...earlier, value];
}

/** A filter that is dropped would select other logins than the user meant. */
function filter(value: string, earlier?: string): string {
  if (value === '' || earlier !== undefined) throw new InvalidArgumentError('Give it once, and not empty.');
  return value;
}

function count(value: string): number {
  if (!/^[1-9]\d*$/.test(value)) throw new InvalidArgumentError('Use a whole number above 0.');
  return Number(value);
}

function version(value: string): string {
  if (!/^"?\d+\.\d+[-@\w]*"?$/.test(value)) throw new InvalidArgumentError('Use a version that `ls` shows, as 1.7.');
  return value.replaceAll('"', '');
}

/** A request that was given up would keep the process alive. */
function exitSoon(error: unknown): never {
  setTimeout(() => process.exit(), EXIT_GRACE_MS).unref();
  throw error;
}

/** Adds the commands to the program. */
export function register(program: Command): void {
  program.command('ls').alias('list')
    .description('List logins with the health of their sites, the last written first')
    .option('--tag <TAG>', 'only logins with this tag', filter)
    .option('--name <NAME>', 'only logins with this name or text for display', filter)
    .option('--site <SITE>', 'only logins of this site', filter)
    .addOption(new Option('--health <HEALTH>', 'only logins with a site of this health').choices(HEALTHS))
    .option('--limit <LIMIT>', 'the most logins to show', count, 100)
    .addOption(new Option('--newest').hideHelp())
    .addOption(new Option('-o, --output <FORM>', 'json for scripts').choices(['table', 'json']).default('table'))
    .action(listLogins);
  program.command('save')
    .description("Save a file as the login of a name, and print the session's id")
    .argument('<NAME>')
    .argument('<FILE>', 'a storage state, cookies.txt, a HAR or another form; - for standard input')
    .addOption(new Option('--if-absent', 'only if the name is free').conflicts('ifMatch'))
    .option('--if-match <VERSION>', 'only if the session has this version', version)
    .addOption(new Option('--format <FORMAT>', 'the form of the file; it is detected otherwise').choices(FORMATS))
    .option('--url <URL>', 'the address that a Cookie header is for')
    .option('--name <TEXT>', 'a text for display')
    .option('--tag <TAG>', 'add a tag; can be repeated', several)
    .addOption(new Option('-o, --output <FORM>', 'also print version and warnings').choices(['json']))
    .action(saveFile);
  program.command('load')
    .description('Print a login, or write it to a file')
    .argument('<NAME>')
    .argument('[FILE]')
    .addOption(new Option('--format <FORMAT>', 'the form').choices(FORMATS).default('playwright'))
    .option('--url <URL>', 'for cookie-header and selenium: the address of the request or page')
    .option('--playwright-version <VERSION>', 'convert IndexedDB for this version of Playwright')
    .option('--replace', 'overwrite a file that has no login')
    .action(loadFile);
  program.command('import')
    .description('Save each file of a folder under its name. Run it again to go on after an interruption')
    .argument('<FOLDER>')
    .option('--replace', 'overwrite the logins of names that are taken')
    .option('--tag <TAG>', 'add a tag to each login; can be repeated', several)
    .action((folder: string, options: ImportOptions) => importFolder(folder, options).catch(exitSoon));
  program.command('export')
    .description('Write each login to a file of a folder. It says first what that costs')
    .argument('<FOLDER>')
    .addOption(new Option('--format <FORMAT>', 'only psp keeps everything').choices(FILE_FORMATS).default('psp'))
    .option('--tag <TAG>', 'only logins with this tag', filter)
    .option('--site <SITE>', 'only logins of this site', filter)
    .option('--replace', 'overwrite files that no export has written')
    .option('-y, --yes', 'accept the cost')
    .option('--dry-run', 'only say what it would read and cost')
    .action((folder: string, options: ExportOptions) => exportFolder(folder, options).catch(exitSoon));
}
