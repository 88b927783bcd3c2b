// The stored answers of a site as a chain of tokens: which one each has spent, and which is the newest. It has no I/O.

import { createHash } from 'node:crypto';
import type { StorageState } from '../types.js';
import { SPENT_HEADER, type SiteAnswer, type StoredAnswer } from './answers.js';
import { type SiteRequest, hasValues, issuedTokens, replacedTokens, sentTokens } from './tokens.js';

/** It begins the list of spent tokens that the storage did not show. Each answer passes the list on to the next. */
const HIDDEN = 'hidden ';
/** The list keeps so many of its oldest and of its newest hashes. */
const HIDDEN_KEPT = 32;
const HIDDEN_DIGITS = 12;
/** It begins the hash of the call that an answer belongs to. Release 0.10.0 neither writes nor reads it. */
const CALL = 'call ';

/** The Python package computes the same hash. */
function hashOf(tokens: string[]): string {
  return createHash('sha256').update([...new Set(tokens)].sort().join('\n')).digest('hex');
}

function hiddenIn(stored: StoredAnswer[]): string[] {
  const list = stored.at(-1)?.headers?.find(({ name, value }) => name === SPENT_HEADER && value.startsWith(HIDDEN));
  return list?.value.split(' ').slice(1) ?? [];
}

/** An answer as it is stored: with its time, and with the hashes of its call and of spent tokens. */
export function stamped(
  answer: SiteAnswer,
  request: SiteRequest,
  { stored, before, nowMs, call }: { stored: StoredAnswer[]; before: StorageState; nowMs: number; call?: string[] },
): SiteAnswer {
  const [spent, hidden, headers] = [replacedTokens(request, answer, before), hiddenIn(stored), [...answer.headers]];
  if (!headers.some(({ name }) => name === 'date')) {
    headers.push({ name: 'date', value: new Date(nowMs).toUTCString() });
  }
  if (call) headers.push({ name: SPENT_HEADER, value: CALL + hashOf(call) });
  if (spent.length > 0) headers.push({ name: SPENT_HEADER, value: hashOf(spent) });
  if (!hasValues(before, spent)) hidden.push(hashOf(spent).slice(0, HIDDEN_DIGITS));
  if (hidden.length > 2 * HIDDEN_KEPT) hidden.splice(HIDDEN_KEPT, 1);
  if (hidden.length > 0) headers.push({ name: SPENT_HEADER, value: HIDDEN + hidden.join(' ') });
  return { ...answer, headers };
}

/** Whether there are stored answers, and all are known to belong to other calls. */
export function isOtherCall(stored: StoredAnswer[], call: string[] | undefined): boolean {
  if (!call || stored.length === 0) return false;
  const own = CALL + hashOf(call);
  return stored.every(({ headers }) =>
    headers?.some(({ name, value }) => name === SPENT_HEADER && value.startsWith(CALL) && value !== own));
}

/** Whether a request has a spent token that a saved state may hide, also if its answer is no longer stored. */
export function hasHiddenSpent(stored: StoredAnswer[], request: SiteRequest): boolean {
  return hiddenIn(stored).includes(hashOf(sentTokens(request)).slice(0, HIDDEN_DIGITS));
}

/** The generation of a request whose token a stored answer has replaced. */
export function spentAt(stored: StoredAnswer[], request: SiteRequest): number | undefined {
  const hash = hashOf(sentTokens(request));
  const answer = stored.find(({ headers }) => headers?.some((it) => it.name === SPENT_HEADER && it.value === hash));
  return answer && answer.generation - 1;
}

/** Whether only the length of a plain `token` in these answers says that they have replaced a request's token. */
export function isSpentByGuess(missed: StoredAnswer[], request: SiteRequest): boolean {
  return spentAt(missed, request) !== undefined && newestTokens(missed).length === 0;
}

function newestTokens(answers: SiteAnswer[]): string[] {
  const issued = answers.map((answer) => issuedTokens({ ...answer, headers: answer.headers ?? [] }));
  return issued.findLast((tokens) => tokens.length > 0) ?? [];
}

/** Whether a joined answer has the last token that its parts have issued. A later `null` can hide that one. */
export function hasNewestToken(joined: SiteAnswer, parts: SiteAnswer[]): boolean {
  return newestTokens(parts).every((token) => issuedTokens(joined).includes(token));
}
