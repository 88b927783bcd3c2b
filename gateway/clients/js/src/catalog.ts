// What is known about logins apart from their content: lists, health, tags, expiry, and keys for one of them.

import { conditionOf } from './arguments.js';
import type {
  KeyOptions, ListOptions, SessionKey, SiteHealth, Status, Summary, UpdateOptions, Updated,
} from './catalog-types.js';
import { PSPError, amend, hasCode, invalid, members, unexpected } from './errors.js';
import { etagOf, strings } from './forms.js';
import { bodyWith } from './history.js';
import { hostsIn } from './sharing/options.js';
import type { Transport } from './transport.js';

/** A page has up to 1,000 sessions. */
const MAX_PAGES = 100_000;
const JSON_TYPE = { 'Content-Type': 'application/json' };
const ISO_TIME = /^\d{4}-\d\d-\d\d(T[\d:.]+(Z|[+-]\d\d:\d\d))?$/;

type Listed = Omit<Summary, 'health'> & Partial<Pick<Summary, 'health'>> &
  { name: string; pspName?: string; timestamps?: { expires?: string | null } };

function summaryOf(listed: Listed): Summary {
  const { id, description, tags, health = {}, version, created, updated, lastUsed, expired, size } = listed;
  const { pspName: name, name: label, cookieCount, originCount, domains } = listed;
  const expires = listed.timestamps?.expires ?? undefined;
  return {
    name, id, label, description, tags, health, version, created, updated, lastUsed, expires, expired, size,
    cookieCount, originCount, domains,
  };
}

export async function list(transport: Transport, options: ListOptions): Promise<Summary[]> {
  const query: Record<string, string> = {};
  if (options.tag === '') throw invalid('`tag` is empty: name a tag, or leave the option out.');
  if (options.tag !== undefined) query.tag = options.tag;
  if (options.site !== undefined) query.site = hostsIn('site', [options.site]).join();
  if (options.health !== undefined) query.health = options.health;
  // By id, because a session that moves between regions can be in two pages.
  const found = new Map<string, Summary>();
  for (let page = 1; ; page++) {
    const answer = await transport.send({ method: 'GET', api: '/sessions', query });
    const { sessions, nextCursor } = bodyWith<{ sessions: Listed[]; nextCursor?: string }>(answer, 'sessions');
    for (const listed of sessions) found.set(listed.id, summaryOf(listed));
    if (!nextCursor) return [...found.values()];
    if (nextCursor === query.cursor || page === MAX_PAGES) throw unexpected(answer.node, answer.status);
    query.cursor = nextCursor;
  }
}

export async function status(transport: Transport, name: string): Promise<Status> {
  const answer = await transport.send({ method: 'GET', name, route: '/sites' });
  const { id, version, sites = {}, lock } = members(answer.text) as Partial<Status>;
  if (id === undefined || version === undefined) throw unexpected(answer.node, answer.status);
  const shown = Object.entries(sites).map(([site, { health, reason, ends, reported, worked, stored }]) =>
    [site, { health, reason, ends, reported, stored, ...(worked && { worked }) }] as [string, SiteHealth]);
  return { id, version, sites: Object.fromEntries(shown), lock };
}

function endOf(expires: Date | string): string | null {
  if (expires === 'never') return null;
  const end = new Date(typeof expires === 'string' && !ISO_TIME.test(expires) ? NaN : expires);
  if (!(end.getUTCFullYear() <= 9999)) {
    throw invalid('`expires` must be a valid Date, a time with a zone, as "2030-01-31T12:00:00Z", or "never".');
  }
  if (end.getTime() <= Date.now()) {
    throw invalid(`\`expires\` is ${end.toISOString()}, which would end the login at once: pass a future time.`);
  }
  return end.toISOString();
}

/** The merge patch for tags and expiry, if one of them is given. */
export function patchOf({ tags, expires }: UpdateOptions): string | undefined {
  if (tags === undefined && expires === undefined) return undefined;
  if (tags && (tags.length > 64 || tags.some((tag) => !tag || Buffer.byteLength(tag) > 256))) {
    throw invalid('`tags` is invalid: a list finds at most 64 tags, of 1 to 256 bytes.');
  }
  return JSON.stringify({ tags, ...(expires !== undefined && { timestamps: { expires: endOf(expires) } }) });
}

export async function update(transport: Transport, name: string, body: string, ifMatch?: string): Promise<Updated> {
  const headers = { ...conditionOf({ ifMatch }), ...JSON_TYPE, Prefer: 'return=minimal, skip-unchanged' };
  const answer = await transport.send({ method: 'PATCH', name, headers, body });
  return { etag: etagOf(answer), warnings: strings(members(answer.text).warnings) };
}

/** Sets tags and expiry after a save: the forms of tools have no place for them. */
export async function updateSaved(transport: Transport, name: string, body: string, etag: string): Promise<Updated> {
  try {
    return await update(transport, name, body, etag).catch(async (error: unknown) => {
      if (!hasCode(error, 'version_mismatch')) throw error;
      // The new tag would let the caller overwrite a save that it has not seen.
      return { ...(await update(transport, name, body)), etag };
    });
  } catch (error) {
    if (error instanceof PSPError) amend(error, 'The login was saved; set its tags and expiry with `update`.');
    throw error;
  }
}

export async function createKey(transport: Transport, name: string, options: KeyOptions): Promise<SessionKey> {
  const body = JSON.stringify(options);
  const answer = await transport.send({ method: 'POST', name, route: '/keys', headers: JSON_TYPE, body });
  const { key, id, role, expires } = members(answer.text);
  if (typeof key !== 'string') throw unexpected(answer.node, answer.status);
  return { key, id, role, expires } as SessionKey;
}
