// Tells what a replayed answer has changed in a state from what the work has changed meanwhile. It has no I/O.

import type { Cookie, StorageState } from '../types.js';

/** Shorter values of an answer, such as `true`, occur by chance. */
const MIN_VALUE_LENGTH = 8;
/** A Unix time or a date. Pages note the end of a token beside it. */
const TIME = /\d{10}|\d{4}-\d\d-\d\dT/;

interface Entry {
  name: string;
  value: string;
}

/**
 * `state` without the entries that were set since `before` and do not come from the answer. Another agent saves the
 * answer's entries, but not those. If the answer cannot be read in the state, all changes count as its own.
 */
export function resultOfAnswer(before: StorageState, state: StorageState, answered: Set<string>): StorageState {
  const values = [...answered].filter(({ length }) => length >= MIN_VALUE_LENGTH);
  const hasAnswer = ({ value }: Entry) => values.some((it) => value.includes(it));
  if (![...state.cookies, ...state.origins.flatMap((it) => it.localStorage)].some(hasAnswer)) return state;

  const undo = <T extends Entry>(entries: T[], earlier: T[], keyOf: (entry: T) => string): T[] => {
    const byKey = new Map(earlier.map((it) => [keyOf(it), it]));
    return entries.flatMap((entry) => {
      const old = byKey.get(keyOf(entry));
      if (hasAnswer(entry) || old?.value === entry.value) return [entry];
      return old ? [TIME.test(old.value) ? entry : old] : [];
    });
  };
  const addressOf = ({ name, domain, path }: Cookie) => JSON.stringify([name, domain, path]);
  const origins = state.origins.map((it) => {
    const earlier = before.origins.find(({ origin }) => origin === it.origin)?.localStorage ?? [];
    return { ...it, localStorage: undo(it.localStorage, earlier, ({ name }) => name) };
  });
  return { ...state, cookies: undo(state.cookies, before.cookies, addressOf), origins };
}
