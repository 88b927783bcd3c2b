// Errors on their way through the pipe. An exception of Python stays there, and only its number travels.

import { type Details, NotLoggedInError, PSPError, SessionNotFoundError, VersionMismatchError } from '../errors.js';

export interface WireError extends Partial<Details> {
  name: string;
  message: string;
  /** The number of Python's exception. */
  original?: number;
}

const CLASSES: Record<string, typeof PSPError> = { NotLoggedInError, SessionNotFoundError, VersionMismatchError };
const originals = new WeakMap<object, number | undefined>();

export function fromWire({ name, message, original, code, ...details }: WireError): Error {
  const error = code === undefined
    ? Object.assign(new Error(message), { name })
    : new (CLASSES[name] ?? PSPError)(message, { code, ...details });
  originals.set(error, original);
  return error;
}

export function toWire(failure: unknown): WireError {
  const error = failure instanceof Error ? failure : new Error(String(failure));
  const original = originals.get(error);
  if (error instanceof PSPError) return { ...error, message: error.message, original };
  const message = `The sharing engine has failed: ${error.stack}`;
  return { name: 'PSPError', message, code: 'engine_failed', original };
}
