// Works out what the work saves of one site's group: its changes on top of other agents', or a login of its own.

import type { Cookie, StorageState } from '../../types.js';
import {
  type Field,
  credentialsOf,
  entryCredentials,
  entryFields,
  isCredential,
  isOpaque,
  isRefreshToken,
  keepsLogin,
  losesLogin,
  mayLoseLogin,
} from '../credentials.js';
import {
  type Entries,
  type Entry,
  cookieKey,
  differingPlaces,
  entriesOf,
  isEmpty,
  isSame,
  partOf,
  prolonged,
  withEntries,
} from '../states.js';
import type { Cookies } from './cookies.js';
import type { WorkingCopy } from './copy.js';
import { isFollowed } from './families.js';
import { type Ending, type SaveKind, saveKindOf } from './save-rules.js';
import type { Tokens } from './tokens.js';

/** What is saved of a group. The changes in `lost` are left out. */
export type Outcome =
  /** `state` is the stored login with `places` of the context. */
  | { kind: 'changes'; state: StorageState; places: string[]; lost: Entry[] }
  | { kind: 'superseded'; lost: Entry[] }
  | { kind: Exclude<SaveKind, 'changes' | 'superseded'> | 'none' };

/** The agent that saves. */
export interface Circumstances extends Pick<Ending, 'isExclusive' | 'isChecked'> {
  copy: WorkingCopy;
  cookies: Cookies;
  tokens: Tokens;
}

/** A group in the context, as the context got it, and in the store. */
type Sides<T> = Record<'ours' | 'base' | 'theirs', T>;

/** The places that the work has changed or prolonged. */
export function changedPlaces(ours: StorageState, base: StorageState): string[] {
  const longer = prolonged(ours.cookies, base.cookies).map(cookieKey);
  return [...new Set([...differingPlaces(entriesOf(ours), entriesOf(base)), ...longer])];
}

/** Compares the context's state of a site's group with its base and with the stored one. */
export function merge(site: string, state: StorageState, circumstances: Circumstances): Outcome {
  const { copy, cookies, tokens } = circumstances;
  const ours = copy.part(state, site);
  const base = copy.part(copy.base, site);
  const theirs = copy.part(copy.stored.state, site);
  const changed = changedPlaces(ours, base);
  if (changed.length === 0 || (isSame(ours, theirs) && prolonged(ours.cookies, theirs.cookies).length === 0)) {
    return { kind: 'none' };
  }
  const ending = endingOf(site, { ours, base, theirs }, circumstances);
  const kind = saveKindOf(ending);
  if (kind !== 'changes' && kind !== 'superseded') return { kind };

  const own = entriesOf(ours);
  const old = entriesOf(base);
  const stored = entriesOf(theirs);
  const entriesAt = (places: string[]) => places.flatMap((place) => own.get(place) ?? old.get(place) ?? []);
  // Each agent has its own separate cookies, so the loss of those is worth no warning.
  const bundle = cookies.bundleOf(ours);
  const others = changed.filter((place) => !bundle.places.includes(place));
  if (kind === 'superseded') return others.length > 0 ? { kind, lost: entriesAt(others) } : { kind: 'none' };

  const sides = { ours: own, base: ending.hasSameLogin && ending.isSuperseded ? stored : old, theirs: stored };
  const isSaved = (place: string) => isFree(place, sides, tokens);
  const differs = (place: string) => own.get(place)?.text !== stored.get(place)?.text;
  const bundled = bundle.places.filter((place) => differs(place) || (changed.includes(place) && isSaved(place)));
  const isBundleSaved = bundle.mayOverwrite || bundled.every(isSaved);
  const places = [...others.filter(isSaved), ...(isBundleSaved ? bundled : [])];
  const isLost = (place: string) =>
    !isSaved(place) && differs(place) && !isRotation(own.get(place), [old.get(place), stored.get(place)], tokens);
  const lost = ending.isIncidental ? [] : entriesAt(others.filter(isLost));
  return { kind, state: withEntries(theirs, own, places), places, lost };
}

/** The entries of a site in which the work has changed more than tokens, in a way that the stored login lacks. */
export function ownChanges(site: string, state: StorageState, copy: WorkingCopy, tokens: Tokens): Entry[] {
  const entriesIn = (whole: StorageState) => entriesOf(partOf(whole, copy.within([site])));
  const old = entriesIn(copy.base);
  const stored = entriesIn(copy.stored.state);
  return [...entriesIn(state).values()].filter(
    (entry) => !isRotation(entry, [old.get(entry.place), stored.get(entry.place)], tokens),
  );
}

function endingOf(site: string, { ours, base, theirs }: Sides<StorageState>, circumstances: Circumstances): Ending {
  const { copy, cookies, tokens, isExclusive, isChecked } = circumstances;
  const own = [...entriesOf(ours).values()];
  const old = entriesOf(base);
  const stored = entriesOf(theirs);
  const isOwn = copy.isIn(copy.own, site);

  // Another value of a separate cookie is the same login.
  const separate = theirs.cookies.filter((cookie) => cookies.isSeparate(cookie)).map(cookieKey);
  const continuesLogin = (state: StorageState) => keepsLogin(theirs, withEntries(state, stored, separate));

  const isUnknown = ({ value }: Field) => !tokens.isIssued(value);
  const isChanged = ({ place, text }: Entry) => text !== stored.get(place)?.text && text !== old.get(place)?.text;
  const unexplained = own.filter((entry) => isChanged(entry) && entryCredentials(entry).some(isUnknown));
  // Without a sign-in, a new access token or a new value of a separate cookie is a mere change.
  const holdsLogin = (entry: Entry) => {
    if (entry.kind !== 'cookies') return entryFields(entry).filter(isRefreshToken).some(isUnknown);
    const cookie = entry.item as Cookie;
    return isFollowed(cookie) && (isOwn || (cookie.httpOnly && !cookies.isSeparate(cookie)));
  };

  return {
    isChecked,
    isExclusive,
    isOwn,
    isFirst: isEmpty(theirs),
    isIncidental: isEmpty(base) && credentialsOf(ours).length + credentialsOf(theirs).length === 0,
    isSuperseded: copy.isIn(copy.superseded, site),
    hasSameLogin: credentialsOf(theirs).length > 0 && keepsLogin(theirs, ours),
    continuesLogin: continuesLogin(ours),
    isStale: isOwn ? !continuesLogin(base) : !keepsLogin(theirs, base) || copy.isIn(copy.overtaken, site),
    isExcused: copy.isIn(copy.doubtful, site) || copy.isIn(copy.excused, site),
    isCleared: copy.isIn(copy.cleared, site),
    hasEnded: copy.isIn(copy.ended, site),
    isDoubted: copy.isIn(copy.doubted, site),
    mayLoseLogin: mayLoseLogin(base, ours),
    losesLogin: losesLogin(base, ours),
    hasSignedIn: copy.isIn(copy.signedIn, site) && (unexplained.length > 0 || credentialsOf(ours).length === 0),
    hasReplaced: unexplained.some((entry) => old.has(entry.place) && holdsLogin(entry)),
    hasSpent: own.some((entry) => tokens.isOutdated(entry)),
  };
}

/** Whether the context's entry may replace the stored one: no other agent has changed that, and it is no step back. */
function isFree(place: string, sides: Sides<Entries>, tokens: Tokens): boolean {
  const entry = sides.ours.get(place);
  const stored = sides.theirs.get(place);
  if (stored?.text !== sides.base.get(place)?.text) return false;
  if (!entry) return true;
  const isSameCookie = entry.kind === 'cookies' && entry.text === stored?.text;
  const isShortened = isSameCookie && (entry.item as Cookie).expires <= (stored.item as Cookie).expires;
  return !isShortened && !tokens.isOutdated(entry);
}

/** Whether an entry differs from both others only in what a refresh writes: tokens, times and ciphertexts. */
function isRotation(entry: Entry | undefined, others: (Entry | undefined)[], tokens: Tokens): boolean {
  if (!entry) return false;
  const textOf = ({ path, value }: Field) => `${path} ${value}`;
  const known = new Set(others.flatMap((other) => (other ? entryFields(other) : [])).map(textOf));
  const isTime = ({ name, value }: Field) => /expir|^exp$/i.test(name) || /^([12]\d{9}|\d{4}-\d\d-\d\dT)/.test(value);
  const isWrittenByRefresh = (field: Field) =>
    isCredential(field) || isOpaque(field.value) || isTime(field) || tokens.isIssued(field.value);
  return entryFields(entry).every((field) => known.has(textOf(field)) || isWrittenByRefresh(field));
}
