// Tells when a login may have changed, by a watch. Its events carry no document, and cost no daily call.

import { setTimeout as sleep } from 'node:timers/promises';
import { hasCode } from '../errors.js';
import { ignore } from '../tabs.js';
import { eventsOf, watch } from '../watch.js';
import type { Transport } from '../transport.js';
import { ROTATION, type Sites } from './api.js';

/** The pauses before a watch that has ended or was refused begins again. */
const [FIRST_PAUSE_MS, LONGEST_PAUSE_MS] = [500, 10_000];

/** A login by its name. `id` is set if a later session of that name does not count. */
interface Watched {
  connection: { transport: Transport };
  name: string;
  id?: string;
}

/** A free name cannot be watched, but the tenant's sessions can. It yields when it has begun, and for the name. */
async function* creations({ connection: { transport }, name }: Watched, signal: AbortSignal, attempt: number) {
  let hasBegun = false;
  const turn = { number: attempt, failures: 0 };
  for await (const { data = '' } of eventsOf(transport, turn, { method: 'GET', api: '/events' }, signal)) {
    if (!hasBegun || data.includes(JSON.stringify(name))) yield undefined;
    hasBegun = true;
  }
}

/**
 * Yields whenever the caller should look at the login again, with the new version if it is known. `current` is what
 * the caller has. It ends only when the signal aborts.
 */
export async function* changes(api: Watched, current: () => Sites, signal: AbortSignal) {
  const extra = { query: { document: 'false' }, headers: ROTATION };
  for (let [attempt, pauseMs] = [0, FIRST_PAUSE_MS]; !signal.aborted; attempt++) {
    const { version, id } = current().body;
    try {
      const options = { health: true, signal, since: id && `"${version}@${id}"` };
      for await (const event of watch(api.connection.transport, api.name, options, extra)) {
        pauseMs = FIRST_PAUSE_MS;
        yield event.type === 'updated' && !event.resync ? event.version : undefined;
      }
    } catch (error) {
      if (hasCode(error, 'session_not_found') && !api.id) {
        try {
          for await (const unknownVersion of creations(api, signal, attempt)) {
            yield unknownVersion;
            if (current().body.id) break;
          }
          continue;
        } catch {
          // A key for one session may not watch the tenant.
        }
      }
    }
    await sleep(pauseMs, undefined, { signal }).catch(ignore);
    pauseMs = Math.min(2 * pauseMs, LONGEST_PAUSE_MS);
    if (!signal.aborted) yield undefined;
  }
}
