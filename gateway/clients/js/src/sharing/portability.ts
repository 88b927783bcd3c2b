// Finds tokens that are bound to a key which stays in its browser (DPoP). `_portability.py` has the same rules.
//
// It searches a state as JSON, in which the value of an entry may be JSON again.

import type { StorageState } from '../types.js';
import { hasPortableKey } from './credentials.js';

/** The type of such a token, or a JWT's claim `"jkt":"` in the three ways in which Base64 can spell it. */
const BOUND_TOKEN = /token_?[tT]ype[\\",:v ]{3,24}(DPoP|dpop)\b|ImprdCI6I|Jqa3QiOi|iamt0Ijoi/;

/** The origins that have a bound token, and no key that a page could import again. */
export function boundOrigins({ origins }: Pick<StorageState, 'origins'>): string[] {
  const isBound = (origin: StorageState['origins'][number]) =>
    BOUND_TOKEN.test(JSON.stringify(origin)) && !hasPortableKey({ cookies: [], origins: [origin] });
  return origins.filter(isBound).map(({ origin }) => origin);
}

/** The same for the body of a save. */
export function boundOriginsIn(body: string | Uint8Array): string[] {
  const text = typeof body === 'string' ? body : new TextDecoder().decode(body);
  try {
    return BOUND_TOKEN.test(text) ? boundOrigins(JSON.parse(text) as StorageState) : [];
  } catch {
    // The body has another format.
    return [];
  }
}
