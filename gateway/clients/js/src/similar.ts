// Finds the names that a user may have meant.

import { distance } from 'fastest-levenshtein';
import { bodyWith } from './history.js';
import type { Transport } from './transport.js';

const MAX_SUGGESTIONS = 3;
/** A page has 1,000 sessions. */
const MAX_PAGES = 10;

async function someNames(transport: Transport): Promise<string[]> {
  const names: string[] = [];
  const query: Record<string, string> = {};
  for (let page = 0; page < MAX_PAGES; page++) {
    const answer = await transport.send({ method: 'GET', api: '/sessions', query });
    const body = bodyWith<{ sessions: { pspName?: string }[]; nextCursor?: string }>(answer, 'sessions');
    names.push(...body.sessions.flatMap(({ pspName }) => pspName ?? []));
    if (!body.nextCursor) break;
    query.cursor = body.nextCursor;
  }
  return names;
}

function closest(name: string, names: string[]): string[] {
  const wanted = name.toLowerCase();
  const allowed = Math.min(wanted.length / 2, 3);
  return names
    .map((other) => ({ other, edits: distance(wanted, other.toLowerCase()) }))
    .filter(({ other, edits }) => edits <= allowed || (wanted.length > 2 && other.toLowerCase().includes(wanted)))
    .sort((one, two) => one.edits - two.edits || one.other.localeCompare(two.other))
    .slice(0, MAX_SUGGESTIONS)
    .map(({ other }) => other);
}

/** A sentence to append to a message. It is empty if the key can list no similar name. */
export async function similarNames(transport: Transport, name: string): Promise<string> {
  const similar = closest(name, (await someNames(transport).catch(() => [])).filter((other) => other !== name));
  return similar.length > 0 ? ` Similar names: ${similar.join(', ')}.` : '';
}
