// Adds similar names to the error for a login that does not exist.

import { PSPError } from '../../errors.js';
import { similarNames } from '../../similar.js';
import { Transport } from '../../transport.js';

const TIMEOUT_MS = 3_000;

/** Throws the error again. If the login is missing, the message has similar names, as far as the key may list them. */
export async function throwWithSimilar(name: string, error: unknown): Promise<never> {
  if (error instanceof PSPError && error.code === 'session_not_found') {
    const similar = await similarNames(new Transport({ timeoutMs: TIMEOUT_MS, attempts: 3 }), name);
    if (similar) error.message = `No login is named "${name}".${similar}`;
  }
  throw error;
}
