// Tells the refresh from other operations at the same URL, as with GraphQL and JSON-RPC. It has no I/O.
//
// Cookies and headers go with every operation, so only the body and the query count. In doubt, an operation is no
// refresh: a missed refresh ends in a visible logout, while a replayed mutation is lost silently.

import type { StorageState } from '../types.js';
import { endpointOf, matches } from './patterns.js';
import { type SiteRequest, carriesRefreshToken } from './tokens.js';

const NAME_FIELDS = ['operationName', 'method', 'action', 'operation', 'op'];
const GRAPHQL_PATH = /\b(graphql|gql)\b/i;
const REFRESH_PATH = /(refresh|renew|token)[^/]*\/?$/i;
const STRING_OR_COMMENT = /"""[^]*?"""|"(?:[^"\\]|\\.)*"|#.*/g;
/** The name of a GraphQL operation, and its first field: without an alias, and below a namespace `auth`. */
const DEFINITION = /(?:^|\b(?:query|mutation)\b ?(\w*)[^{]*)\{ ?(?:auth ?\{ ?)?(?:\w+ ?: ?)?(\w+)/g;
const VERB = /^(refresh|renew|rotate|reissue|extend|reauth|reauthenticate)$/;
const CREDENTIAL = /^(token|jwt|session|auth|authentication|login|credential|access|cookie)s?$/;
const FILLER = /^(get|new|my|current|user|customer|account|admin|web|silent|id|with|from|by|mutation|query|v)$/;
/** These operations take a refresh token and return no new one. */
const NO_RENEWAL = /(log|sign).?(out|off)|revoke|validate|verify|delete|blacklist/i;

/** The fields of each call in a request. A batch has several. */
function callsOf({ url, body }: SiteRequest): Record<string, unknown>[] {
  const query = Object.fromEntries(new URL(url).searchParams);
  try {
    return [JSON.parse(body) as object].flat().map((call) => ({ ...query, ...call }));
  } catch {
    return [{ query: body, ...query, ...Object.fromEntries(new URLSearchParams(body)) }];
  }
}

function namesOf(call: Record<string, unknown>): string[] {
  const document = typeof call.query === 'string' ? call.query.replace(STRING_OR_COMMENT, '') : '';
  const definitions = [...document.replace(/\([^()]*\)/g, '').replace(/\s+/g, ' ').trim().matchAll(DEFINITION)];
  const [, name = '', field] = definitions.find((it) => it[1] === call.operationName) ?? definitions[0] ?? [];
  // The field says what `mutation Refresh` refreshes.
  if (field) return VERB.test(name.toLowerCase()) ? [field] : [name, field];
  return NAME_FIELDS.map((it) => call[it]).filter((it) => typeof it === 'string');
}

/** True for `refresh`, `tokenRefresh` and `getAccessToken`; false for `refreshFeed` and `rotateApiToken`. */
function isNamedLikeRefresh(name: string): boolean {
  const words: string[] = name.replace(/(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z])/g, ' ').toLowerCase().match(/[a-z]+/g) ?? [];
  const has = (kind: RegExp) => words.some((word) => kind.test(word));
  if (!words.every((word) => [VERB, CREDENTIAL, FILLER].some((kind) => kind.test(word)))) return false;
  return has(VERB) ? words.length === 1 || has(CREDENTIAL) : has(/^(get|new)$/) && has(/^(tokens?|jwt)$/);
}

/** The operations of one context. */
export class Operations {
  /** Those that have carried the refresh token. Later they may carry one that the stored state lacks. */
  readonly #refreshes = new Set<string>();

  /** Whether a request that matches one of `patterns` is another operation than the refresh of the login `state`. */
  isOther(request: SiteRequest, patterns: string[], state: StorageState): boolean {
    const { url } = request;
    const { pathname } = new URL(url);
    const isChosenByQuery = patterns.some((it) => matches(it, url) && !matches(it, endpointOf(url)));
    if (isChosenByQuery || REFRESH_PATH.test(pathname)) return false;
    const names = callsOf(request).flatMap(namesOf).filter(Boolean);
    if ((names.length === 0 && !GRAPHQL_PATH.test(pathname)) || names.some(isNamedLikeRefresh)) return false;
    if (names.some((name) => NO_RENEWAL.test(name))) return true;
    if (!carriesRefreshToken(request, state)) return !this.#refreshes.has(names.join());
    if (names.length > 0) this.#refreshes.add(names.join());
    return false;
  }
}
