// Tells from a cookie's name and value what it can hold. The rules know formats, and no products. It has no I/O.

import { inflateSync } from 'node:zlib';
import { members } from '../../errors.js';
import type { Cookie } from '../../types.js';
import { fieldsOf, isInfrastructure, isOpaque, isRefreshName, isRefreshToken } from '../credentials.js';
import { type Family, familyName, isCsrfName, isLoginName, isSignature, isTransientName } from './families.js';

/**
 * - `token`: a refresh token.
 * - `holder`: readable, with a refresh token inside.
 * - `framework`: a session that a web framework signs or encrypts.
 * - `jwt`, `json`: readable, without a refresh token.
 * - `sealed`: encrypted in a way that is common for tokens.
 * - `id`: random, without room for a page's state.
 * - `state`: a page's choice, or a value for one form.
 * - `opaque`: long, and nothing more is known.
 */
export type Shape = 'token' | 'holder' | 'framework' | 'jwt' | 'json' | 'sealed' | 'id' | 'state' | 'opaque';

/** The longest id. An encrypted session needs more for its nonce, its tag and a user. */
const MAX_ID_LENGTH = 64;
/** Shorter cookies with numbers in their names are a list, and no chunks. */
const MIN_CHUNKED_LENGTH = 512;
const MAX_INFLATED_BYTES = 65_536;

const JWT = /^(?:eyJ[\w-]*|e30)\.(eyJ[\w-]+)\.[\w-]*$/;
/** JSON in Base64, then a time and a signature. A leading dot means that the JSON is compressed. */
const TIMED_JSON = /^(\.[\w-]+|eyJ[\w+/=-]+)[.:][\w-]{6,8}[.:][\w-]{27,}$/;
const SIGNED = /^(?:s:)?(.+)\.[\w+/=-]{27,64}$/s;
/** A Unix time before or after an id, in seconds or milliseconds. It leaves no room for state either. */
const TIME_BESIDE = /^\d{10}(\d{3})?[-_.:|]|[-_.:|]\d{10}(\d{3})?$/;
const FRAMEWORK_FORMATS = [
  TIMED_JSON,
  // Data and a digest, or a ciphertext, its nonce and its tag.
  /^[\w+/=\n]{24,}--([\da-f]{40,}|[\w+/=]{16,24}--[\w+/=]{22,24})$/,
  // The name of an algorithm, plain or in Base64, and then the message.
  /^(SFMyNTY|QTEyOEdDTQ|XCP)\.[\w.-]{40,}$/,
];
/** The same, once Base64 is decoded: an envelope with a nonce and a digest, and a time, data and a digest. */
const ENCODED_FRAMEWORK_FORMATS = [/^\{"iv":".*"value":".*"mac":"/, /^\d{10}\|[\w=-]+\|/];
const SEALED_FORMATS = [
  // JSON Web Encryption.
  /^eyJ[\w-]+\.[\w-]*\.[\w-]+\.[\w-]+\.[\w-]+$/,
  // An Iron seal.
  /^Fe26\.\d\*/,
  // A reverse proxy's ciphertext, time and signature.
  /^[\w+/=-]{64,}\|\d{10}\|[\w+/=-]{27,}$/,
];
const SEALED_NAME = /oauth|oidc|openid|tokens/i;
const ACCESS_NAME = /access.?token|bearer/i;
const CHOICE_NAME =
  /workspace|tenant|organi[sz]ation|(^|[._-])(org|team|project|account|store|cart|basket|locale|lang|theme)/i;
const CREDENTIAL_WORD = /sess|auth|sid|token/i;

const shapes = new WeakMap<Family, Shape>();

/** What a family can hold. */
export function shapeOf(family: Family): Shape {
  const shape = shapes.get(family) ?? findShape(family);
  shapes.set(family, shape);
  return shape;
}

/** Whether a family is a JWT whose time is over. */
export function isExpiredJwt(family: Family, nowMs: number): boolean {
  return Number(claimsOf(valueOf(family))?.exp) * 1000 <= nowMs;
}

function findShape(family: Family): Shape {
  const first = family[0] as Cookie;
  const name = familyName(first);
  const value = valueOf(family);
  if (isCsrfName(name)) return 'id';
  if (isTransientName(name) || isInfrastructure(name)) return 'state';

  const claims = claimsOf(value);
  const json = claims ?? jsonIn(value);
  const hasRefreshPath = /refresh|renew|\/token\/?$/i.test(first.path);
  if (isRefreshName(name) || hasRefreshPath || hasRefreshClaim(claims)) return 'token';
  if (json !== undefined && fieldsOf('', json).some(isRefreshToken)) return 'holder';
  if (claims) return 'jwt';
  if (isFrameworkSession(value) || (json !== undefined && family.some(isSignature))) return 'framework';
  if (json !== undefined) return 'json';
  const isChunked = partsOf(family).length > 1 && value.length >= MIN_CHUNKED_LENGTH;
  if (isChunked || SEALED_FORMATS.some((format) => format.test(value))) return 'sealed';
  if (isChoiceName(name)) return 'state';

  const unsigned = SIGNED.exec(value)?.[1] ?? value;
  const isShort = unsigned.replace(TIME_BESIDE, '').length <= MAX_ID_LENGTH;
  if (isShort) return isOpaque(unsigned) || isLoginName(name) ? 'id' : 'state';
  if (SEALED_NAME.test(name)) return 'sealed';
  return ACCESS_NAME.test(name) ? 'id' : 'opaque';
}

function isChoiceName(name: string): boolean {
  const words = name.replace(/([a-z])([A-Z])/g, '$1_$2');
  return CHOICE_NAME.test(words) && !CREDENTIAL_WORD.test(name);
}

/** The chunks of a family in their order, without its signature. */
function partsOf(family: Family): Cookie[] {
  const parts = family.length > 1 ? family.filter((cookie) => !isSignature(cookie)) : family;
  return parts.toSorted((one, other) => one.name.localeCompare(other.name, 'en', { numeric: true }));
}

/** A family's whole value, without quotes and percent-encoding. */
function valueOf(family: Family): string {
  const chunks = partsOf(family).map(({ value }) => value.replace(/^"(.*)"$/s, '$1'));
  try {
    return decodeURIComponent(chunks.join(''));
  } catch {
    return chunks.join('');
  }
}

function fromBase64(text: string): string {
  return Buffer.from(text, 'base64').toString();
}

function claimsOf(value: string): Record<string, unknown> | undefined {
  const payload = JWT.exec(value.replace(/^Bearer /i, ''))?.[1];
  return payload === undefined ? undefined : members(fromBase64(payload));
}

function hasRefreshClaim(claims: Record<string, unknown> = {}): boolean {
  return Object.entries(claims).some(
    ([claim, value]) => /^(typ|type|token_?(type|use))$/i.test(claim) && /refresh/i.test(String(value)),
  );
}

/** The JSON in a value: plain or in Base64, with or without a signature. */
function jsonIn(value: string): unknown {
  const payloads = [TIMED_JSON.exec(value)?.[1], value, SIGNED.exec(value)?.[1]];
  for (const payload of payloads) {
    try {
      if (payload !== undefined) return JSON.parse(decoded(payload));
    } catch {
      // The next reading may be the right one.
    }
  }
  return undefined;
}

/** Throws unless a payload can be the text of a JSON object or array. */
function decoded(payload: string): string {
  const text = payload.replace(/^(j:|base64-)/, '');
  if (/^[[{]/.test(text)) return text;
  if (/^eyJ[\w+/=-]+$/.test(text)) return fromBase64(text);
  if (!text.startsWith('.')) throw new SyntaxError('not JSON');
  return inflateSync(Buffer.from(text.slice(1), 'base64'), { maxOutputLength: MAX_INFLATED_BYTES }).toString();
}

function isFrameworkSession(value: string): boolean {
  const plain = fromBase64(value);
  return (
    FRAMEWORK_FORMATS.some((format) => format.test(value)) ||
    ENCODED_FRAMEWORK_FORMATS.some((format) => format.test(plain))
  );
}
