// The decisions about the save after the work. Each is a pure function; `merge.ts` gathers their facts.

/** What has become of a site's group in the context, and in the store. */
export interface Ending {
  /** `check` has passed on the context's state. */
  isChecked: boolean;
  /** The agent has been alone, so that its state is the newest one. */
  isExclusive: boolean;
  /** Nothing of the group is stored. */
  isFirst: boolean;
  /** It has no login at all. Another agent may merely have met the same third party first. */
  isIncidental: boolean;
  /** Another writer has replaced the stored login. */
  isSuperseded: boolean;
  /** The stored login has credentials, and the context has them all. */
  hasSameLogin: boolean;
  /** The context has the stored login, apart from its own values of separate cookies. */
  continuesLogin: boolean;
  /** The context's pages have had an outdated credential. */
  isStale: boolean;
  /** A refresh or the last page has failed for a reason that says nothing about the login. */
  isExcused: boolean;
  /** A client has removed credentials itself. */
  isCleared: boolean;
  /** The site has logged the context out. */
  hasEnded: boolean;
  /** A page has a sign of a logout, and the login's own page has not refuted it. */
  isDoubted: boolean;
  /** Something has gone that could be a credential. */
  mayLoseLogin: boolean;
  /** The credentials have gone without successors. */
  losesLogin: boolean;
  /** The work has signed in, and has got credentials for that. */
  hasSignedIn: boolean;
  /** The work has detached the group's cookies from the stored ones. */
  isOwn: boolean;
  /** A credential has a new value that no shared rotation explains. */
  hasReplaced: boolean;
  /** The context has a token that a refresh has spent. */
  hasSpent: boolean;
}

/**
 * - `login`, `logout`: the context's state replaces the stored login, so running agents do not take it for a rotation.
 * - `changes`: its changes continue the stored login.
 * - `doubtful`: the page has logged out, but the stored login may still work.
 * - `guest`: the page seems logged out, so its state may be a guest's.
 * - `superseded`: the stored login is another one.
 */
export type SaveKind = 'login' | 'logout' | 'changes' | 'doubtful' | 'guest' | 'superseded';

/** Whether the context has a login of its own, in the place of the stored one. */
export function isNewLogin(ending: Ending): boolean {
  if (ending.hasSpent || (ending.isSuperseded && ending.isIncidental)) return false;
  if (ending.isFirst || ending.hasSignedIn) return true;
  if (ending.hasReplaced && (ending.isOwn || !ending.isStale)) return true;
  // An exclusive agent may have rotated a credential unseen. Its other changes must not reload the tabs of others.
  return ending.isExclusive && (ending.isSuperseded || !ending.continuesLogin);
}

/** What is saved of a group that the work has changed. */
export function saveKindOf(ending: Ending): SaveKind {
  const mayContinue = ending.isIncidental || ending.hasSameLogin || ending.isExclusive;
  if (ending.isSuperseded && !mayContinue) return 'superseded';
  if (ending.isCleared && (ending.losesLogin || !ending.hasSignedIn)) return 'doubtful';
  if (!ending.isChecked && (ending.isStale || ending.isExcused) && ending.mayLoseLogin) return 'doubtful';
  if (!ending.isChecked && ending.losesLogin) return 'logout';
  if (ending.hasEnded) return 'guest';
  if (ending.isDoubted && (ending.mayLoseLogin || ending.hasSignedIn)) return 'guest';
  return isNewLogin(ending) ? 'login' : 'changes';
}
