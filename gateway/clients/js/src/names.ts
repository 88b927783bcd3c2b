// The rule for the names of logins.

import { invalid } from './errors.js';

/** Whether a text can be the name of a session. */
export function isName(text: string): boolean {
  return /^[A-Za-z0-9._-][A-Za-z0-9._@+-]{0,127}$/.test(text);
}

/** Refuses what cannot be the name of a session. */
export function checkName(name: unknown): void {
  if (typeof name !== 'string') throw invalid('The first argument must be the name of the session, as a string.');
  if (!isName(name)) {
    throw invalid(`The name ${JSON.stringify(name.slice(0, 130))} is invalid: use 1 to 128 of A-Z, a-z, 0-9, ".", ` +
      '"_" and "-", and after the first character also "@" and "+".');
  }
}
