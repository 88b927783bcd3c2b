// Errors on their way through the pipe. An exception of Python stays there, and only its number travels.

import { type Details, NotLoggedInError, PSPError, SessionNotFoundError, VersionMismatchError } from '../errors.js';

export interface WireError extends Partial<Details> {
  name: string;
  message: string;
  /** The number of Python's exception. */
  original?: number;
  /** That of the exception that has caused this error. */
  cause?: number;
  /** Whether Python's callback has failed before it had a connection. */
  isUnsent?: boolean;
}

const CLASSES: Record<string, typeof PSPError> = { NotLoggedInError, SessionNotFoundError, VersionMismatchError };
const originals = new WeakMap<object, number | undefined>();

export function fromWire({ name, message, original, isUnsent, code, ...details }: WireError): Error {
  const error = code === undefined
    ? Object.assign(new Error(message), { name })
    : new (CLASSES[name] ?? PSPError)(message, { code, ...details });
  if (isUnsent) error.cause = { code: 'ECONNREFUSED' };
  originals.set(error, original);
  return error;
}

export function toWire(failure: unknown): WireError {
  const error = failure instanceof Error ? failure : new Error(String(failure));
  const original = originals.get(error);
  const cause = originals.get(error.cause as object);
  if (error instanceof PSPError) return { ...error, message: error.message, original, cause };
  const message = `The sharing engine has failed: ${error.stack}`;
  return { name: 'PSPError', message, code: 'engine_failed', original };
}
