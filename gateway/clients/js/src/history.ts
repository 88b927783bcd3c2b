// The requests for a login's versions and for a rollback, and how their answers are read.

import { invalid, members, unexpected } from './errors.js';
import type { RollbackOptions, StoredVersion } from './history-types.js';
import { hostsIn } from './sharing/options.js';
import type { Answer, Request } from './transport.js';

/** A version, or an entity tag with the id of its session. */
export const VERSION = /^(?:W\/)?"?(\d+\.\d+)[-\w]*(?:@([-\da-f]+))?"?$/;
const OTHER_SESSION = 'The etag may be of another session: a name that is deleted and saved again is a new session. ' +
  'Choose a version from `history`.';

/** The body of an answer. One without this list or object is not from PSP Edge. */
export function bodyWith<Body>(answer: Answer, member: keyof Body & string): Body {
  const body = members(answer.text);
  if (typeof body[member] !== 'object' || body[member] === null) throw unexpected(answer.node, answer.status);
  return body as Body;
}

export function versionsIn(answer: Answer): StoredVersion[] {
  // An older server lacks these members, and the current version.
  type Listed = Omit<StoredVersion, 'goodFor' | 'daily'>;
  const { current, revisions } = bodyWith<{ current?: Listed; revisions: Listed[] }>(answer, 'revisions');
  const all = current ? [current, ...revisions] : revisions;
  return all.map((listed) => ({ goodFor: [], daily: false, ...listed, current: listed === current }));
}

export function changesRequest(name: string, version: unknown, options: { since?: string }): Request {
  const [, bare, id] = VERSION.exec(typeof version === 'string' ? version : '') ?? [];
  if (bare === undefined) throw invalid('The second argument of `changes` must be a version, as "1.7", or an etag.');
  const query = options.since === undefined ? undefined : { since: options.since };
  const advice: Record<string, string> = {};
  if (id) advice.session_not_found = OTHER_SESSION;
  if (options.since?.includes('@')) advice.revision_not_found = OTHER_SESSION;
  return { method: 'GET', name, id, route: `/revisions/${bare}/changes`, query, advice };
}

export function rollbackRequest(name: string, to: unknown, options: RollbackOptions): Request {
  if (typeof to !== 'string' && !(to instanceof Date && Number.isFinite(to.getTime()))) {
    throw invalid('The second argument of `rollback` must be a Date, or a string: "last-good", "1.7" or "2h ago".');
  }
  const sites = options.sites === undefined ? undefined : hostsIn('sites', options.sites);
  const body = JSON.stringify({ to, sites, force: options.force });
  return { method: 'POST', name, route: '/rollback', headers: { 'Content-Type': 'application/json' }, body };
}
