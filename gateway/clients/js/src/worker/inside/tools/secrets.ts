// Which values an agent must not read. It has no I/O.
//
// The rules are wider than the engine's for a credential, because a needless redaction costs less than a leak. CSRF
// tokens are left out: they open nothing alone, and a form needs them.

import {
  type Field,
  bodyFields,
  entryFields,
  fieldsOf,
  isCredential,
  isCredentialCookie,
  isInfrastructure,
  isOpaque,
} from '../../../sharing/credentials.js';
import { type Entry, cookieEntry, entriesOf } from '../../../sharing/states.js';
import type { Cookie, StorageState } from '../../../types.js';

const CSRF_NAME = /[cx]srf|antiforgery/i;
const SECRET_NAME =
  /(token|access|refresh|session|auth|authorization|sid|jwt|secret|(api|session).?(key|id))$|^[ar]t$/i;
const HEADER_NAME = /^authorization$|(token|api-?key|auth|session(-id)?)$/;

const isRandom = (value: string) => isOpaque(value) && /\d/.test(value) && !value.includes('@');
const isNamedSecret = (field: Field) => isCredential(field) || (SECRET_NAME.test(field.name) && isOpaque(field.value));

function valuesOf(fields: Field[], isSecret: (field: Field) => boolean): string[] {
  return fields.filter((field) => !CSRF_NAME.test(field.name) && isSecret(field)).map(({ value }) => value);
}

/** The secret parts of a cookie. Its value is one as a whole, unless it is an address or plain JSON. */
export function cookieSecrets(cookie: Cookie): string[] {
  const { name, value } = cookie;
  if (CSRF_NAME.test(name) || isInfrastructure(name)) return [];
  const parts = valuesOf(entryFields(cookieEntry(cookie)), (field) => isNamedSecret(field) || isRandom(field.value));
  const isWhole = isCredentialCookie(cookie) && !/^(https?(:|%3A)|[{/]|%7B|%2F)/i.test(value);
  return isWhole ? [value, ...parts] : parts;
}

/** Inside a stored structure, only a name or format tells a token from the id of a record. */
function storageSecrets(entry: Entry): string[] {
  const isWhole = ({ path }: Field) => path === entry.place;
  return valuesOf(entryFields(entry), (field) => isNamedSecret(field) || (isWhole(field) && isRandom(field.value)));
}

/** The secrets of cookies and storage. */
export function secretsOf(state: StorageState): string[] {
  const stored = [...entriesOf({ ...state, cookies: [] }).values()];
  return [...state.cookies.flatMap(cookieSecrets), ...stored.flatMap(storageSecrets)];
}

/** The secrets in the headers of a request or response, whose names are in lower case. */
export function headerSecrets(headers: Record<string, string>): string[] {
  const named = Object.entries(headers).filter(([name]) => HEADER_NAME.test(name));
  const fields = named.flatMap(([name, value]) => fieldsOf(name, value.replace(/^\w+ /, '')));
  return valuesOf(fields, ({ value }) => isOpaque(value));
}

/** Whether a response may issue tokens that a page keeps only in memory. */
export function mayIssueTokens(url: string, headers: Record<string, string>): boolean {
  const hasFittingPath = /token|refresh|session|auth|log-?in|sign-?in/i.test(new URL(url).pathname);
  return hasFittingPath && /json/.test(headers['content-type'] ?? '');
}

/** The tokens in the body of such a response. */
export function bodySecrets(body: string): string[] {
  return valuesOf(bodyFields(body), isNamedSecret);
}
