// What a credential is, and where a value hides one. It has no I/O.
//
// The server has the same rules for names and cookies. Both run the vectors of tests/sharing/credentials.json.

import type { Cookie, StorageState } from '../types.js';
import { type Entry, entriesOf } from './states.js';

const MAX_DEPTH = 24;
/** A shorter value is too easy to guess, unless its name says what it is. */
const SECRET_LENGTH = 16;
/** Names that describe a token, or that are no part of a login. */
const NO_TOKEN = /[cx]srf|expir|last_?refresh|(type|time|timestamp|_at|url|uri|endpoint|keys)$/i;
const JWT = /(eyJ[\w-]*|e30)\.eyJ[\w-]+\./;
/** No text has a 16-bit code that Unicode leaves unassigned. The output of `lz-string` has many, and stray spaces. */
const BINARY = /(?=\p{Unassigned})[\u0100-\uffff]/u;
/** A CDN, a bot filter or a load balancer sets these. They can change on any page, logged in or not. */
const INFRASTRUCTURE = new Set([
  '__cf_bm', '_cfuvid', '__cflb', '__cfruid', 'ak_bmsc', 'bm_sv', 'bm_mi', 'bm_s', 'AWSALB', 'AWSALBCORS',
  'ARRAffinity', 'ARRAffinitySameSite', 'GCLB', 'INGRESSCOOKIE',
]);

/** A string or number within a value. `path` leads to it from the outermost value. */
export interface Field {
  name: string;
  value: string;
  path: string;
}

export const isTokenName = (name: string) => /token|refresh$/i.test(name) && !NO_TOKEN.test(name);
export const isRefreshName = (name: string) => isTokenName(name) && /refresh/i.test(name);
/** A small number or a time is no token, whatever its name. */
export const isTrivial = (value: string) => /^(-?\d{1,7}|[12]\d{9}(\d{3})?(\.\d+)?|\d{4}-\d\d-\d\dT.*)$/.test(value);
export const isCredential = ({ name, value }: Field) => JWT.test(value) || (isTokenName(name) && !isTrivial(value));
export const isRefreshToken = ({ name, value }: Field) => isRefreshName(name) && !isTrivial(value);
const isText = (value: string) => /\s|:\/\//.test(value) && !BINARY.test(value);
/** Whether a value could be a token, whatever its name. */
export const isOpaque = (value: string) => value.length >= SECRET_LENGTH && !isText(value) && !isTrivial(value);

/** Whether a cookie's name is that of a CDN, a bot filter or a load balancer. */
export const isInfrastructure = (name: string) => INFRASTRUCTURE.has(name);

export function isCredentialCookie({ name, value, httpOnly }: Cookie): boolean {
  if (value === '' || isInfrastructure(name)) return false;
  return httpOnly || /^__(host-)?http-/i.test(name) || isRefreshName(name) || JWT.test(value);
}

/** A value without the encoding and the prefix that a page may add. */
function bare(text: string): string {
  try {
    text = decodeURIComponent(text);
  } catch {
    // It only has a percent sign.
  }
  return text.trim().replace(/^(Bearer|JWT|Token) /i, '');
}

/** The JSON that a string holds, also in Base64. */
function parsed(text: string): unknown {
  const encoded = /^(?:base64-)?(eyJ[\w+/=-]+)$/.exec(text)?.[1];
  if (!encoded && !/^["[{]/.test(text)) return undefined;
  try {
    return JSON.parse(encoded ? Buffer.from(encoded, 'base64').toString() : text);
  } catch {
    return undefined;
  }
}

/** Members by their names. A record of a database, and Playwright's encodings of objects, spell names as values. */
function membersOf(name: string, value: object): [name: string, step: string, member: unknown][] {
  if (Array.isArray(value)) {
    return value.map((it, index) => [value[0] === 'o' ? String(value[index - 1]) : name, String(index), it]);
  }
  const { k, key = k } = value as { k?: unknown; key?: unknown };
  const nameOf = (member: string) => {
    if (/^(v|value|valueEncoded)$/.test(member) && typeof key === 'string') return key;
    // An object that is named like a token has it in one of these.
    if (/^(value|valueEncoded|secret|data)$/.test(member) && isTokenName(name)) return name;
    return member === 'access' && isTokenName(name) ? 'access_token' : member;
  };
  return Object.entries(value).map(([member, it]) => [nameOf(member), member, it]);
}

/** The strings and numbers in a value, also in JSON that a string holds. */
export function fieldsOf(name: string, value: unknown, path = name, depth = 0): Field[] {
  if (depth > MAX_DEPTH || value === null) return [];
  if (typeof value === 'object') {
    return membersOf(name, value).flatMap(([key, step, it]) => fieldsOf(key, it, `${path}\n${step}`, depth + 1));
  }
  if (typeof value !== 'string' && typeof value !== 'number') return [];
  const text = String(value);
  const inner = parsed(text) ?? parsed(bare(text));
  if (inner !== undefined) return fieldsOf(name, inner, path, depth + 1);
  return /^(|true|false|null|undefined)$/.test(text) ? [] : [{ name, value: bare(text), path }];
}

/** The fields of a body: JSON, a form, or plain text. */
export function bodyFields(text: string): Field[] {
  const pairs = /^[\w.%[\]-]+=[^=]/.test(text)
    ? [...new URLSearchParams(text)]
    : [...text.matchAll(/form-data; name="([^"]*)"\r\n\r\n(.*)/g)]
      .map(([, name = '', value]) => [name, value] as const);
  return pairs.length > 0 ? pairs.flatMap(([name, value]) => fieldsOf(name, value)) : fieldsOf('', text.trim());
}

const fieldsByItem = new WeakMap<object, Field[]>();

export function entryFields({ place, name, text, kind, item }: Entry): Field[] {
  if (!fieldsByItem.has(item)) fieldsByItem.set(item, fieldsOf(name, kind === 'indexedDB' ? item : text, place));
  return fieldsByItem.get(item) as Field[];
}

export function stateFields(state: StorageState): Field[] {
  return [...entriesOf(state).values()].flatMap(entryFields);
}

/** The credentials of an entry. A cookie that is one counts as a whole. */
export function entryCredentials(entry: Entry): Field[] {
  if (entry.kind !== 'cookies') return entryFields(entry).filter(isCredential);
  return isCredentialCookie(entry.item as Cookie) ? [{ name: entry.name, value: entry.text, path: entry.place }] : [];
}

export function credentialsOf(state: StorageState): Field[] {
  return [...entriesOf(state).values()].flatMap(entryCredentials);
}

export function hasRefreshToken(state: StorageState): boolean {
  return stateFields(state).some(isRefreshToken);
}

/** Whether `state` has all credentials of `earlier`, or all that could be one if none is known to be. */
export function keepsLogin(earlier: StorageState, state: StorageState): boolean {
  const values = new Set([...stateFields(state), ...credentialsOf(state)].map(({ value }) => value));
  return likelyCredentials(earlier).every(({ value }) => values.has(value));
}

function likelyCredentials(state: StorageState): Field[] {
  const credentials = credentialsOf(state);
  return credentials.length > 0 ? credentials : stateFields(state).filter(({ value }) => isOpaque(value));
}

/** Whether the refresh tokens of `earlier` have gone without successors, or all its credentials if it has none. */
export function losesLogin(earlier: StorageState, state: StorageState): boolean {
  const [tokens, credentials] = [stateFields(earlier).filter(isRefreshToken), credentialsOf(earlier)];
  const names = new Set([...stateFields(state), ...credentialsOf(state)].map(({ name }) => name));
  return credentials.length > 0 && !(tokens.length > 0 ? tokens : credentials).some(({ name }) => names.has(name));
}

/** Whether anything has gone that could be a credential. */
export function mayLoseLogin(earlier: StorageState, state: StorageState): boolean {
  const names = new Set([...stateFields(state), ...credentialsOf(state)].map(({ name }) => name));
  return likelyCredentials(earlier).some(({ name }) => !names.has(name));
}

/** The names of a state's credentials, and of long values that are named like those of a session. */
export function credentialNames(state: StorageState): string[] {
  const named = stateFields(state).filter(({ name, value }) =>
    /(token|access|session|auth|authorization|sid|jwt)$|^[ar]t$/i.test(name) && !/[cx]srf/i.test(name) &&
      !isTrivial(value));
  return [...credentialsOf(state), ...named].map(({ name }) => name);
}

/** Whether a state has only cookies, none of which looks like a credential. */
export function seemsLoggedOut(state: StorageState): boolean {
  return state.origins.length === 0 && credentialNames(state).length === 0;
}

/** The origins of frames that have a token which a state lacks. */
export function framesWithoutToken(framed: StorageState['origins'], state: StorageState): string[] {
  const values = new Set(stateFields(state).map(({ value }) => value));
  const lacks = (origin: StorageState['origins'][number]) =>
    credentialsOf({ cookies: [], origins: [origin] }).some(({ value }) => !values.has(value));
  return [...new Set(framed.filter(lacks).map(({ origin }) => origin))];
}

/** Whether a state has a private key that a page can import again. */
export function hasPortableKey(state: StorageState): boolean {
  return stateFields(state).some(({ name, value }) => name === 'd' || /PRIVATE KEY/.test(value));
}
