// Follows the values of a refresh through request, answer and storage. It has no I/O.
//
// The package does not know how a site's script keeps its tokens. So it looks for the values themselves. In doubt, a
// state or request counts as behind: that costs a replay, while the opposite error would spend a token twice.

import { members } from '../errors.js';
import type { StorageState } from '../types.js';
import { type SiteAnswer, textOf } from './answers.js';
import { EMPTY_STATE, isEmpty, newValues } from './states.js';

const REFRESH_NAME = /refresh[_.-]?(token)?$|^rt$/i;
const SECRET_NAME = /(token|refresh|access|session|auth|authorization|sid|jwt)$|^[ar]t$/i;
const SECRET_LENGTH = 16;
const MAX_DEPTH = 24;
/** How many spent and new values of a site are remembered. */
const MAX_VALUES = 1_024;
/** The time that a live page gets to store an answer that cannot be found in its storage. */
export const SHORT_GRACE_MS = 300;
const LONG_GRACE_MS = 3_000;
/** How long an answer that names no end counts as good. */
const ASSUMED_LIFE_MS = 30_000;

/** A request of a page. The names of its headers are in lower case, and `cookie` is among them. */
export interface SiteRequest {
  url: string;
  method: string;
  headers: Record<string, string>;
  body: string;
}

interface Field {
  name: string;
  value: string;
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** A value without the encoding and the prefix that a page may add. */
export function bare(text: string): string {
  return decoded(text).trim().replace(/^Bearer /i, '');
}

/** The strings and numbers in a value, also in JSON that a string holds. */
function leaves(name: string, value: unknown, depth = 0): Field[] {
  if (depth > MAX_DEPTH || value === null) return [];
  if (typeof value === 'object') return Object.entries(value).flatMap(([key, it]) => leaves(key, it, depth + 1));
  if (typeof value !== 'string' && typeof value !== 'number') return [];
  const text = bare(String(value));
  try {
    if (/^["[{]/.test(text)) return leaves(name, JSON.parse(text), depth + 1);
  } catch {
    // It only begins like JSON.
  }
  return /^(|true|false|null|undefined)$/.test(text) ? [] : [{ name, value: text }];
}

function pairFields(pairs: Iterable<[string, string]>): Field[] {
  return [...pairs].flatMap(([name, value]) => leaves(name, value));
}

function bodyFields(text: string): Field[] {
  if (/^[\w.%-]+=[^=]/.test(text)) return pairFields(new URLSearchParams(text));
  const parts = [...text.matchAll(/form-data; name="([^"]*)"\r\n\r\n(.*)/g)];
  return parts.length > 0 ? parts.flatMap(([, name = '', value]) => leaves(name, value)) : leaves('', text);
}

function cookiePair(text: string): [string, string] {
  const [name = '', ...value] = text.replace(/;.*/s, '').split('=');
  return [name.trim(), value.join('=')];
}

function sentCookies({ headers }: SiteRequest): Field[] {
  return pairFields((headers.cookie ?? '').split(';').map(cookiePair));
}

function scriptHeaders(headers: [string, string][]): Field[] {
  return pairFields(headers.filter(([name]) => SECRET_NAME.test(name)));
}

/** What the page's script has put into a request. */
function sentFields({ url, headers, body }: SiteRequest): Field[] {
  return [...bodyFields(body), ...pairFields(new URL(url).searchParams), ...scriptHeaders(Object.entries(headers))];
}

function answeredFields(answer: SiteAnswer): Field[] {
  return [...bodyFields(textOf(answer)), ...scriptHeaders(answer.headers.map(({ name, value }) => [name, value]))];
}

function stateFields({ cookies, origins }: StorageState): Field[] {
  const entries = [...cookies, ...origins.flatMap((it) => [...(it.localStorage ?? []), ...(it.sessionStorage ?? [])])];
  const databases = origins.flatMap(({ indexedDB }) => leaves('', indexedDB));
  return [...entries.flatMap(({ name, value }) => leaves(name, value)), ...databases];
}

const valuesOf = (fields: Field[]) => fields.map(({ value }) => value);
const storedValues = (state: StorageState) => new Set(valuesOf(stateFields(state)));
/** A small number or a time is no token, whatever its name. */
const isDistinct = (value: string) => !/^(\d{1,7}|[12]\d{9}(\d{3})?|\d{4}-\d\d-\d\dT.*)$/.test(value);
export const isRefreshToken = ({ name, value }: Field) => REFRESH_NAME.test(name) && isDistinct(value);
const isPlainToken = ({ name, value }: Field) => name.toLowerCase() === 'token' && isDistinct(value);
const isSecret = ({ name, value }: Field) =>
  value.length >= SECRET_LENGTH || (SECRET_NAME.test(name) && isDistinct(value));
const hasName = (fields: Field[], name: string) => fields.some((field) => field.name === name);
const firstFilled = (...lists: Field[][]) => lists.find((list) => list.length > 0) ?? [];

/** Whether a request to a refresh endpoint spends no refresh token: a preflight, or another grant of OAuth. */
export function spendsNothing(request: SiteRequest): boolean {
  const grant = sentFields(request).find(({ name }) => /^grant_?type$/i.test(name));
  return request.method === 'OPTIONS' || (grant !== undefined && !/refresh/i.test(grant.value));
}

/** What a context knows of its login's tokens. */
export interface Evidence {
  state: StorageState;
  histories: TokenHistory[];
}

function knownFields({ state, histories }: Evidence): Field[] {
  return [...stateFields(state), ...histories.flatMap((it) => it.fields())]
    .filter(({ value }) => value.length >= SECRET_LENGTH);
}

/** The fields of the body and the query, with `*` in the place of each token. */
export function fieldsWithoutTokens(request: SiteRequest, evidence: Evidence): Field[] {
  const tokens = valuesOf(knownFields(evidence).filter(({ name }) => SECRET_NAME.test(name)));
  return sentFields({ ...request, headers: {} }).map(({ name, value }) =>
    ({ name, value: SECRET_NAME.test(name) ? '*' : tokens.reduce((text, it) => text.replaceAll(it, '*'), value) }));
}

/** The kind of stored, spent or issued token in the body or the query: `refresh` if either side names it like one. */
export function carriedToken(request: SiteRequest, evidence: Evidence): 'refresh' | 'other' | undefined {
  const sent = sentFields({ ...request, headers: {} });
  const known = knownFields(evidence);
  const isSent = ({ value }: Field) => sent.some((it) => it.value.includes(value));
  const named = valuesOf(sent.filter(isRefreshToken));
  if (known.some((it) => named.includes(it.value) || (isRefreshToken(it) && isSent(it)))) return 'refresh';
  return known.some((it) => SECRET_NAME.test(it.name) && isSent(it)) ? 'other' : undefined;
}

/** The refresh tokens that the page's script has put into a request. If nothing is named like one, `token` may be. */
export function sentTokens(request: SiteRequest): string[] {
  const sent = sentFields(request);
  const isNamed = [...sent, ...sentCookies(request)].some(isRefreshToken);
  return valuesOf(sent.filter(isNamed ? isRefreshToken : isPlainToken));
}

/**
 * The sent tokens, if the answer has replaced them. A plain `token` needs a successor of its own length, which may also
 * be an access token. So it counts only if the state `before` did not show it: otherwise the storage tells.
 */
export function replacedTokens(request: SiteRequest, answer: SiteAnswer, before: StorageState): string[] {
  const [sent, got] = [sentTokens(request), answeredFields(answer)];
  const issued = got.filter(isRefreshToken);
  const hasSuccessor = sentFields(request).some(isRefreshToken)
    ? issued.length > 0
    : !hasValues(before, sent) &&
      firstFilled(issued, got.filter(isPlainToken)).some(({ value }) => value.length === sent[0]?.length);
  return hasSuccessor && !firstFilled(issued, got).some(({ value }) => sent.includes(value)) ? sent : [];
}

/** The refresh tokens that an answer has for the page's script. */
export function issuedTokens(answer: SiteAnswer): string[] {
  return valuesOf(answeredFields(answer).filter(isRefreshToken));
}

/** The secrets of an answer that neither its request nor the state `before` had. */
export function newSecrets(request: SiteRequest, answer: SiteAnswer, before: StorageState): Field[] {
  const old = new Set(valuesOf([...sentFields(request), ...sentCookies(request), ...stateFields(before)]));
  return [...answeredFields(answer), ...pairFields(headerOf(answer, 'set-cookie').map(cookiePair))]
    .filter((it) => isSecret(it) && !old.has(it.value));
}

export function hasRefreshToken(state: StorageState): boolean {
  return stateFields(state).some(isRefreshToken);
}

/** The values of a state that are named like tokens. */
export function tokensOf(state: StorageState): string[] {
  return valuesOf(stateFields(state).filter((it) => isRefreshToken(it) || (isSecret(it) && SECRET_NAME.test(it.name))));
}

function jwtEnd(value: string): number {
  const claims = /^eyJ[\w-]*\.([\w-]+)\./.exec(value)?.[1] ?? '';
  return Number(members(Buffer.from(claims, 'base64url').toString()).exp ?? NaN) * 1000;
}

function headerOf(answer: SiteAnswer, wanted: string): string[] {
  return valuesOf(answer.headers.filter(({ name }) => name.toLowerCase() === wanted));
}

/** When the site has sent an answer, if it says so. */
export function dateOf(answer: SiteAnswer): number | undefined {
  const dateMs = Date.parse(headerOf(answer, 'date')[0] ?? '');
  return Number.isNaN(dateMs) ? undefined : dateMs;
}

/** Whether a token of an answer has expired: by a JWT's `exp`, `expires_in`, a cookie's `Max-Age`, or else its age. */
export function hasExpired(answer: SiteAnswer, nowMs: number): boolean {
  const lines = headerOf(answer, 'set-cookie').filter((line) => pairFields([cookiePair(line)]).some(isSecret));
  const fields = [...bodyFields(textOf(answer)), ...pairFields(lines.map(cookiePair))];
  const lifetimes = [
    ...valuesOf(fields.filter(({ name }) => /^expires_?in$/i.test(name))),
    ...lines.map((line) => /;\s*max-age=(\d+)/i.exec(line)?.[1]),
  ].map(Number).filter((seconds) => seconds > 0);
  const issued = dateOf(answer) ?? NaN;
  const ends = [...valuesOf(fields).map(jwtEnd), ...lifetimes.map((seconds) => issued + seconds * 1000)];
  return ends.every(Number.isNaN) ? issued + ASSUMED_LIFE_MS <= nowMs : ends.some((end) => end <= nowMs);
}

/** Whether any secret of `earlier` has gone without a successor. */
export function losesSecret(earlier: StorageState, state: StorageState): boolean {
  const names = new Set(stateFields(state).map(({ name }) => name));
  return stateFields(earlier).some((it) => isSecret(it) && !names.has(it.name));
}

/** The refresh tokens of a state, or if it has none, the values that are named like credentials. */
function credentialsOf(state: StorageState): Field[] {
  const fields = stateFields(state);
  const named = fields.filter((it) => isSecret(it) && SECRET_NAME.test(it.name) && !/[cx]srf/i.test(it.name));
  return firstFilled(fields.filter(isRefreshToken), named);
}

/** The names of a state's HttpOnly cookies, and of its values that are named like credentials. */
export function credentialNames(state: StorageState): string[] {
  return [...state.cookies.filter(({ httpOnly }) => httpOnly), ...credentialsOf(state)].map(({ name }) => name);
}

/** Whether a state has only cookies, none of which looks like a credential. */
export function seemsLoggedOut(state: StorageState): boolean {
  return state.origins.length === 0 && credentialNames(state).length === 0;
}

/** Whether all credentials of `earlier` have gone. */
export function losesLogin(earlier: StorageState, state: StorageState): boolean {
  const [credentials, fields] = [credentialsOf(earlier), stateFields(state)];
  return credentials.length > 0 && !credentials.some(({ name }) => hasName(fields, name));
}

/** Like `losesLogin`, but if no value is named like a credential, any secret may be one. */
export function mayLoseLogin(earlier: StorageState, state: StorageState): boolean {
  return credentialsOf(earlier).length > 0 ? losesLogin(earlier, state) : losesSecret(earlier, state);
}

/** Whether a state still has all credentials of `earlier`, or all secrets if none is named like one. */
export function keepsLogin(earlier: StorageState, state: StorageState): boolean {
  const credentials = firstFilled(credentialsOf(earlier), stateFields(earlier).filter(isSecret));
  return hasValues(state, valuesOf(credentials));
}

export function hasValues(state: StorageState, values: string[]): boolean {
  const stored = storedValues(state);
  return values.every((value) => stored.has(value));
}

/** Whether a refresh token of `earlier` has got another value. */
export function rotates(earlier: StorageState, state: StorageState): boolean {
  const [fields, stored] = [stateFields(state), storedValues(state)];
  return stateFields(earlier).some((it) => isRefreshToken(it) && hasName(fields, it.name) && !stored.has(it.value));
}

/** What one answer changes in a browser. */
export class Step {
  /** The values of the request that the answer has replaced for certain. */
  readonly replaced: string[];
  /** The values by which a later request shows that its page has the answer. */
  readonly proofs: string[];
  /** The values of request and answer that are named like refresh tokens. */
  readonly refreshTokens: string[];
  /** All values of the answer. */
  readonly answered: Set<string>;
  /** Whether it has replaced values, and the earlier state has all of them. */
  readonly replacesStored: boolean;
  /** Whether it replaces a secret cookie, and the page's script has no part in the refresh. */
  readonly isInCookies: boolean;
  readonly #before: StorageState;
  /** The request's secrets that came from the storage. */
  readonly #carried: string[];
  /** The new values that the page should store. */
  readonly #expected: string[];
  readonly #rotatedCookies: Field[];
  readonly #hasSuccessor: boolean;

  /** `before` is the state of the site's group before the browser got anything of the answer. */
  constructor(request: SiteRequest, answer: SiteAnswer, before: StorageState) {
    const [sent, cookies, stored] = [sentFields(request), sentCookies(request), storedValues(before)];
    const lines = valuesOf(answer.headers.filter(({ name }) => name === 'set-cookie'));
    const [set, got] = [pairFields(new Map(lines.map(cookiePair))), answeredFields(answer)];
    const [asked, answered] = [new Set(valuesOf([...sent, ...cookies])), new Set(valuesOf([...got, ...set]))];

    const issued = got.filter(({ value }) => !asked.has(value));
    const secrets = firstFilled(sent.filter(isRefreshToken), sent.filter(isSecret));
    const namesakes = issued.filter((field) => isSecret(field) && hasName(secrets, field.name));
    const successors = firstFilled(issued.filter(isRefreshToken), namesakes);
    const oldTokens = issued.some(isRefreshToken) ? sent.filter(isRefreshToken) : [];
    const unseen = issued.filter(({ value }) => !stored.has(value));
    const rotated = set.filter((it) => isSecret(it) && hasName(cookies, it.name) && !asked.has(it.value));
    const oldCookies = cookies.filter(({ name }) => hasName(rotated, name));

    this.answered = answered;
    this.refreshTokens = valuesOf([...sent, ...got, ...set].filter(isRefreshToken));
    this.#before = before;
    this.#carried = valuesOf(secrets).filter((value) => stored.has(value) && !answered.has(value));
    this.#rotatedCookies = rotated;
    this.#hasSuccessor = successors.length > 0;
    this.isInCookies = rotated.length > 0 && secrets.length === 0 && !this.#hasSuccessor;
    this.#expected = valuesOf(firstFilled(successors, unseen.filter(isSecret), this.isInCookies ? [] : unseen));
    this.replaced = valuesOf([...oldTokens, ...oldCookies]).filter((value) => !answered.has(value));
    this.replacesStored = this.replaced.length > 0 && this.replaced.every((value) => stored.has(value));
    this.proofs = valuesOf(this.isInCookies ? rotated : successors);
  }

  /** Whether a state has the answer. The page got it `elapsedMs` ago, and `isPageAlive` if it is still loaded. */
  isShownBy(state: StorageState, elapsedMs: number, isPageAlive: boolean): boolean {
    const fields = stateFields(state);
    const stored = new Set(valuesOf(fields));
    const isStored = (value: string) => stored.has(value);
    if (isEmpty(state) || this.replaced.some(isStored)) return false;
    if (!this.#rotatedCookies.every(({ name }) => hasName(fields, name))) return false;
    if (this.#expected.some(isStored)) return true;
    // The page has dropped its token and has stored no other one: it has logged out.
    if (this.#carried.some((value) => !isStored(value) && !this.replaced.includes(value))) return false;
    if (this.#expected.length === 0) return true;
    // From here on, the page keeps the new values in its memory, or in a form that cannot be read.
    if (this.isInCookies) return elapsedMs >= SHORT_GRACE_MS || !isPageAlive;
    if (this.#hasSuccessor && (this.#carried.length > 0 || !this.#mayHide(state))) return false;
    return isPageAlive && elapsedMs >= LONG_GRACE_MS;
  }

  /** Whether the answer has a new token that cannot be read in a state. */
  isHiddenIn(state: StorageState): boolean {
    return this.#hasSuccessor && !this.#expected.some((value) => hasValues(state, [value]));
  }

  /** The values that the answer has put into a state. If its token is hidden, any new secret may be that one. */
  valuesIn(state: StorageState): string[] {
    const old = storedValues(this.#before);
    const secrets = this.isHiddenIn(state) ? stateFields(state).filter(isSecret) : [];
    return [...this.answered, ...valuesOf(secrets).filter((value) => !old.has(value))];
  }

  /** Whether a state has a new entry that is long enough to be the new token, encrypted. */
  #mayHide(state: StorageState): boolean {
    return newValues(state, this.#before).some((value) =>
      !this.answered.has(value) && this.#expected.some((token) => value.length >= token.length));
  }

  /** The request's secrets that the page has removed from its storage. */
  droppedBy(state: StorageState): string[] {
    const stored = storedValues(state);
    return this.#carried.filter((value) => !stored.has(value));
  }
}

function remember(known: Map<string, number>, values: string[], generation: number): void {
  for (const value of values) known.set(value, generation);
  for (const value of [...known.keys()].slice(0, -MAX_VALUES)) known.delete(value);
}

/** The generation of a request that only a restore can help. */
export const NO_GENERATION = -1;

/** The generations of the values that one browser has seen of one site. */
export class TokenHistory {
  readonly #spent = new Map<string, number>();
  readonly #issued = new Map<string, number>();
  /** Spent and issued values include CSRF and access tokens, which any operation may carry. These do not. */
  readonly #refreshTokens = new Map<string, number>();
  /** The state after the last answer or restore. It may not be saved. */
  #latest = EMPTY_STATE;

  /** Notes an answer that leads from one generation to another. A cookie can return to an earlier value. */
  record(step: Step, gap: { from: number; to: number }): void {
    this.spend(step.replaced, gap.from);
    for (const value of step.answered) this.#spent.delete(value);
    remember(this.#issued, step.proofs, gap.to);
    remember(this.#refreshTokens, step.refreshTokens, gap.to);
  }

  /** The remembered values, named by their kind. */
  fields(): Field[] {
    return [...this.#refreshTokens.keys(), ...this.#spent.keys(), ...this.#issued.keys()]
      .map((value) => ({ name: this.#refreshTokens.has(value) ? 'refresh' : 'token', value }));
  }

  spend(values: string[], generation: number): void {
    remember(this.#spent, values, generation);
  }

  /** Notes the tokens that have left the storage. Another tab may still have one in its memory. */
  spendDropped(earlier: StorageState, state: StorageState, generation: number): void {
    const stored = storedValues(state);
    const tokens = stateFields(earlier).filter((field) => isRefreshToken(field) || this.#issued.has(field.value));
    this.spend(valuesOf(tokens).filter((value) => !stored.has(value)), generation);
    remember(this.#refreshTokens, valuesOf([...tokens, ...stateFields(state)].filter(isRefreshToken)), generation);
    this.#latest = state;
  }

  /** A tab can keep a token over a restore, as in `window.name`. */
  restore(earlier: StorageState, state: StorageState): void {
    for (const dropped of [this.#latest, earlier]) this.spendDropped(dropped, state, NO_GENERATION);
    this.#issued.clear();
    for (const value of storedValues(state)) this.#spent.delete(value);
  }

  hasSpent(state: StorageState): boolean {
    return stateFields(state).some(({ value }) => this.#spent.has(value));
  }

  /** The page's generation, unless the request's values show another one: tabs share storage, but not memory. */
  generationOf(request: SiteRequest, ofPage: number): number {
    const values = valuesOf([...sentFields(request), ...sentCookies(request)]);
    const proven = Math.max(ofPage, ...values.flatMap((value) => this.#issued.get(value) ?? []));
    return Math.min(proven, ...values.flatMap((value) => this.#spent.get(value) ?? []));
  }
}
