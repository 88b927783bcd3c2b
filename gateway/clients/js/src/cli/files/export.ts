// `psp-edge export`: writes each login to a file, after it has said what that costs.

import { access, constants, mkdir, readFile, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Summary } from '../../catalog-types.js';
import { list } from '../../catalog.js';
import { PSPError, hasCode, invalid } from '../../errors.js';
import { bodyWith } from '../../history.js';
import { checkName } from '../../names.js';
import type { Transport } from '../../transport.js';
import { ask, hasTerminal, say } from '../terminal.js';
import { PatientTransport, runBatch } from './batch.js';
import { type Invoice, dollars, mostAdded } from './cost.js';
import { TEMPORARY, reasonOf, writePrivate } from './disk.js';
import { fileOf } from './file-names.js';
import { Journal, sha256Of } from './journal.js';
import { counted } from './output.js';
import { versionOf, warningsOf } from './sessions.js';

const JOURNAL = '.psp-export.jsonl';

/** The options of the command. */
export interface ExportOptions {
  format: string;
  tag?: string;
  site?: string;
  replace?: boolean;
  yes?: boolean;
  dryRun?: boolean;
}

interface Line {
  file: string;
  sha256: string;
  id: string;
  version: string;
  format: string;
}

/** What a session's file needs. An export has not written the content of a `foreign` one. */
type State = 'due' | 'done' | 'foreign';

async function stateOf(path: string, lines: Line[], session: Summary, options: ExportOptions): Promise<State> {
  let sha256: string | undefined;
  try {
    sha256 = sha256Of(await readFile(path));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 'due';
  }
  const written = lines.filter((line) => line.sha256 === sha256);
  const isCurrent = ({ id, version, format }: Line) =>
    id === session.id && version === session.version && format === options.format;
  if (written.some(isCurrent)) return 'done';
  return written.length > 0 || options.replace ? 'due' : 'foreign';
}

/** Says what reading these sessions costs, and returns whether it is certainly free. */
async function announce(transport: Transport, sessions: Summary[]): Promise<boolean> {
  const month = new Date().toISOString().slice(0, 7);
  const idle = sessions.filter(({ updated, lastUsed }) => updated < month && (lastUsed ?? '') < month).length;
  let cost: number | undefined = 0;
  try {
    const answer = idle > 0 && (await transport.send({ method: 'GET', api: `/invoices/${month}` }));
    if (answer) cost = mostAdded(bodyWith<Invoice>(answer, 'pricing'), idle);
  } catch (error) {
    if (!hasCode(error, 'forbidden', 'invoice_not_found', 'tenant_not_found')) throw error;
    cost = undefined;
  }
  const bytes = sessions.reduce((sum, { size }) => sum + size, 0);
  say(`To read: ${counted(sessions.length, 'login')}, ${counted(bytes, 'byte')}. Not yet active this month: ${idle}.`);
  say(cost === undefined
    ? 'What this adds to the invoice is unknown: this key cannot read the prices.'
    : `This adds at most ${dollars(cost)} to this month's invoice.`);
  return cost === 0;
}

async function confirm(): Promise<void> {
  if (hasTerminal() && /^y(es)?$/i.test((await ask('Export? [y/N] ')) ?? '')) return;
  throw invalid('Nothing was exported. --yes accepts the cost.');
}

/** Exports the logins whose files are missing or outdated. */
export async function exportFolder(folder: string, options: ExportOptions): Promise<void> {
  const { format, tag, site } = options;
  const unusable = (error: NodeJS.ErrnoException): never => {
    throw invalid(`Cannot use the folder ${folder}: ${reasonOf(error)}.`);
  };
  const present: string[] = await readdir(folder)
    .catch((error: NodeJS.ErrnoException) => (error.code === 'ENOENT' ? [] : unusable(error)));
  const transport = new PatientTransport({});
  const listed = await list(transport, { tag, site });
  if (listed.length === 0 && (tag ?? site) !== undefined) {
    const message = 'No login has this tag or site, so nothing was exported. `psp-edge ls` shows tags and sites.';
    throw new PSPError(message, { code: 'session_not_found' });
  }
  if (!present.includes(JOURNAL) && listed.length > 1 && listed.some(({ name }) => name === folder.replace(/^@/, ''))) {
    throw invalid(`"${folder}" is a login, but \`export\` writes all logins to a folder. ` +
      `For this one, run \`load ${folder} FILE\`; for all, \`export ./${folder}\`.`);
  }
  const journal = new Journal<Line>(join(folder, JOURNAL), 'file');
  const items = [];
  for (const session of listed.filter(({ expired }) => !expired)) {
    // A name becomes a part of a path.
    checkName(session.name ?? session.id);
    const file = fileOf(session, format);
    const state = await stateOf(join(folder, file), journal.lines.get(file) ?? [], session, options);
    items.push({ session, file, state });
  }
  if (items.length < listed.length) say(`Left out: ${counted(listed.length - items.length, 'expired login')}.`);
  const files = new Set(items.map(({ file }) => file));
  const stale = present.filter((file) => journal.lines.has(file) && !files.has(file)).length;
  if (stale > 0) say(`Kept: ${counted(stale, 'file')} of an earlier export, no longer listed.`);
  const isFree = await announce(transport, items.filter(({ state }) => state === 'due').map(({ session }) => session));
  if (options.dryRun) return;
  if (!isFree && !options.yes) await confirm();
  try {
    await mkdir(folder, { recursive: true, mode: 0o700 });
    // Reads are billed, so none begins for a folder that cannot be written.
    await access(folder, constants.W_OK);
    for (const file of present.filter((entry) => TEMPORARY.test(entry))) await rm(join(folder, file), { force: true });
  } catch (error) {
    unusable(error as Error);
  }
  const query = { format, ...(format === 'playwright' && { whole: 'true' }) };
  await runBatch('exported', items, async ({ session: { id, name }, file, state }) => {
    if (state === 'done') return 'done already';
    if (state === 'foreign') throw new Error('The file is not from an export, or edited. --replace overwrites it.');
    const answer = await transport.send({ method: 'GET', id, name, query });
    journal.append({ file, sha256: sha256Of(answer.text), id, version: versionOf(answer), format });
    await writePrivate(join(folder, file), answer.text);
    return { warnings: warningsOf(answer) };
  });
}
