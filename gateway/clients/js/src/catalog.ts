// What is known about logins apart from their content: lists, health, tags, expiry, and keys for one of them.

import type { ListOptions, SiteHealth, Status, Summary } from './catalog-types.js';
import { members, unexpected } from './errors.js';
import { bodyWith } from './history.js';
import { checkOptions, hostsIn } from './sharing/options.js';
import type { Transport } from './transport.js';

/** A page has up to 1,000 sessions. */
const MAX_PAGES = 100_000;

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
  checkOptions(options, { tag: 'string', site: 'string', health: 'string' });
  const query: Record<string, string> = {};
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
  const shown = Object.entries(sites).map(([site, { health, reason, ends, reported, stored }]): [string, SiteHealth] =>
    [site, { health, reason, ends, reported, stored }]);
  return { id, version, sites: Object.fromEntries(shown), lock };
}
