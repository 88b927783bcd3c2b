// Reads what a request is for, and replaces a value in it.

import { type Field, bodyFields, fieldsOf, isTokenName } from '../credentials.js';
import type { SiteRequest, SiteResponse } from '../adapter.js';
import { matches } from '../patterns.js';

/** A larger body is an upload, and is not searched. */
const MAX_BODY_BYTES = 256 * 1024;
const CODE_LENGTH = 8;
const OPERATION = /^(query|operationName|method|_?action|_task|operation|op)$/;
const PASSWORD = /pass(word|wd|phrase|code)]?$|^_?(pass|pwd|t?otp|SAMLResponse)$/i;
/** A form with one of these sets a password, and signs nobody in. */
const NEW_PASSWORD = /(new|old|current|confirm|repeat).?pass|pass(word)?.?(2|confirm)/i;
const SIGN_IN = /(^|[^a-z])(log|sign)[_-]?(in|on)([^a-z-]|$)/i;
const SIGN_OUT = /(^|[^a-z])(log|sign)[_-]?(out|off)([^a-z-]|$)/i;
const SWITCH = /impersonat|masquerade|hijack|switch[_-]?(user|account)|magic[_-]?link|webauthn|passkey/i;
const CALLBACK = /callback|verify|confirm/i;
/** What a refresh may have beside its token. */
const PARAMETER = /token|refresh|grant|client|scope|audience|resource|redirect|device|^(rt|key|mode)$/i;

/** A field of a request that the page's script has chosen. */
export interface Sent extends Field {
  part: 'url' | 'headers' | 'body';
}

/** What a request says about itself. */
export interface Purpose {
  fields: Sent[];
  /** It signs in or out, so a credential in its response is no rotation. */
  changesUser: boolean;
  /** It only redeems a code. That also happens without a person, for the same user. */
  isSilent: boolean;
  /** It has a password, a code or a ticket. */
  hasSecret: boolean;
  /** It is named like a sign-out. */
  signsOut: boolean;
  /** Its address or operation is named like a refresh, or the option `refresh` names it. */
  mayRefresh: boolean;
  /** It is named like a refresh, and has no argument for anything else. */
  onlyRefreshes: boolean;
  /** `refresh` names its URL. `shared` if that also serves other operations. */
  pattern?: 'own' | 'shared';
}

function sentFields({ url, headers, body }: SiteRequest): Sent[] {
  const inBody = body.length > MAX_BODY_BYTES ? [] : bodyFields(body);
  const inUrl = [...new URL(url).searchParams].flatMap(([name, value]) => fieldsOf(name, value));
  const inHeaders = Object.entries(headers)
    .filter(([name]) => name === 'authorization' || isTokenName(name))
    .flatMap(([name, value]) => fieldsOf(name, value));
  // A GraphQL document can spell its arguments out.
  const literals = inBody.filter(({ name }) => name === 'query').flatMap(({ value }) =>
    [...value.matchAll(/\b(\w+)\s*:\s*"([^"\s]+)"/g)].flatMap(([, name = '', it]) => fieldsOf(name, it)));
  const from = (part: Sent['part'], fields: Field[]) => fields.map((field) => ({ ...field, part }));
  return [...from('body', [...inBody, ...literals]), ...from('url', inUrl), ...from('headers', inHeaders)];
}

/** The names of the operations that a request calls. Those of a GraphQL document come before its first result field. */
function operationsIn(fields: Sent[]): string[] {
  return fields.filter(({ name, part }) => part !== 'headers' && OPERATION.test(name))
    .map(({ name, value }) => (name === 'query' ? (/^[^{]*\{[^({]*/.exec(value)?.[0] ?? '') : value))
    .filter((name) => name && name !== 'cookie');
}

export function purposeOf(request: SiteRequest, patterns: string[]): Purpose {
  const fields = sentFields(request);
  const { pathname } = new URL(request.url);
  const [operations, last] = [operationsIn(fields), pathname.split('/').findLast(Boolean) ?? ''];
  const words = [pathname, ...operations].join(' ');
  const has = (wanted: RegExp) => fields.some(({ name, part }) => part !== 'headers' && wanted.test(name));
  const grant = fields.find(({ name }) => /^grant_?type$/i.test(name))?.value;
  const isOtherGrant = grant !== undefined && !/refresh/i.test(grant);
  const isNamed = grant !== undefined || /refresh/i.test(last);
  const isMatched = !isOtherGrant && patterns.some((pattern) => matches(pattern, request.url));
  const pattern = isMatched ? (operations.length === 0 || isNamed ? 'own' : 'shared') : undefined;
  const isTop = (wanted: string) => fields.some(({ path, value }) => path === wanted && value.length >= CODE_LENGTH);
  const hasTicket = isTop('token') || isTop('token_hash') || isTop('ticket');
  const redeemsCode = grant === 'authorization_code' || (isTop('code') && (isTop('state') || CALLBACK.test(last)));
  const provesUser = (has(PASSWORD) && !has(NEW_PASSWORD)) || (isOtherGrant && !redeemsCode) ||
    (request.method === 'GET' && hasTicket && CALLBACK.test(pathname));
  const isNamedSignIn = !isNamed && pattern !== 'own' && (request.method !== 'GET' || hasTicket) && SIGN_IN.test(words);
  const signsOut = SIGN_OUT.test(words);
  const isByPerson = provesUser || isNamedSignIn || signsOut || SWITCH.test(words) || has(/^_?switch_?user$/i);
  const changesUser = isByPerson || redeemsCode;
  const mayRefresh = !changesUser && (isNamed || pattern === 'own' || /refresh|renew/i.test(words) || last === 'token');
  const isPlain = grant !== undefined || fields.every(({ name, part }) => part === 'headers' || PARAMETER.test(name));
  const onlyRefreshes = mayRefresh && isPlain && (isNamed || has(/refresh/i));
  const isSilent = redeemsCode && !isByPerson;
  const hasSecret = provesUser || redeemsCode || (isNamedSignIn && request.method === 'GET');
  return { fields, changesUser, isSilent, hasSecret, signsOut, mayRefresh, onlyRefreshes, pattern };
}

/** Whether a URL, which may be relative, is that of a page for signing in. */
export function isSignInPage(url: string): boolean {
  const path = url.replace(/^\w+:\/\/[^/]*|\?.*/gs, '');
  return SIGN_IN.test(path) || /\/authorize$/.test(path) || /[?&](response_type|SAMLRequest)=/.test(url);
}

/** Whether a response sends the browser to such a page. */
export function leadsToSignIn({ status, headers }: SiteResponse): boolean {
  return status >= 300 && status < 400 && isSignInPage(headers.location ?? '');
}

/** Whether the browser would take a request's body to another origin. */
export function leavesOrigin({ url }: SiteRequest, { status, headers: { location = '' } }: SiteResponse): boolean {
  const repeatsBody = status === 307 || status === 308;
  return repeatsBody && (!URL.canParse(location, url) || new URL(location, url).origin !== new URL(url).origin);
}

const ENCODINGS = [
  (value: string) => value,
  (value: string) => encodeURIComponent(value),
  (value: string) => new URLSearchParams({ v: value }).toString().slice(2),
  (value: string) => value.replaceAll('/', '\\/'),
];

function replaced(text: string, field: Sent, value: string, isForm: boolean): string | undefined {
  const start = Math.max(0, text.indexOf(field.name));
  // A value without special characters does not show how its successor must be written.
  for (const encode of isForm ? [...ENCODINGS.slice(1), ...ENCODINGS] : ENCODINGS) {
    const old = encode(field.value);
    const index = text.includes(old, start) ? text.indexOf(old, start) : text.indexOf(old);
    if (index >= 0) return text.slice(0, index) + encode(value) + text.slice(index + old.length);
  }
  return undefined;
}

/** A request with another value in one field; none if the field's encoding hides the old value. */
export function withValue(request: SiteRequest, field: Sent, value: string): SiteRequest | undefined {
  if (field.part === 'headers') {
    const [name = ''] = field.path.split('\n');
    const header = replaced(request.headers[name] ?? '', field, value, false);
    return header === undefined ? undefined : { ...request, headers: { ...request.headers, [name]: header } };
  }
  const isForm = field.part === 'url' || /^[\w.%[\]-]+=/.test(request.body);
  const text = replaced(request[field.part], field, value, isForm);
  return text === undefined ? undefined : { ...request, [field.part]: text };
}
