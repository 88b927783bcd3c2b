// The decisions about one request. Each is a pure function; `follower.ts` gathers their facts and carries them out.

import type { SiteResponse } from '../adapter.js';
import type { Need } from './cookie-rules.js';
import type { Observation } from './cookies.js';
import { type Purpose, leadsToSignIn } from './requests.js';

/** How long a turn waits for a response: to a refresh or a navigation, to any other request, and to a long poll. */
export const RESPONSE_MS = { alone: 30_000, other: 5_000, poll: 200 };
/** How long a request waits for a turn that it takes only as a precaution, and once such a wait has been in vain. */
const PATIENCE_MS = { precaution: 20_000, untried: 5_000, again: 1_000 };

/** What a request has of the login's cookies. */
export interface CookieFacts {
  /** What its cookies need by themselves. */
  need?: Need;
  /** It has a value whose rotation is not stored yet, as a redirect can. */
  isEarly: boolean;
  /** It has a cookie of the login, and the option `refresh` names its URL. */
  isNamed: boolean;
}

/** Whether a request needs a turn for its cookies. */
export function cookieNeedOf({ need, isEarly, isNamed }: CookieFacts): Need | undefined {
  return need ?? (isEarly || isNamed ? 'precaution' : undefined);
}

/** A request before it leaves. */
export interface Departure {
  isRefresh: boolean;
  need?: Need;
  /** Its agent or its tab is about to close. */
  isClosing: boolean;
}

/** A `held` request stays unanswered: an error could make the page log out, also at the site. */
export type Route = 'direct' | 'held' | 'refresh' | 'cookie';

/** Whether a request takes a turn, and for what. */
export function routeOf({ isRefresh, need, isClosing }: Departure): Route {
  if (!isRefresh && !need) return 'direct';
  if (isClosing) return 'held';
  return isRefresh ? 'refresh' : 'cookie';
}

/** Whether a refresh must have its turn. A request that is only named like one may go without. */
export function refreshNeedOf(
  purpose: Pick<Purpose, 'pattern' | 'onlyRefreshes'>,
  hasToken: boolean,
  need?: Need,
): Need {
  const isCertain = hasToken || purpose.pattern !== undefined || purpose.onlyRefreshes;
  return isCertain || need === 'rotating' ? 'rotating' : 'precaution';
}

/** How long a request waits for its turn. Without a bound, it waits as long as the lock's options say. */
export function patienceOf(need: Need, hasWaitedInVain: boolean): number | undefined {
  if (need === 'rotating') return undefined;
  return PATIENCE_MS[hasWaitedInVain ? 'again' : need];
}

/** Whether a request does nothing but refresh. One that is only vaguely named so must have no arguments. */
export function isMereRefresh({ fields, mayRefresh, onlyRefreshes, pattern }: Purpose): boolean {
  const hasArguments = fields.some(({ part }) => part !== 'headers');
  return onlyRefreshes || pattern === 'own' || (mayRefresh && !hasArguments);
}

/** What a response says about its request's cookies. */
export function resultOf(response: SiteResponse | undefined): Observation['result'] {
  if (!response) return 'other';
  if (response.status === 401 || leadsToSignIn(response)) return 'refused';
  return response.status < 400 ? 'accepted' : 'other';
}

/** The response to a refresh with a credential of the stored login. */
export interface RefreshResponse {
  status: number;
  /** The request had a token outside its cookies. */
  hasToken: boolean;
  /** That was a refresh token in its body or URL. An access token is refused whenever it has expired. */
  spendsToken: boolean;
  /** The token is for another site, beside a session cookie. It may be that of a widget. */
  isAside: boolean;
  issuesCredential: boolean;
  namesError: boolean;
}

/** What a refresh shows about the login's health. `declined` may have other reasons than a logout. */
export function refreshOutcomeOf(response: RefreshResponse): 'served' | 'refused' | 'declined' | undefined {
  const { status, spendsToken, isAside } = response;
  if (response.hasToken && !isAside && response.issuesCredential) return 'served';
  if (spendsToken && !isAside && [400, 401].includes(status)) return 'refused';
  const isDeclined = status === 401 || (spendsToken && ([400, 403].includes(status) || response.namesError));
  return isDeclined ? 'declined' : undefined;
}

/** A refresh that the site has responded to. */
export interface Rejection extends Pick<Purpose, 'pattern' | 'onlyRefreshes'> {
  status: number;
  hasToken: boolean;
  canLogIn: boolean;
}

/** Whether a response calls for a new login. Without an option that says how, the page may find a way itself. */
export function endsLogin({ status, pattern, onlyRefreshes, hasToken, canLogIn }: Rejection): boolean {
  const isRejected = [400, 401, 403].includes(status);
  if (pattern === 'own') return isRejected;
  return onlyRefreshes && canLogIn && (hasToken ? isRejected : status === 401);
}
