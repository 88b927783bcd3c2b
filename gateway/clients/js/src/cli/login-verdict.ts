// Judges whether a browser is logged in. Sites give cookies to logged-out visitors too, so a change alone is no sign.

import type { Snapshot } from '../sharing/api.js';
import { EMPTY_STATE, isEmpty, isSame } from '../sharing/states.js';
import { credentialNames, mayLoseLogin } from '../sharing/tokens.js';
import type { StorageState } from '../types.js';
import { only } from './login-choice.js';
import type { Found } from './login-window.js';

/** What speaks for and against a login. */
export interface Verdict {
  /** The best sign: the selector has shown, the person has entered a secret, or the sites have new credentials. */
  sign?: 'selector' | 'secret' | 'credentials';
  /** Why the state is saved only if the person says so. */
  doubt?: string;
}

function lacksCredentials(stored: StorageState, state: StorageState): boolean {
  const [wanted, present] = [credentialNames(stored), credentialNames(state)];
  return mayLoseLogin(stored, state) || (wanted.length > 0 && !wanted.some((name) => present.includes(name)));
}

function signOf({ state, window }: Found, sites: string[]): Verdict {
  if (!window) return {};
  const [before, after] = [only(window.first ?? EMPTY_STATE, sites), only(state, sites)];
  if (window.asksForSecret) return { doubt: 'the page still asked for a password or a code' };
  if (isSame(before, after)) return { doubt: `nothing has changed at ${sites.join(', ')} since the page was opened` };
  if (window.gotSecret) return { sign: 'secret' };
  const known = credentialNames(before);
  if (credentialNames(after).some((name) => !known.includes(name))) return { sign: 'credentials' };
  return { doubt: 'no password or code was entered, and the site has set no new credential' };
}

/** Judges the chosen sites. A stored login that may still work gives way only to a strong sign. */
export function judge(found: Found, chosen: string[], stored: Snapshot): Verdict {
  if (found.window?.isShown) return { sign: 'selector' };
  const sites = chosen.filter((site) => !isEmpty(only(found.state, [site])));
  if (sites.length === 0) return { doubt: found.doubt };
  const { sign, doubt } = signOf(found, sites);
  if (found.doubt ?? doubt) return { sign, doubt: found.doubt ?? doubt };
  for (const site of stored.sites.withGroups(sites)) {
    const earlier = only(stored.state, [site]);
    if (isEmpty(earlier) || stored.sites.anyInGroup(site, ({ health }) => health === 'needs_login')) continue;
    if (lacksCredentials(earlier, only(found.state, [site]))) {
      return { sign, doubt: `the browser lacks the credentials that the stored login has for ${site}` };
    }
    if (sign === 'credentials') {
      return { sign, doubt: `no password or code was entered, and the stored login of ${site} may still work` };
    }
  }
  return { sign };
}
