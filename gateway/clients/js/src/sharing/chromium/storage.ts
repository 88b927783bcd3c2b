// Reads the web storage of a context's open tabs.
//
// Playwright's `storageState` may open a hidden tab, and then takes any tab that opens at that moment for hidden, too:
// that one gets no user agent and no script. So it must not run behind the work's back.

import { READ_TAB, callOf } from '../../page-scripts.js';
import type { TabEntries } from '../../session-storage.js';
import { bounded, ignore, originOf } from '../../tabs.js';
import type { StorageState } from '../../types.js';
import type { Cdp } from '../adapter.js';
import type { Shown } from '../origins.js';
import type { Target } from './frames.js';
import { type OriginReading, READ_ORIGIN } from './origin-script.js';
import { Tunnel } from './tunnel.js';

/** A tab does not respond while it navigates. */
const READ_TIMEOUT_MS = 500;
/** For a tab that has just responded. A navigation that has begun since then may wait for this very save. */
const START_TIMEOUT_MS = 2_000;
const DATABASES_TIMEOUT_MS = 15_000;

/** The localStorage of those `origins` that a frame of these targets shows. */
export async function storageIn(cdp: Cdp, targets: string[], origins: string[]): Promise<StorageState['origins']> {
  const found = await Promise.all(
    targets
      .map(async (targetId) => {
        const tab = await Tunnel.open(cdp, targetId);
        const read = async (origin: string) => {
          const storageId = { securityOrigin: origin, isLocalStorage: true };
          const { entries } = (await tab.send('DOMStorage.getDOMStorageItems', { storageId })) as {
            entries: string[][];
          };
          return { origin, localStorage: entries.map(([name = '', value = '']) => ({ name, value })) };
        };
        const reads = await Promise.all(origins.map((origin) => bounded(read(origin), READ_TIMEOUT_MS).catch(ignore)));
        tab.detach().catch(ignore);
        return reads.flatMap((it) => it ?? []);
      })
      .map((reading) => reading.catch(() => [])),
  );
  return found.flat();
}

/** The value of an expression in a tab. It is undefined if the tab is busy or gone, or if the expression throws. */
async function valueIn<T>(cdp: Cdp, { targetId }: Target, expression: string, timeoutMs: number) {
  const tab = await bounded(Tunnel.open(cdp, targetId)).catch(ignore);
  if (!tab) return undefined;
  const parameters = { expression, returnByValue: true, awaitPromise: true, silent: true };
  // Only an expression that has begun may take long. The reply to an empty one just before it shows that.
  const starting = bounded(tab.send('Runtime.evaluate', { expression: '' }), START_TIMEOUT_MS);
  const evaluating = bounded(tab.send('Runtime.evaluate', parameters), timeoutMs);
  const replies = await Promise.all([evaluating, starting]).catch(ignore);
  const reply = replies?.[0] as { result: { value?: T }; exceptionDetails?: object } | undefined;
  tab.detach().catch(ignore);
  return reply?.exceptionDetails ? undefined : reply?.result.value;
}

/** All storage of those `origins` that one of these targets shows as a whole tab. */
export async function shownIn(cdp: Cdp, targets: Target[], origins: string[]): Promise<Shown> {
  const tabs = targets.filter(({ type, url }) => type === 'page' && origins.includes(originOf(url)[0] ?? ''));
  // This also brings each tab's mirror up to date.
  const readTab = (tab: Target) => valueIn<TabEntries>(cdp, tab, callOf(READ_TAB), READ_TIMEOUT_MS);
  const entries = await Promise.all(tabs.map(readTab));
  const read = async (origin: string) => {
    const tab = tabs.find((_, index) => entries[index]?.[0] === origin);
    const reading = tab && (await valueIn<OriginReading>(cdp, tab, READ_ORIGIN, DATABASES_TIMEOUT_MS));
    return reading?.origin === origin ? [reading] : [];
  };
  const readings = await Promise.all(origins.map(read));
  return { readings: readings.flat(), sessionStorage: entries.filter((it) => it !== undefined) };
}
