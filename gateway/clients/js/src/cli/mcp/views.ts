// What a model sees of logins. Each view picks its members, and bounds its lists and texts. Descriptions and the names
// of cookies and storage entries are left out: people and sites put secrets there, too.

import type { SiteHealth, Status, Summary } from '../../catalog-types.js';
import type { StoredVersion } from '../../history-types.js';
import { REASONS } from '../../sharing/reasons.js';
import { byUrgency } from '../files/list.js';

/** The most sites and tags in a row of a list. */
const MAX_IN_ROW = 8;
const MAX_TEXT = 128;
/** The most JSON of one list. Clients refuse or cut long answers. */
const MAX_LIST_CHARACTERS = 20_000;

/** The first rows that fit an answer. */
export function fitting<Row>(rows: Row[]): Row[] {
  let length = 0;
  return rows.filter((row) => (length += JSON.stringify(row).length + 1) <= MAX_LIST_CHARACTERS);
}

/** A page of the named logins, in the order of their names. */
export function listView(all: Summary[], page: { nameContains?: string; after?: string; limit: number }): object {
  const part = page.nameContains?.toLowerCase() ?? '';
  const named = all.filter((login): login is Summary & { name: string } => !!login.name?.toLowerCase().includes(part));
  const rest = named.filter(({ name }) => name > (page.after ?? '')).sort((a, b) => (a.name < b.name ? -1 : 1));
  const logins = fitting(rest.slice(0, page.limit).map(({ name, tags, health, updated, expired }) => {
    const sites = Object.entries(health).sort(([, one], [, other]) => byUrgency(one, other));
    return {
      name,
      ...(expired ? { expired } : { sites: Object.fromEntries(sites.slice(0, MAX_IN_ROW)) }),
      moreSites: sites.slice(MAX_IN_ROW).length || undefined,
      tags: tags.slice(0, MAX_IN_ROW).map((tag) => tag.slice(0, MAX_TEXT)),
      updated,
    };
  }));
  return { total: named.length, logins, nextAfter: logins.length < rest.length ? logins.at(-1)?.name : undefined };
}

/** The reason for a site's health, in words. */
export function explain({ health, reason, reported }: SiteHealth): string {
  if (health === 'needs_login') {
    if (reason === 'end' || reason === 'interrupted') return REASONS[reason];
    return REASONS.reported;
  }
  if (health === 'ends_soon') return 'its cookies and tokens expire within a day';
  if (health === 'unknown' && reason === 'reported') return 'an agent may have been logged out';
  if (health === 'unknown') return 'there is no report, and no known end: open the site to find out';
  if (reason === 'reported') return `it was last seen working at ${reported}`;
  return 'it has not expired yet, but is unconfirmed';
}

/** The sites of a login with the reason for their health, the most urgent first. */
export function statusView({ version, sites, lock }: Status): object {
  const all = Object.entries(sites).sort(([, one], [, other]) => byUrgency(one.health, other.health));
  const shown = fitting(all.map(([site, state]) =>
    ({ site, health: state.health, reason: explain(state), ends: state.ends, reported: state.reported })));
  const locked = lock && { holder: lock.holder, expires: lock.expires };
  return { version, sites: shown, moreSites: all.length - shown.length || undefined, lock: locked };
}

/** The versions of a login, the newest first. */
export function historyView(all: StoredVersion[]): object {
  const versions = fitting(all.map(({ version, current, changed, written, by, sitesChanged, goodFor, ...rest }) => ({
    version, current, changed: changed ?? written, by: by?.name.slice(0, MAX_TEXT) || undefined, sitesChanged,
    goodFor: goodFor.slice(0, MAX_IN_ROW), rolledBackTo: rest.rolledBackTo,
  })));
  return { versions, moreVersions: all.length - versions.length || undefined };
}
