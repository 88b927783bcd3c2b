// The package's public names.

export { PSP } from './client.js';
export { PSPError, SessionNotFoundError, VersionMismatchError } from './errors.js';
export type * from './types.js';
