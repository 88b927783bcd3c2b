// `psp-edge ls`: logins, the last written first.

import type { ListOptions, Summary } from '../../catalog-types.js';
import type { Health } from '../../sharing/types.js';
import { connect, printable, say } from '../terminal.js';
import { print, printTable } from './output.js';

const MAX_SHOWN_SITES = 3;
/** The most urgent first. `unknown` is last, because most such sites have no login. */
export const HEALTHS = ['needs_login', 'ends_soon', 'ok', 'unknown'] as const;

/** The options of the command. */
export interface LsOptions extends ListOptions {
  name?: string;
  limit: number;
  output: 'table' | 'json';
}

/** Orders healths, the most urgent first. */
export function byUrgency(one: Health, other: Health): number {
  return HEALTHS.indexOf(one) - HEALTHS.indexOf(other);
}

function shownSites({ health, expired }: Summary): string {
  if (expired) return 'expired';
  const sites = Object.entries(health).sort(([, one], [, other]) => byUrgency(one, other));
  const others = sites.length > MAX_SHOWN_SITES ? [`+${sites.length - MAX_SHOWN_SITES}`] : [];
  return [...sites.slice(0, MAX_SHOWN_SITES).map((site) => site.join(':')), ...others].join();
}

/** Prints the newest logins that match the filters. */
export async function listLogins({ tag, site, health, name, limit, output }: LsOptions): Promise<void> {
  const all = (await connect().list({ tag, site, health }))
    .filter((session) => name === undefined || session.label === name || session.name === name.replace(/^@/, ''))
    .sort((one, other) => other.updated.localeCompare(one.updated));
  const sessions = all.slice(0, limit);
  if (all.length > limit) say(`These are the newest ${limit} of ${all.length} logins. --limit shows more.`);
  if (output === 'json') {
    // The members have the meanings of the HTTP API and of `pspd session ls`.
    const listed = sessions.map(({ name: pspName, label, ...rest }) => ({ pspName, name: label, ...rest }));
    return print(printable(JSON.stringify({ count: listed.length, total: all.length, sessions: listed })));
  }
  printTable(['NAME', 'TAGS', 'VERSION', 'BYTES', 'UPDATED', 'USED', 'SITES'], sessions.map((session) => [
    session.name ?? `(${session.id})`, session.tags.join(), session.version, String(session.size), session.updated,
    session.lastUsed ?? '', shownSites(session),
  ]));
}
