// Decides what the work saves of one site's group: its changes on top of other agents', or a login of its own.

import type { Cookie, StorageState } from '../../types.js';
import {
  credentialsOf, entryCredentials, entryFields, isCredential, isOpaque, isRefreshToken, keepsLogin, losesLogin,
  mayLoseLogin,
} from '../credentials.js';
import {
  type Entry, cookieKey, differingPlaces, entriesOf, isEmpty, isSame, partOf, prolonged, withEntries,
} from '../states.js';
import { isFollowed } from './cookies.js';
import type { WorkingCopy } from './copy.js';
import type { Tokens } from './tokens.js';

/** What is saved of a group. */
export type Outcome =
  /** Its state replaces the stored login, so running agents do not take it for a rotation. */
  | { kind: 'login' | 'logout' }
  /** `state` continues the stored login with `places` of the context. `isPartial` if changes are left out. */
  | { kind: 'changes'; state: StorageState; places: string[]; isPartial: boolean }
  /** The page has logged out, but the stored login may still work. */
  | { kind: 'doubtful' }
  /** The page seems logged out, so its state may be a guest's. */
  | { kind: 'guest' }
  /** The stored login is another one. */
  | { kind: 'superseded' }
  | { kind: 'none' };

export interface Circumstances {
  copy: WorkingCopy;
  tokens: Tokens;
  /** The agent has been alone, so that its state is the newest one. */
  isExclusive: boolean;
  /** `check` has passed on the context's state. */
  isChecked: boolean;
}

/** The places that the work has changed or prolonged. */
export function changedPlaces(ours: StorageState, base: StorageState): string[] {
  const longer = prolonged(ours.cookies, base.cookies).map(cookieKey);
  return [...differingPlaces(entriesOf(ours), entriesOf(base)), ...longer];
}

/** Whether an entry differs from both others only in what a refresh writes: tokens, times and ciphertexts. */
function isRotation(entry: Entry | undefined, others: (Entry | undefined)[], tokens: Tokens): boolean {
  const known = new Set(others.flatMap((it) => (it ? entryFields(it) : [])).map((it) => `${it.path} ${it.value}`));
  const isTime = (name: string, value: string) =>
    /expir|^exp$/i.test(name) || /^([12]\d{9}|\d{4}-\d\d-\d\dT)/.test(value);
  return entry !== undefined && entryFields(entry).every((field) => known.has(`${field.path} ${field.value}`) ||
    isCredential(field) || isOpaque(field.value) || isTime(field.name, field.value) || tokens.isIssued(field.value));
}

export function merge(site: string, state: StorageState, circumstances: Circumstances): Outcome {
  const { copy, tokens, isExclusive, isChecked } = circumstances;
  const [ours, base, theirs] = [copy.part(state, site), copy.part(copy.base, site), copy.part(copy.stored.state, site)];
  const [own, old, stored] = [entriesOf(ours), entriesOf(base), entriesOf(theirs)];
  const changed = [...new Set(changedPlaces(ours, base))];
  if (changed.length === 0 || (isSame(ours, theirs) && prolonged(ours.cookies, theirs.cookies).length === 0)) {
    return { kind: 'none' };
  }
  // Another agent may merely have met the same third party first.
  const isIncidental = isEmpty(base) && credentialsOf(ours).length + credentialsOf(theirs).length === 0;
  const hasSameLogin = credentialsOf(theirs).length > 0 && keepsLogin(theirs, ours);
  const isSuperseded = copy.isIn(copy.superseded, site);
  if (isSuperseded && !isIncidental && !hasSameLogin && !isExclusive) return { kind: 'superseded' };

  const isStale = !keepsLogin(theirs, base) || (copy.isIn(copy.overtaken, site) && !copy.isIn(copy.own, site));
  const isDoubtful = isStale || copy.isIn(copy.doubtful, site) || copy.isIn(copy.excused, site);
  if (!isChecked && isDoubtful && mayLoseLogin(base, ours)) return { kind: 'doubtful' };
  if (!isChecked && losesLogin(base, ours)) return { kind: 'logout' };
  if (copy.isIn(copy.ended, site)) return { kind: 'guest' };
  const entries = changed.flatMap((place) => own.get(place) ?? []);
  const hasSpent = [...own.values()].some((entry) => tokens.isOutdated(entry));
  // Credentials that no shared rotation explains. Without a sign-in, access tokens and added cookies are mere changes.
  const unexplained = entries.filter((entry) => entry.text !== stored.get(entry.place)?.text &&
    entry.text !== old.get(entry.place)?.text && entryCredentials(entry).some(({ value }) => !tokens.isIssued(value)));
  const isReplaced = unexplained.some((entry) => old.has(entry.place) && (entry.kind === 'cookies'
    ? isFollowed(entry.item as Cookie) && ((entry.item as Cookie).httpOnly || copy.isIn(copy.own, site))
    : entryFields(entry).some((field) => isRefreshToken(field) && !tokens.isIssued(field.value))));
  const isSignedIn = copy.isIn(copy.signedIn, site) && (unexplained.length > 0 || credentialsOf(ours).length === 0);
  const isNew = isEmpty(theirs) || isSignedIn || (isReplaced && (!isStale || copy.isIn(copy.own, site)));
  // An exclusive agent may have rotated a credential unseen. Its other changes must not reload the tabs of others.
  const isUnseen = isExclusive && (isSuperseded || !keepsLogin(theirs, ours));
  if ((isNew || isUnseen) && !hasSpent && !(isSuperseded && isIncidental)) return { kind: 'login' };

  const isFree = (place: string) => {
    const [entry, earlier] = [own.get(place), (hasSameLogin && isSuperseded ? stored : old).get(place)];
    const isShortened = entry?.text === stored.get(place)?.text && entry?.kind === 'cookies' &&
      (entry.item as Cookie).expires <= (stored.get(place)?.item as Cookie).expires;
    return stored.get(place)?.text === earlier?.text && !isShortened && !(entry && tokens.isOutdated(entry));
  };
  const places = changed.filter(isFree);
  const isPartial = !isIncidental && changed.some((place) => !isFree(place) &&
    own.get(place)?.text !== stored.get(place)?.text &&
    !isRotation(own.get(place), [old.get(place), stored.get(place)], tokens));
  return { kind: 'changes', state: withEntries(theirs, own, places), places, isPartial };
}

/** Whether the work has changed more of a site than its tokens, in a way that the stored login lacks. */
export function hasOwnChanges(site: string, state: StorageState, copy: WorkingCopy, tokens: Tokens): boolean {
  const [own, old, stored] = [state, copy.base, copy.stored.state]
    .map((it) => entriesOf(partOf(it, copy.within([site]))));
  return [...(own ?? [])].some(([place, entry]) => !isRotation(entry, [old?.get(place), stored?.get(place)], tokens));
}
