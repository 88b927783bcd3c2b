// Concludes from a page and its requests whether a login works. Each decision is a pure function; `witness.ts` and
// `health.ts` gather their facts.
//
// One sign of a logout is a doubt. Two are clear evidence, but only at the login's own page: another may ask for a
// password, or refuse this user, although the login works. docs/reference/health.md lists the signs.

import type { Cause } from '../explain.js';
import { isSamePage, returnsTo } from '../pages.js';
import { isSignInPage } from './requests.js';

const SECOND_FACTOR = /(^|[^a-z])(2fa|mfa|t?otp|two[_-]?(factor|step)|challenge|verify)([^a-z]|$)/i;

/** What a tab shows. */
export interface Sight {
  url: string;
  /** A form for a user and a password. */
  hasForm: boolean;
  /** A field in which a user's name could be typed. */
  hasUserField: boolean;
  /** That form, or a link or button for signing in. */
  hasSignIn: boolean;
  hasSignOut: boolean;
  /** It has a hidden control for signing out, which may be meant for another visitor. */
  hidesSignOut: boolean;
  /** A field for a one-time code. */
  hasCodeField?: boolean;
  isBlank: boolean;
  /** Whether the login's own page has its selector. Only a probe can tell that it has not. */
  hasUntil?: boolean;
}

/** How the site has turned down the login's credentials. */
export interface Refusal {
  cause: Cause;
  url: string;
  credential?: 'token' | 'cookie';
  /** Whether it was the response to the navigation itself. */
  isOfPage?: boolean;
}

/** A navigation, with its redirects and the requests of its page. */
export interface Load {
  /** The page that was asked for, without secrets. */
  url: string;
  tab?: string;
  /** The names of the headers that the user has added to it. */
  headers?: string[];
  /** The host and the status of its last document. */
  landed?: string;
  status?: number;
  refusal?: Refusal;
  /** Whether the site has accepted a token since. */
  isAccepted?: boolean;
  hasOutage?: boolean;
  /** Whether a gate in front of the site has refused it, or may have. */
  isGated?: boolean;
  sight?: Sight;
  /** Whether a client has removed the login since. */
  isOutdated?: boolean;
  /** Whether the engine has opened the page itself, and has waited for it. */
  isProbe?: boolean;
  /** The selector that the probe has tried. */
  until?: string;
  /** Whether the work's page has the login's selector, which proves the login only at its own page. */
  sharesUntil?: boolean;
}

/** What is known beside a load. */
export interface Background {
  /** Whether it is at the login's own page, and whether that page is a stored one. */
  isOwnPage: boolean;
  isStored: boolean;
  /** Whether the host must have a login. One that an agent has merely read offers to sign in as well. */
  isHome: boolean;
  /** Whether the site has refused the stored refresh token. */
  isRefreshRefused: boolean;
  /** Whether the browser lacks the context options of the user's agents. */
  isBare: boolean;
  /** What the site has removed: a `minor` or a `secret` HttpOnly cookie, or `all` credentials. */
  cleared: 'none' | 'minor' | 'secret' | 'all';
}

/** What the evidence says about a login. `unknown` is a doubt. */
export type Verdict = { status: 'ok'; cause?: undefined } | { status: 'needs_login' | 'unknown'; cause: Cause };

/** A page can have a control for signing out whether it is logged in or not. */
function showsLogin({ sight }: Load, { cleared }: Background): boolean {
  return sight?.hasUntil ?? (sight?.hasSignOut === true && cleared !== 'all');
}

/** Whether the site has taken the tab to another page than it asked for. */
export function isMoved({ sight, url }: Load): boolean {
  return sight !== undefined && !isSamePage(sight.url, url);
}

/** Whether the tab has ended at a page for signing in. */
export function isAtSignIn({ sight, url }: Load): boolean {
  if (!sight) return false;
  return isSignInPage(sight.url) || (sight.hasUserField && returnsTo(sight.url, url));
}

/** Whether the tab is in the middle of a sign-in. Such a page may offer to sign out, and have a token of its own. */
export function asksForSecondFactor({ sight }: Load): boolean {
  if (!sight) return false;
  return sight.hasCodeField === true || SECOND_FACTOR.test(sight.url.replace(/^\w+:\/\/[^/]*|\?.*/gs, ''));
}

/** A single sign-on passes through the sign-in page, and comes back. That is no refusal. */
function refusalOf(load: Load): Refusal | undefined {
  const hasReturned = load.refusal?.cause === 'sign_in_page' && load.sight && !isAtSignIn(load);
  return hasReturned ? undefined : load.refusal;
}

/** Whether a page's 401 could be that of a gate as well as the site's. */
export function isUnexplained(load: Load, cleared: Background['cleared'] = 'none'): boolean {
  return load.status === 401 && !load.sight?.hasSignIn && !isAtSignIn(load) && cleared === 'none';
}

/** Whether a page has another reason to look logged out. */
function isExcused(load: Load, { cleared, isBare }: Background): boolean {
  const { status = 0 } = load;
  const isErrorPage = status > 401 && !(status === 403 && cleared !== 'none');
  const isDown = load.hasOutage === true && !refusalOf(load);
  // A gate has no reason to remove the site's credentials.
  const isIntact = cleared === 'none' || cleared === 'minor';
  const isGated = (load.isGated === true && isIntact) || (isBare && isUnexplained(load, cleared));
  return isErrorPage || isDown || isGated || isSignInPage(load.url);
}

/** The signs of a logout, the most telling first. */
export function signsOf(load: Load, known: Background): Cause[] {
  const { sight } = load;
  if (showsLogin(load, known) || isExcused(load, known)) return [];
  const refused = refusalOf(load)?.cause;
  const isCleared = known.cleared === 'minor' ? sight?.hasSignIn : known.cleared !== 'none';
  const isOffered = sight?.hasSignIn && !sight.hasForm && !sight.hasSignOut;
  const isOfferTelling = refused !== undefined || isCleared || (known.isHome && !sight?.hidesSignOut);
  const signs = [
    refused === 'refresh_refused' && refused,
    sight?.hasForm && 'password_form',
    refused !== 'refresh_refused' && refused,
    isCleared && 'cleared',
    isAtSignIn(load) && 'sign_in_page',
    sight?.hasUntil === false && 'check',
    isOffered && isOfferTelling && 'sign_in_offer',
  ];
  return signs.filter(Boolean) as Cause[];
}

function isWorking(load: Load, known: Background): boolean {
  const { sight } = load;
  if (sight?.hasUntil) return true;
  if (refusalOf(load)) return false;
  if (showsLogin(load, known)) return !sight?.hasForm;
  const isContradicted = isAtSignIn(load) || sight?.hasSignIn === true || sight?.hasUntil === false;
  return load.isAccepted === true && !isContradicted && !isExcused({ ...load, isGated: false }, known);
}

/** Whether the signs leave no doubt. The work itself can empty the storage or open the form. */
function isClear(load: Load, known: Background, signs: Cause[]): boolean {
  const refusal = refusalOf(load);
  if (!known.isOwnPage) return false;
  if (refusal !== undefined || signs.includes('cleared')) {
    // Any page may call an API that is not for this user.
    const isTokenRefused = refusal?.credential === 'token' && !load.isAccepted;
    const isTelling = isTokenRefused || (known.isStored && refusal?.isOfPage === true);
    return signs.length > 1 || (load.isProbe === true && (isTelling || known.cleared === 'all'));
  }
  const isMereOffer = signs[0] === 'sign_in_offer';
  return load.isProbe === true && !isMereOffer && !load.sight?.hasSignOut && (known.isStored || isMoved(load));
}

/** Judges a load. There is no verdict without evidence. */
export function verdictOf(load: Load, known: Background): Verdict | undefined {
  if (known.isRefreshRefused) {
    return { status: showsLogin(load, known) ? 'unknown' : 'needs_login', cause: 'refresh_refused' };
  }
  if (isWorking(load, known)) return { status: 'ok' };
  const signs = signsOf(load, known);
  const [cause] = signs;
  // Any page may offer to sign in. Alone, that counts only at the login's own page.
  if (!cause || (cause === 'sign_in_offer' && !load.isProbe)) return undefined;
  return { status: isClear(load, known, signs) ? 'needs_login' : 'unknown', cause };
}

/** What an agent has seen at a host, before any probe. */
export interface Suspicion {
  verdict?: Verdict;
  /** Whether its last page has any sign of a logout. */
  hasSigns: boolean;
  /** Whether the login has a selector, and the last page has not shown it. */
  lacksUntil: boolean;
  /** Whether a failure is stored that only the selector can end. */
  mayMend: boolean;
  /** Whether an agent has just reported the login as working. */
  isFresh: boolean;
}

/** Whether the agent must open the login's own page. */
export function needsProbe({ verdict, hasSigns, lacksUntil, mayMend, isFresh }: Suspicion): boolean {
  if (verdict?.status === 'ok') return lacksUntil && !isFresh;
  if (verdict) return verdict.status === 'unknown';
  return hasSigns || lacksUntil || mayMend;
}

/** What is known beside the verdicts of the agent's page and of the probe. */
export interface Probing {
  /** Whether the site has sent the agent from its page to a sign-in. */
  wasSentAway: boolean;
  /** Whether the probe's page is only a guess, which may be open to all, or does not exist. */
  isGuessed: boolean;
  /** Whether the login was last seen working at the probe's page. */
  hasWorkedThere: boolean;
}

/** The verdict after a probe. If it is `earlier`, the probe has not settled that doubt. */
export function settle(earlier: Verdict | undefined, probed: Verdict | undefined, known: Probing): Verdict | undefined {
  if (earlier?.status !== 'unknown') return probed;
  if (!probed) return known.wasSentAway || known.isGuessed ? earlier : undefined;
  if (probed.cause !== 'sign_in_offer') return probed;
  return known.hasWorkedThere ? { ...earlier, status: 'needs_login' } : earlier;
}
