// Tells how much of a login a site has taken from the browser. It has no I/O.

import type { Cookie, StorageState } from '../../types.js';
import { isOpaque, losesLogin } from '../credentials.js';
import { isLive } from '../states.js';
import { familyKey, isFollowed } from './families.js';
import type { Background } from './verdicts.js';

/** A site removes these as soon as it has read them. */
const READ_ONCE = /message|notice|toast|alert|return|redirect|referr?er|next|origin/i;
const SESSION = /sess|sid$|auth|login|logged|jwt|ident|(access|refresh|remember).?(token|me)/i;

const isHidden = (cookie: Cookie) => cookie.httpOnly && isLive(cookie) && isFollowed(cookie);
const isSecret = ({ name, value }: Cookie) => isOpaque(value) && !READ_ONCE.test(name);

/** Compares a site's HttpOnly cookies with those that the context was given. The work itself cannot remove them. */
export function clearedOf(given: StorageState, present: StorageState): Background['cleared'] {
  const old = given.cookies.filter(isHidden);
  const own = present.cookies.filter(({ value }) => value);
  const oldKeys = new Set(given.cookies.map(familyKey));
  const ownKeys = new Set(own.map(familyKey));
  const lost = old.filter((cookie) => !ownKeys.has(familyKey(cookie)));
  if (lost.length === 0) return 'none';
  if (losesLogin(given, present)) return 'all';
  // A site can give a cookie a new name with each value.
  const hasSuccessor = own.some((cookie) => isHidden(cookie) && isSecret(cookie) && !oldKeys.has(familyKey(cookie)));
  // Beside the session's cookie, another one may be that of a cart.
  const isSession = (cookie: Cookie) => isHidden(cookie) && isSecret(cookie) && SESSION.test(cookie.name);
  const keepsSession = own.some(isSession) && !lost.some(isSession);
  return lost.some(isSecret) && !hasSuccessor && !keepsSession ? 'secret' : 'minor';
}
