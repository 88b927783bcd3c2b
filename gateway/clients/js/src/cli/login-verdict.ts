// Without `until`, a login is a guess: a wrong password can leave the same cookies as the right one.

import type { Snapshot } from '../sharing/api.js';
import { EMPTY_STATE, isEmpty, isSame } from '../sharing/states.js';
import { credentialNames } from '../sharing/credentials.js';
import type { StorageState } from '../types.js';
import { only } from './login-choice.js';
import type { Found } from './login-window.js';

/** Whether the person has entered a password or a code, or a site has set a new credential. */
export function hasSignsOfLogin(before: StorageState, after: StorageState, seen: { gotSecret: boolean }): boolean {
  const known = credentialNames(before);
  return seen.gotSecret || credentialNames(after).some((name) => !known.includes(name));
}

/** Why the chosen sites are saved only if the person says so, even under a new name. */
export function doubtOf({ state, window, doubt, isConfirmed }: Found, sites: string[]): string | undefined {
  const [before, after] = [only(window?.first ?? EMPTY_STATE, sites), only(state, sites)];
  if (doubt || isConfirmed || !window || isEmpty(after)) return doubt;
  if (window.asksForSecret) return 'the page still asked for a password or a code';
  if (isSame(before, after)) return `nothing has changed at ${sites.join(', ')} since the page was opened`;
  if (hasSignsOfLogin(before, after, window)) return undefined;
  return 'no password or code was entered, and the site has set no new credential';
}

/** The sites that a guess must not replace: those whose stored login is not known to be logged out. */
export function stillWorking(sites: string[], stored: Snapshot): string[] {
  return sites.filter((site) =>
    !isEmpty(only(stored.state, [site])) && !stored.sites.anyInGroup(site, ({ health }) => health === 'needs_login'));
}
