// The stored side of `login`, `open` and `browser`.

import type { PSP } from '../client.js';
import { hasCode } from '../errors.js';
import { newest } from '../playwright.js';
import { SessionApi } from '../sharing/api.js';
import { Transport } from '../transport.js';

/**
 * The routes of a name in the environment's cluster, which must be that of `psp`. It first takes the lock for a moment,
 * so that a wrong name, or a key that cannot write it, fails before the work that would be lost.
 */
export async function writableSession(psp: PSP, name: string, warn: (warning: string) => void): Promise<SessionApi> {
  await psp.lock(name, { waitSeconds: 0 }, () => undefined).catch((error: unknown) => {
    if (!hasCode(error, 'locked')) throw error;
  });
  return sessionApi(name, warn);
}

/** The routes of a name in the environment's cluster. */
export function sessionApi(name: string, warn: (warning: string) => void): SessionApi {
  return new SessionApi({
    transport: new Transport({}),
    playwrightVersion: () => newest().version,
    warn: (_, warnings) => warnings.forEach((warning) => warn(warning)),
  }, name);
}
