// A site's response to a refresh, as the server stores it. Its notes tell other agents which token it has replaced.
//
// Agents of release 0.10.0 write and read the same responses, with only the note of the spent token.

import { createHash } from 'node:crypto';
import { members } from '../../errors.js';
import type { Cookie } from '../../types.js';
import { type Field, bodyFields, fieldsOf, isCredential, isRefreshToken, isTokenName } from '../credentials.js';
import type { SiteRequest, SiteResponse } from '../adapter.js';
import { endpointOf } from '../patterns.js';
import type { Sent } from './requests.js';

/** The header of the notes. No page gets it. */
const NOTE = 'psp-spent';
/** Headers that describe one transfer, and would be false in a replay. */
const TRANSFER = /^(content-(encoding|length|md5|digest)|transfer-encoding|connection|keep-alive|etag|psp-spent|:.*)$/;
/** The server takes 64 KiB. */
const MAX_BYTES = 60_000;
/** A response is replayed for a quarter of its token's lifetime, but no longer than this. */
const MAX_REPLAY_AGE_MS = 10_000;
const ASSUMED_LIFETIME_MS = 8_000;

/** A response of a site. Its body is decompressed, in Base64. */
export interface SiteAnswer {
  url: string;
  status: number;
  headers: { name: string; value: string }[];
  body: string;
}

/** A response, and the generation to which it leads. */
export interface StoredAnswer extends SiteAnswer {
  generation: number;
}

export interface Notes {
  /** The hash of the token that the response has replaced. */
  spent?: string;
  /** The name of the field that had it. */
  field?: string;
  /** Identifies the request, if the same one from another agent may get this response. */
  call?: string;
  /** When the response came, in milliseconds since 1970. */
  at?: string;
}

export const hashOf = (text: string) => createHash('sha256').update(text).digest('hex');
const textOf = (answer: SiteAnswer) => Buffer.from(answer.body ?? '', 'base64').toString();

export function answerOf(request: SiteRequest, { status, headers }: SiteResponse, body: string): SiteAnswer {
  const kept = Object.entries(headers).filter(([name]) => !TRANSFER.test(name) && name !== 'set-cookie');
  return { url: endpointOf(request.url), status, headers: kept.map(([name, value]) => ({ name, value })), body };
}

/** What a response has for the page's script. */
export function answerFields(answer: SiteAnswer): Field[] {
  const inHeaders = (answer.headers ?? []).filter(({ name }) => name === 'authorization' || isTokenName(name));
  return [...bodyFields(textOf(answer)), ...inHeaders.flatMap(({ name, value }) => fieldsOf(name, value))];
}

/** The refresh token that a response issues. */
export function successorIn(answer: SiteAnswer): string | undefined {
  return answerFields(answer).find((field) => isRefreshToken(field) || field.name === 'rt')?.value;
}

/** Identifies a request apart from its tokens. */
export function callOf({ url, method, headers }: SiteRequest, fields: Sent[]): string {
  const constant = fields.filter((it) => it.part !== 'headers' && !isCredential(it) && it.name !== 'rt');
  return hashOf(JSON.stringify([method, endpointOf(url), headers.origin, constant.map((it) => [it.path, it.value])]));
}

export function notesOf(answer: SiteAnswer): Notes {
  const values = (answer.headers ?? []).filter(({ name }) => name === NOTE).map(({ value }) => value.split(' '));
  return Object.fromEntries(values.map(([name = '', value]) =>
    (value === undefined ? ['spent', name] : [name, value])));
}

function cookieLine({ name, value, domain, path, expires, httpOnly, secure, sameSite }: Cookie): string {
  return [
    `${name}=${value}`, `Path=${path}`, `SameSite=${sameSite}`,
    domain.startsWith('.') && `Domain=${domain}`,
    expires >= 0 && `Expires=${new Date(expires * 1000).toUTCString()}`,
    httpOnly && 'HttpOnly',
    secure && 'Secure',
  ].filter(Boolean).join('; ');
}

/** A response as it is stored. Of one that the server would refuse, only the token stays, which no page gets. */
export function stamped(answer: SiteAnswer, { spent, ...notes }: Notes, cookies: Cookie[]): SiteAnswer {
  const noted = (texts: (string | undefined)[]) => texts.flatMap((value) => (value ? [{ name: NOTE, value }] : []));
  const named = (all: Notes) => Object.entries({ ...all }).map(([name, value]) => value && `${name} ${value}`);
  const lines = cookies.map((cookie) => ({ name: 'set-cookie', value: cookieLine(cookie) }));
  const whole = { ...answer, headers: [...answer.headers, ...lines, ...noted([spent, ...named(notes)])] };
  if (answer.status < 300 && JSON.stringify(whole).length <= MAX_BYTES) return whole;
  const body = Buffer.from(JSON.stringify({ refresh_token: successorIn(answer) })).toString('base64');
  const url = `${new URL(answer.url).origin}/#token`;
  return { url, status: 200, headers: noted([spent, ...named({ field: notes.field })]), body };
}

function lifetimeMs(fields: Field[]): number {
  const ofToken = (value: string) => {
    const { exp, iat } = members(Buffer.from(/^eyJ[\w-]*\.([\w-]+)\./.exec(value)?.[1] ?? '', 'base64url').toString());
    return Number(exp) - Number(iat);
  };
  const seconds = fields.map(({ name, value }) => (/^expires_?in$/i.test(name) ? Number(value) : ofToken(value)));
  return seconds.some((it) => it > 0) ? 1000 * Math.min(...seconds.filter((it) => it > 0)) : ASSUMED_LIFETIME_MS;
}

/** A stored response for another page that makes the same call, with its remaining lifetime; none if it is old. */
export function replayOf(answer: SiteAnswer, call: string, nowMs: number): SiteAnswer | undefined {
  const [notes, fields] = [notesOf(answer), answerFields(answer)];
  const ageMs = nowMs - Number(notes.at);
  const isFresh = ageMs >= 0 && ageMs < Math.min(MAX_REPLAY_AGE_MS, lifetimeMs(fields) / 4);
  if (notes.call !== call || !isFresh) return undefined;
  const text = textOf(answer).replace(/(expires_?in"\s*:\s*"?)(\d+)/gi, (_, before: string, seconds: string) =>
    before + String(Math.max(0, Number(seconds) - Math.ceil(ageMs / 1000))));
  const headers = answer.headers.filter(({ name }) => name !== NOTE && name !== 'set-cookie');
  return { ...answer, headers, body: Buffer.from(text).toString('base64') };
}
