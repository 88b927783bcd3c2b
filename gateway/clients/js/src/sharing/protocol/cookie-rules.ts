// The decisions about one cookie. Each is a pure function; `cookies.ts` gathers their facts and applies their results.
//
// A changed cookie is not always a spent one. Where evidence is lacking, each agent keeps its own, as with a file.

import { type Reason, TREATMENTS } from '../treatments.js';
import type { Shape } from './shapes.js';

/** A navigation, a request of a script, or any other, such as for an image. */
export type RequestKind = 'document' | 'script' | 'other';

/** Why a request takes a turn: its cookie is known to rotate, could hold a token, or has not been tried yet. */
export type Need = 'rotating' | 'precaution' | 'untried';

/**
 * How the browser's value of a credential relates to the stored one.
 *
 * - `following`: it is the value that the agent last got from the store or gave to it.
 * - `diverged`: the site has replaced a separate cookie, and the agent keeps the new value.
 * - `overridden`: the site has removed it, or replaced it in a refusal. That is not passed on.
 * - `stale`: it is outdated, and the browser gets the stored value.
 * - `dropped`: a test has changed it, so it is no longer followed.
 */
export type State = 'following' | 'diverged' | 'overridden' | 'stale' | 'dropped';

/** What is known of a cookie. */
export interface Evidence {
  shape: Shape;
  /** The option of this agent that names it. */
  option?: 'separate' | 'rotating';
  /** What this agent and others have found out. */
  known: Reason[];
  /** An exclusive test saves no other change, so `exclusive` is how a suite says that its site rotates cookies. */
  isExclusiveTest: boolean;
}

const BY_SHAPE: Record<Shape, Reason> = {
  token: 'token',
  holder: 'token',
  framework: 'framework',
  sealed: 'sealed',
  jwt: 'readable',
  json: 'readable',
  state: 'state',
  id: 'short',
  opaque: 'opaque',
};
/** What agents may have seen of a cookie whose format decides nothing, the decisive reason first. */
const FOUND_OUT: Reason[] = ['code', 'refresh', 'readable', 'state', 'opaque', 'replaced'];

/** The reason for what happens to a cookie when it changes. */
export function reasonOf({ shape, option, known, isExclusiveTest }: Evidence): Reason {
  const chosen = option ?? (['separate', 'rotating', 'refused'] as const).find((reason) => known.includes(reason));
  if (chosen) return chosen;
  if (shape === 'token' || shape === 'holder' || shape === 'framework') return BY_SHAPE[shape];
  if (isExclusiveTest) return 'replaced';
  if (shape === 'sealed') return shape;
  return FOUND_OUT.find((reason) => known.includes(reason)) ?? BY_SHAPE[shape];
}

/** Whether a cookie's changes go to the other agents. */
export function isShared(evidence: Evidence): boolean {
  return TREATMENTS[reasonOf(evidence)].kind === 'shared';
}

/** Whether the site is known to spend a cookie on ordinary requests. */
export function rotates(evidence: Evidence): boolean {
  const isCertain = ['rotating', 'refused'].includes(reasonOf(evidence));
  return isShared(evidence) && (isCertain || evidence.isExclusiveTest || evidence.known.includes('replaced'));
}

/** Whether a cookie goes along when a response renews it together with a shared one. */
export function mayTravel(evidence: Evidence, isCredential: boolean): boolean {
  if (isShared(evidence) && isCredential) return false;
  if (reasonOf(evidence) === 'separate') return false;
  return evidence.shape === 'jwt' || (!isCredential && ['id', 'opaque'].includes(evidence.shape));
}

/** Whether the site's refusals can show that it spends a separate cookie. */
export function isSuspect(evidence: Evidence): boolean {
  return leavesTraces(evidence) || reasonOf(evidence) === 'framework';
}

/** Whether the end of a login can show that, too. It has many other causes, so a framework's format outranks it. */
export function leavesTraces(evidence: Evidence): boolean {
  return ['opaque', 'readable'].includes(reasonOf(evidence));
}

/** A request that has a cookie. */
export interface Use {
  kind: RequestKind;
  /** Whether a request of that kind has left the cookie as it was, or the agent has given up trying. */
  isTried: boolean;
  /** Whether the stored login is another one than the context's. */
  isSuperseded: boolean;
}

/** Whether a request must take a turn for a cookie. */
export function needOf(evidence: Evidence, { kind, isTried, isSuperseded }: Use): Need | undefined {
  if (rotates(evidence)) return 'rotating';
  if (isSuperseded || !isShared(evidence)) return undefined;
  const reason = reasonOf(evidence);
  // The site's server can spend a token inside a cookie for any request, also for an image.
  if (reason === 'sealed' || reason === 'code' || evidence.shape === 'holder') return 'precaution';
  if (kind === 'other') return undefined;
  if (reason === 'token') return 'precaution';
  return reason === 'short' && !isTried ? 'untried' : undefined;
}

/** A cookie after some responses. */
export interface Sighting {
  /** `prolonged` is the stored value with a later expiry. */
  value: 'same' | 'prolonged' | 'new' | 'removed';
  isShared: boolean;
  rotates: boolean;
  /** A request has signed in or out. */
  isSignIn: boolean;
  /** No request had the value that is stored now. */
  wasOutdated: boolean;
  /** The site has turned the requests down, so a new value may be a visitor's. */
  isRefused: boolean;
  /** A test may have made the change, as by a mock. */
  mayBeMocked: boolean;
}

/**
 * A cookie that is `prolonged`, `rotated` or goes `along` with a rotated one is saved immediately. `own` detaches all
 * cookies of the site. The others are its new state.
 */
export type Effect =
  'none' | 'prolonged' | 'rotated' | 'along' | 'own' | Extract<State, 'diverged' | 'overridden' | 'stale'>;

/** What responses have done to a cookie. */
export function effectOf(sighting: Sighting): Effect {
  const { value, isRefused } = sighting;
  if (value === 'same') return 'none';
  if (value === 'prolonged') return 'prolonged';
  if (sighting.isSignIn) return 'own';
  // The response to a replaced cookie never beats its successor.
  if (sighting.isShared && sighting.wasOutdated) return 'stale';
  if (value === 'removed' || (isRefused && !sighting.rotates)) return 'overridden';
  if (!sighting.isShared) return 'diverged';
  return sighting.mayBeMocked ? 'none' : 'rotated';
}

/** The state of a credential after an effect. */
export function stateAfter(state: State, effect: Effect): State {
  if (effect === 'rotated' || effect === 'along') return 'following';
  return effect === 'stale' || effect === 'overridden' || effect === 'diverged' ? effect : state;
}

/** An effect on a cookie, which has been treated for some reason. */
export interface Experience {
  effect: Effect;
  reason: Reason;
  /** No refresh was among the requests. */
  isOrdinary: boolean;
  /** The store had an unexpired value. */
  wasStored: boolean;
}

/** What an effect shows about a cookie, for other agents and for people. */
export function lessonsOf({ effect, reason, isOrdinary, wasStored }: Experience): Reason[] {
  // A refresh may have replaced it, which its own observation decides.
  if (effect === 'diverged') return ['opaque', 'readable'].includes(reason) && !isOrdinary ? [] : [reason];
  if (effect !== 'rotated') return [];
  if (!isOrdinary || !wasStored) return [reason];
  return reason === 'short' ? ['replaced'] : ['replaced', reason];
}

/**
 * What it shows that a refresh has replaced a cookie. One that has also changed on an ordinary request is merely
 * written anew. A readable one is an access token if the login `hasOtherToken`.
 */
export function lessonsOfRefresh(evidence: Evidence, hasOtherToken: boolean): Reason[] {
  const reason = reasonOf(evidence);
  if (evidence.known.includes(reason)) return [];
  if (reason === 'readable') return [hasOtherToken ? 'readable' : 'refresh'];
  return reason === 'opaque' ? ['refresh'] : [];
}

/** What a success shows about its request's cookie. A short one is tried only by a request that has a turn. */
export function lessonsOfSuccess(reason: Reason): Reason[] {
  if (reason === 'short') return [];
  return reason === 'token' || reason === 'sealed' ? [reason] : ['unchanged'];
}

/** A credential beside its stored value. */
export interface Lag {
  state: State;
  isShared: boolean;
  /** What has happened to the stored value since the agent got it. */
  stored: 'same' | 'prolonged' | 'new';
}

/** Whether an agent must catch up with the store. */
export function isBehind({ state, isShared, stored }: Lag): boolean {
  return state === 'stale' || stored === 'prolonged' || (stored === 'new' && isShared);
}

/** The browser's value of a credential that is behind. */
export interface Holding {
  state: State;
  /** What has happened to it since the agent got it. `signIn` is a script's value after a sign-in. */
  own: 'same' | 'new' | 'removed' | 'signIn';
  /** Whether the stored value is another one, and not only prolonged. */
  isReplaced: boolean;
}

/** Whether the browser gets the stored value. One that a page has removed, or set at a sign-in, stays as it is. */
export function takesStored({ state, own, isReplaced }: Holding): boolean {
  return own === 'same' || state === 'overridden' || state === 'stale' || (isReplaced && own === 'new');
}
