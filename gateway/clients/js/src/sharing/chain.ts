// The stored answers of a site as a chain of tokens: which one each has spent, and which is the newest. It has no I/O.

import { createHash } from 'node:crypto';
import { SPENT_HEADER, type SiteAnswer, type StoredAnswer } from './answers.js';
import { type SiteRequest, issuedTokens, sentTokens } from './tokens.js';

/** The Python package computes the same hash. */
function hashOf(tokens: string[]): string {
  return createHash('sha256').update([...new Set(tokens)].sort().join('\n')).digest('hex');
}

/** An answer as it is stored: with its time, and with the hash of the token that it has replaced. */
export function stamped(answer: SiteAnswer, request: SiteRequest, nowMs: number): SiteAnswer {
  const [sent, issued, headers] = [sentTokens(request), issuedTokens(answer), [...answer.headers]];
  if (!headers.some(({ name }) => name === 'date')) {
    headers.push({ name: 'date', value: new Date(nowMs).toUTCString() });
  }
  if (sent.length > 0 && issued.length > 0 && !sent.some((token) => issued.includes(token))) {
    headers.push({ name: SPENT_HEADER, value: hashOf(sent) });
  }
  return { ...answer, headers };
}

/** The generation of a request whose token a stored answer has replaced. */
export function spentAt(stored: StoredAnswer[], request: SiteRequest): number | undefined {
  const hash = hashOf(sentTokens(request));
  const answer = stored.find(({ headers }) => headers?.some((it) => it.name === SPENT_HEADER && it.value === hash));
  return answer && answer.generation - 1;
}

/** Whether a joined answer has the last token that its parts have issued. A later `null` can hide that one. */
export function hasNewestToken(joined: SiteAnswer, parts: SiteAnswer[]): boolean {
  const issued = parts.map((part) => issuedTokens({ ...part, headers: part.headers ?? [] }));
  return (issued.findLast((tokens) => tokens.length > 0) ?? []).every((token) => issuedTokens(joined).includes(token));
}
