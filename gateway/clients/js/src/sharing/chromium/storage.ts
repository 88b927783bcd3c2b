// Reads the web storage of a context's open tabs.
//
// Playwright's `storageState` may open a hidden tab, and then takes any tab that opens at that moment for hidden, too:
// that one gets no user agent and no script. So it must not run behind the work's back.

import { bounded, ignore } from '../../tabs.js';
import type { StorageState } from '../../types.js';
import type { Cdp } from '../adapter.js';
import { Tunnel } from './tunnel.js';

/** A tab does not respond while it navigates. */
const READ_TIMEOUT_MS = 500;

/** The localStorage of those `origins` that a frame of these targets shows. */
export async function storageIn(cdp: Cdp, targets: string[], origins: string[]): Promise<StorageState['origins']> {
  const found = await Promise.all(targets.map(async (targetId) => {
    const tab = await Tunnel.open(cdp, targetId);
    const read = async (origin: string) => {
      const storageId = { securityOrigin: origin, isLocalStorage: true };
      const { entries } = (await tab.send('DOMStorage.getDOMStorageItems', { storageId })) as { entries: string[][] };
      return { origin, localStorage: entries.map(([name = '', value = '']) => ({ name, value })) };
    };
    const reads = await Promise.all(origins.map((origin) => bounded(read(origin), READ_TIMEOUT_MS).catch(ignore)));
    tab.detach().catch(ignore);
    return reads.flatMap((it) => it ?? []);
  }).map((reading) => reading.catch(() => [])));
  return found.flat();
}
