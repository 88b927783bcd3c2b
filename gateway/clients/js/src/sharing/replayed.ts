// Tells the work's changes from those of a refresh, after a replay and before a restore. It has no I/O.

import type { StorageState } from '../types.js';
import { STRING_OR_NUMBER } from './answers.js';
import { contentOf } from './states.js';
import { bare, losesLogin, tokensOf } from './tokens.js';

/** Shorter values of an answer, such as `true`, occur by chance. */
const MIN_VALUE_LENGTH = 8;
const MAX_DEPTH = 24;
/** A Unix time in seconds or milliseconds, or a date. Pages note the end of a token beside it. */
const TIME = /((?<!\d)[12]\d{9}(?:\d{3})?(?:\.\d+)?(?!\d)|\d{4}-\d\d-\d\dT[\d:.]+)Z?/g;
const CLOCK_SKEW_MS = 60_000;
/** Words in the names under which pages note when a token was issued or ends. */
const TOKEN_TIME = /expir|issued|refresh|token|valid.?(until|to)|(?<![a-z])(o?auth|jwt|exp|iat|nbf|ttl|ends)(?![a-z])/i;

interface Database {
  name: string;
  stores?: { name: string; keyPath?: string; records?: { key?: unknown; value?: Record<string, unknown> }[] }[];
}

/** The states of a site's group around a replay. */
export interface Replayed {
  /** What the context has last loaded or saved. */
  baseline: StorageState;
  /** The baseline before any page of the context got the answer. */
  prior: StorageState;
  /** The context just before and just after the replay. */
  before: StorageState;
  ours: StorageState;
  /** What is stored. */
  theirs: StorageState;
  /** The age of the answer. */
  ageMs: number;
  /** The values of the answer, if `theirs` has those of a later one. */
  outdated: Set<string>;
}

function parsed(value: unknown): unknown {
  if (typeof value !== 'string') return value;
  const text = bare(value);
  if (!/^["[{]/.test(text)) return text;
  try {
    // JavaScript rounds large numbers.
    return parsed(JSON.parse(text.replace(STRING_OR_NUMBER, (it) => (it[0] === '"' ? it : `"${it}"`))));
  } catch {
    return text;
  }
}

/** The values of a state by their places, down to the members of JSON and of records. */
function leavesOf({ cookies, origins }: StorageState): Map<string, string> {
  const leaves = new Map<string, string>();
  const add = (path: unknown[], value: unknown) => {
    const inner = parsed(value);
    const members = typeof inner === 'object' && path.length < MAX_DEPTH ? Object.entries(inner ?? {}) : [];
    for (const [name, member] of members) add([...path, name], member);
    if (members.length > 0) return;
    leaves.set(JSON.stringify(path), typeof inner === 'string' ? inner : JSON.stringify(inner));
  };
  const entries = contentOf({ cookies, origins: origins.map((it) => ({ ...it, indexedDB: [] })) });
  for (const [place, value] of entries) add([place], value);
  for (const { origin, indexedDB } of origins) {
    for (const { stores = [], ...database } of (indexedDB ?? []) as Database[]) {
      add([origin, database.name], database);
      for (const { records = [], ...store } of stores) {
        const path = [origin, [database.name, store.name]];
        add(path, store);
        for (const [index, record] of records.entries()) {
          add([...path, [record.key ?? record.value?.[store.keyPath ?? ''] ?? { index }]], record);
        }
      }
    }
  }
  return leaves;
}

function millisecondsOf(time: string): number {
  if (time.includes('T')) return Date.parse(`${time}Z`);
  return Number(time) * (/^\d{13}/.test(time) ? 1 : 1000);
}

/** Whether two texts differ only in times, and these by at most `spanMs`. */
function isShifted(one: string, other: string, spanMs: number): boolean {
  const [ones, others] = [one.split(TIME), other.split(TIME)];
  return ones.length === others.length && ones.every((piece, index) => {
    const match = others[index] ?? '';
    return piece === match || (index % 2 === 1 && Math.abs(millisecondsOf(piece) - millisecondsOf(match)) <= spanMs);
  });
}

/** Whether a name on the way to a place of `state` is like that of a token's time. Its host does not count. */
function isTokenTime(place: string, { cookies, origins }: StorageState): boolean {
  const hosts = [...origins.map(({ origin }) => origin), ...cookies.map(({ domain }) => domain)];
  const longestFirst = hosts.sort((one, other) => other.length - one.length);
  const names = longestFirst.reduce((rest, host) => rest.replace(host, ''), place);
  return TOKEN_TIME.test(names.replace(/(?<=[a-z])(?=[A-Z])/g, ' '));
}

/** Whether the context and the stored state each have a change that the other lacks, apart from the answer's. */
export function divergence(replayed: Replayed): { isOursAhead: boolean; isTheirsAhead: boolean } {
  const [baseline, prior, before] = [leavesOf(replayed.baseline), leavesOf(replayed.prior), leavesOf(replayed.before)];
  const [ours, theirs] = [leavesOf(replayed.ours), leavesOf(replayed.theirs)];
  const isFromAnswer = (place: string) => {
    const [our, their] = [ours.get(place), theirs.get(place)];
    if (our === undefined || their === undefined) return false;
    if (our === before.get(place) || their === prior.get(place)) return false;
    const isOutdated = our.length >= MIN_VALUE_LENGTH && replayed.outdated.has(our);
    const spanMs = Math.max(replayed.ageMs, 0) + CLOCK_SKEW_MS;
    return isOutdated || (isShifted(our, their, spanMs) && isTokenTime(place, replayed.ours));
  };
  const places = [...ours.keys(), ...theirs.keys()]
    .filter((it) => ours.get(it) !== theirs.get(it) && !isFromAnswer(it));
  const isAhead = (leaves: Map<string, string>) => places.some((it) => leaves.get(it) !== baseline.get(it));
  return { isOursAhead: isAhead(ours), isTheirsAhead: isAhead(theirs) };
}

/**
 * Whether `theirs` in the place of `ours` drops a change. Tokens, times, a logout and the `answered` values do not
 * count. If a refresh has led from `before` to `theirs`, the places that it has written do not count either.
 */
export function dropsChanges(
  states: Pick<Replayed, 'baseline' | 'ours' | 'theirs'> & { before?: StorageState },
  answered: string[],
): boolean {
  const [baseline, ours, theirs] = [leavesOf(states.baseline), leavesOf(states.ours), leavesOf(states.theirs)];
  const before = states.before ? leavesOf(states.before) : theirs;
  const long = answered.filter(({ length }) => length >= MIN_VALUE_LENGTH);
  const ignored = new Set([...long, ...tokensOf(states.baseline), ...tokensOf(states.ours)]);
  const places = [...ours.keys(), ...(losesLogin(states.baseline, states.ours) ? [] : baseline.keys())];
  return places.some((place) => {
    if (before.get(place) !== theirs.get(place)) return false;
    const [our = '', old = ''] = [ours.get(place), baseline.get(place)];
    const isChanged = our.replace(TIME, '') !== old.replace(TIME, '');
    return isChanged && ours.get(place) !== theirs.get(place) && !ignored.has(our || old);
  });
}
