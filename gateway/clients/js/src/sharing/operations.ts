// Tells the refresh from other operations at the same URL, as with GraphQL and JSON-RPC. It has no I/O.
//
// Cookies and headers go with every operation, so only the body and the query count. In doubt, an operation is no
// refresh: a missed refresh ends in a visible logout, while a replayed mutation is lost silently.

import { endpointOf, matches } from './patterns.js';
import { type Evidence, type SiteRequest, carriedToken, fieldsWithoutTokens } from './tokens.js';

type Call = Record<string, unknown>;

/**
 * A request to a `dedicated` URL is the refresh. One that is `named` like it, or is a `possible` one, has to prove that
 * by its response. A `batched` refresh and `other` operations are never shared.
 */
export type Kind = 'dedicated' | 'named' | 'possible' | 'batched' | 'other';

const NAME_FIELDS = ['operationName', 'method', 'action', 'operation', 'op'];
const ID_FIELDS = ['doc_id', 'documentId', 'queryId', 'query_hash'];
/** These fields show that a URL has many operations, even if the call names none. */
const ENVELOPE = [...ID_FIELDS, 'variables', 'extensions', 'operations', 'jsonrpc'];
const STRING_OR_COMMENT = /"""[^]*?"""|"(?:[^"\\]|\\.)*"|#.*/g;
const DEFINITION = /(?:^\s*|\b(?:query|mutation)\b\s*(\w*)[^{}]*)\{(?=\s*[\w.])/g;
const GRAPHQL_PATH = /\b(graphql|gql)\b/i;
const REFRESH_PATH = /(refresh|renew|token)[^/]*\/?$/i;
const NAMESPACE = /^(auth|user|viewer|me|account|customer|session)$/i;
/** Outside JSON-RPC, such a `method` says how to refresh, and names no operation. */
const MANNER = /^(cookies?|silent|token|jwt|bearer)$/i;
const VERB = /\b(refresh|renew|rotate|reissue|extend|reauth|reauthenticate)\b/g;
const CREDENTIAL = /\b(token|jwt|session|o?auth|authentication|login|credential|access|cookie)s?\b/g;
const OWNER = /\b(user|customer|account|admin|client|device|tenant|app)\b/g;
const FILLER = /\b(get|new|exchange|my|current|web|silent|id|with|from|by|mutation|query|input|v|o)\b/g;
const EXTRA_CHECK = /\b(validate|verify) (and|or)\b|\b(and|or) (validate|verify)\b/g;
/** These operations take a refresh token and return no new one. */
const NO_RENEWAL = /(log|sign) ?(out|off)|revoke|validate|verify|delete|blacklist/;
const NONCE_NAME = /nonce|^_$|(request|mutation)_?id$/i;
/** A time, or a long word with an inner digit. */
const RANDOM = /(?<![\w.+/=:-])(?=[\w.+/=:-]*\d\w)[\w.+/=:-]{16,}|[\d.]{10,}/g;

const has = (words: string, kind: RegExp) => words.search(kind) >= 0;

/** The fields and the text of each call in a request. A batch has several. */
function callsOf({ url, body }: SiteRequest): [Call, string][] {
  const query = Object.fromEntries(new URL(url).searchParams);
  try {
    return [JSON.parse(body) as object].flat().map((call) => [{ ...query, ...call }, JSON.stringify(call)]);
  } catch {
    const parts = [...body.matchAll(/form-data; name="([^"]*)"\r\n\r\n(.*)/g)]
      .map(([, name = '', value = '']) => [name, value] as const);
    const form = Object.fromEntries(parts.length > 0 ? parts : new URLSearchParams(body));
    return [[{ query: parts.length > 0 ? '' : body, ...query, ...form }, body]];
  }
}

/** The fields that a GraphQL selection runs, also below namespaces. `text` follows its opening brace. */
function fieldsOf(text: string): string[] {
  const fields: string[] = [];
  const areNamespaces = [true];
  for (const token of text.replace(/\b\w+\s*:|@\w+|__typename/g, '').match(/\w+|[{}]/g) ?? []) {
    if (token === '{') {
      areNamespaces.push(areNamespaces.at(-1) === true && NAMESPACE.test(fields.at(-1) ?? ''));
      if (areNamespaces.at(-1)) fields.pop();
    } else if (token === '}') areNamespaces.pop();
    else if (areNamespaces.at(-1)) fields.push(token);
    if (areNamespaces.length === 0) break;
  }
  return fields;
}

/** The names in a call's arguments, at any depth. Positional arguments have an empty name. */
function keysOf(value: unknown): string[] {
  const text = typeof value === 'string' ? value : JSON.stringify(value ?? {});
  return /^\[[^\]{]/.test(text) ? [''] : text.match(/(?<=")[\w-]+(?=":)/g) ?? [];
}

/** The names of a call and of its arguments. `isBatch` if it runs several GraphQL fields. */
function signatureOf(call: Call): { names: string[]; keys: string[]; isBatch?: boolean } {
  const document = typeof call.query === 'string' ? call.query.replace(STRING_OR_COMMENT, '') : '';
  const outline = document.replace(/\([^()]*\)/g, ' ');
  const definitions = [...outline.matchAll(DEFINITION)];
  const chosen = definitions.find((it) => it[1] === call.operationName) ?? definitions[0];
  if (chosen) {
    const [name, fields] = [chosen[1] ?? '', fieldsOf(outline.slice(chosen.index + chosen[0].length))];
    const inline = document.match(/\([^()]*\)/g)?.join().match(/(?<![$\w])\w+(?=\s*:)/g) ?? [];
    const keys = [...inline, ...keysOf(call.variables)];
    // The field says what `mutation Refresh` refreshes.
    return { names: [name.toLowerCase().replace(VERB, '') && name, ...fields], keys, isBatch: fields.length > 1 };
  }
  const isWrapped = [...ENVELOPE, 'params'].some((it) => it in call);
  const names = NAME_FIELDS.filter((it) => isWrapped || it !== 'method' || !MANNER.test(String(call[it])))
    .map((it) => call[it]).filter((it) => typeof it === 'string').filter(Boolean);
  const rest = Object.keys(call).filter((it) => it !== 'query' && !NAME_FIELDS.includes(it));
  return { names, keys: isWrapped ? keysOf(call.variables ?? call.params) : rest };
}

function wordsOf(name: string): string {
  const words = name.replace(/(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z])/g, ' ').toLowerCase().match(/[a-z]+/g) ?? [];
  return words.join(' ').replace(EXTRA_CHECK, '').trim();
}

/** True for `refresh token` and `client id`; false for `refresh feed`, `loan id` and `id`. */
function isAboutLogin(words: string): boolean {
  const rest = [VERB, CREDENTIAL, OWNER, FILLER].reduce((text, kind) => text.replace(kind, ''), words);
  return words !== '' && words !== 'id' && rest.trim() === '';
}

/** The less a name says, the more its arguments must show. */
function isNamedLikeRefresh(name: string, keys: string[], hasCredential: boolean): boolean {
  const foreign = keys.map(wordsOf).filter((it) => !isAboutLogin(it));
  if (!isAboutLogin(name) || foreign.some((it) => /\bids?$/.test(it))) return false;
  if (has(name, VERB) && has(name, CREDENTIAL)) return true;
  if (name.includes('exchange')) return hasCredential && has(name, CREDENTIAL);
  const isVague = has(name, VERB) ? !name.includes(' ') : /get|new/.test(name) && /token|jwt/.test(name);
  return isVague && foreign.length === 0;
}

/** Whether a pattern spells out the operation that the query of a URL names. */
function fixesOperation(pattern: string, url: string): boolean {
  const { search, searchParams } = new URL(url);
  const names = [...NAME_FIELDS, ...ID_FIELDS].flatMap((it) => searchParams.getAll(it));
  return matches(pattern, url) && [...names, ...search.match(/[\da-f]{64}(?![\da-f])/g) ?? []].some((name) =>
    pattern.includes(name) && !matches(pattern, endpointOf(url) + search.replaceAll(name, '')));
}

/** What a request that matches one of `patterns` seems to be, before it is sent. */
export function kindOf(request: SiteRequest, patterns: string[], evidence: Evidence): Kind {
  const { pathname } = new URL(request.url);
  if (REFRESH_PATH.test(pathname)) return 'dedicated';
  // A browser may withhold the body of an upload.
  if (!request.body && request.headers['content-type']?.startsWith('multipart/')) return 'other';
  const calls = callsOf(request);
  if (calls.length === 1 && patterns.some((it) => fixesOperation(it, request.url))) return 'dedicated';
  if (calls.length === 0) calls.push([{}, '']);
  const kinds = calls.map(([call, body]): Kind => {
    const { names, keys, isBatch } = signatureOf(call);
    if (names.length === 0 && !GRAPHQL_PATH.test(pathname) && !ENVELOPE.some((it) => it in call)) {
      return [VERB, CREDENTIAL].some((it) => has(wordsOf(pathname), it)) ? 'dedicated' : 'possible';
    }
    const renewing = names.map(wordsOf).filter((it) => !NO_RENEWAL.test(it));
    const carried = carriedToken({ ...request, body }, evidence);
    const isNamed = renewing.some((it) => isNamedLikeRefresh(it, isBatch ? [] : keys, carried === 'other'));
    if (!isNamed && carried !== 'refresh') return 'other';
    if (isBatch) return 'batched';
    if (renewing.length < names.length) return 'other';
    return isNamed ? 'named' : 'possible';
  });
  return kinds.reduce((all, kind) => (all === kind ? all : 'batched'));
}

/** What makes two requests the same call: method, query and body, without tokens and nonces. Python's is the same. */
export function callOf(request: SiteRequest, evidence: Evidence): string[] {
  const [keys, selectors] = [keysOf(request.body), ['id', 'sha256Hash', ...ID_FIELDS, ...NAME_FIELDS]];
  const fields = fieldsWithoutTokens(request, evidence)
    .filter(({ name }) => !NONCE_NAME.test(name) && !(name === 'id' && keys.includes('jsonrpc')))
    .map(({ name, value }) => `${name}=${selectors.includes(name) ? value : value.replace(RANDOM, '*')}`);
  return [request.method, ...keys, ...fields];
}
