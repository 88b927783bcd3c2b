// Adds similar names to the error for a login that does not exist.

import { distance } from 'fastest-levenshtein';
import { PSPError } from '../../errors.js';
import { bodyWith } from '../../history.js';
import { Transport } from '../../transport.js';

const MAX_SUGGESTIONS = 3;
/** A page has 1,000 sessions. */
const MAX_PAGES = 10;
const TIMEOUT_MS = 3_000;

async function someNames(): Promise<string[]> {
  const transport = new Transport({ timeoutMs: TIMEOUT_MS, attempts: 3 });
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

/** Throws the error again. If the login is missing, the message has similar names, as far as the key may list them. */
export async function throwWithSimilar(name: string, error: unknown): Promise<never> {
  if (error instanceof PSPError && error.code === 'session_not_found') {
    const similar = closest(name, await someNames().catch(() => []));
    if (similar.length > 0) error.message = `No login is named "${name}". Similar names: ${similar.join(', ')}.`;
  }
  throw error;
}
