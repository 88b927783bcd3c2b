// Knows the storage of a context's origins, and reads again only those that may have changed.
//
// An origin's storage changes only while a document or a worker of it runs.

import { type TabEntries, withTabs } from '../session-storage.js';
import { originOf } from '../tabs.js';
import type { StorageState } from '../types.js';
import { type Omitted, type OriginReading, READ_ORIGIN } from './chromium/origin-script.js';
import { Queue } from './queue.js';
import { type HostFilter, hostOf } from './states.js';

type Origin = StorageState['origins'][number];

/** The page at which an origin is read that no tab shows. The site gets no request for it. */
const READING_PATH = '/psp-edge-storage';
/** The most origins for one step of the adapter, whose time is bounded. */
const STEP_ORIGINS = 16;
const OMISSIONS = { size: 'is too large for a login', failure: 'could not be read' };

/** What the open tabs have of some origins. */
export interface Shown {
  readings: OriginReading[];
  sessionStorage: TabEntries[];
}

/** The ways into a context. */
export interface OriginSource {
  /** The URLs of the documents and workers that run or are loading. */
  running(): Promise<string[]>;
  /** Reads those of the origins whose tabs respond. */
  readShown(origins: string[]): Promise<Shown>;
  /** The value of an expression in an empty page at each URL, or null. Without it, only shown origins can be read. */
  evaluateAt?: (urls: string[], expression: string) => Promise<(string | null)[]>;
}

/** Whether a URL is that of the engine's own page for reading. */
export const isForReading = (url: string): boolean => url.split('#')[0]?.endsWith(READING_PATH) === true;

/** The storage of one context. */
export class Origins {
  /** As they were last read or written. */
  readonly #known = new Map<string, Origin>();
  /** Those that may have changed since. */
  readonly #touched = new Set<string>();
  readonly #queue = new Queue();

  /** Notes that a document or a worker runs at a URL, or is about to. */
  touch(url: string): void {
    if (!isForReading(url)) for (const origin of originOf(url)) this.#touched.add(origin);
  }

  /** Notes that some hosts, or all, have exactly what a state has of them. */
  written({ origins }: StorageState, has: HostFilter = () => true): void {
    for (const origin of this.#known.keys()) if (has(hostOf(origin))) this.#known.delete(origin);
    for (const stored of origins) if (has(hostOf(stored.origin))) this.#known.set(stored.origin, stored);
  }

  /** The origins of some hosts that may have storage. It is undefined unless the context has other origins, too. */
  among(has: HostFilter): string[] | undefined {
    const all = [...new Set([...this.#known.keys(), ...this.#touched])];
    const chosen = all.filter((origin) => has(hostOf(origin)));
    return chosen.length < all.length ? chosen : undefined;
  }

  /** All origins. Those of the `wanted` hosts are up to date, unless a warning names them or it throws. */
  read(source: OriginSource, wanted: HostFilter): Promise<{ origins: Origin[]; warnings: string[] }> {
    return this.#queue.run(async () => {
      const touched = () => [...this.#touched].filter((origin) => wanted(hostOf(origin)));
      const earlier = touched();
      // What still runs, or begins from now on, is read the next time as well.
      for (const origin of earlier) this.#touched.delete(origin);
      try {
        for (const url of await source.running()) this.touch(url);
        const warnings = await this.#refresh(source, [...new Set([...earlier, ...touched()])]);
        return { origins: [...this.#known.values()], warnings };
      } catch (error) {
        for (const origin of earlier) this.#touched.add(origin);
        throw error;
      }
    });
  }

  async #refresh(source: OriginSource, due: string[]): Promise<string[]> {
    const { readings, sessionStorage } = await source.readShown(due);
    const unread = () => due.filter((origin) => !readings.some((it) => it.origin === origin));
    const hidden = unread();
    for (let start = 0; start < hidden.length; start += STEP_ORIGINS) {
      readings.push(...(await visit(source, hidden.slice(start, start + STEP_ORIGINS))));
    }
    // One origin may have crashed the tab for all that came after it.
    for (const origin of unread()) readings.push(...(await visit(source, [origin])));

    const warnings = readings.flatMap(({ origin, omitted }) => omitted.map((it) => omissionOf(origin, it)));
    for (const origin of unread()) {
      this.#touched.add(origin);
      warnings.push(`The storage of ${origin} could not be read, so its changes were not saved.`);
    }
    const tabs = sessionStorage.filter(([origin]) => readings.some((it) => it.origin === origin));
    const found = withTabs({ cookies: [], origins: readings.map((it) => this.#completed(it)) }, tabs, true);
    for (const { origin } of readings) this.#known.delete(origin);
    for (const stored of found.state.origins) this.#known.set(stored.origin, stored);
    return [...warnings, ...found.warnings];
  }

  /** A database that was left out stays as it was. */
  #completed({ omitted, ...read }: OriginReading): Origin {
    const earlier = (this.#known.get(read.origin)?.indexedDB ?? []) as OriginReading['indexedDB'];
    const kept = earlier.filter(({ name }) => omitted.some((it) => it.name === name));
    return { ...read, indexedDB: [...read.indexedDB, ...kept] };
  }
}

async function visit({ evaluateAt }: OriginSource, origins: string[]): Promise<OriginReading[]> {
  if (!evaluateAt) throw new Error('No tab shows an origin that may have changed.');
  const urls = origins.map((origin) => origin + READING_PATH);
  const texts = await evaluateAt(urls, `${READ_ORIGIN}.then(JSON.stringify)`);
  return texts.flatMap((text) => (text ? (JSON.parse(text) as OriginReading) : []));
}

function omissionOf(origin: string, { name, reason }: Omitted): string {
  return `The database ${JSON.stringify(name)} of ${origin} ${OMISSIONS[reason]}, so its changes were not saved.`;
}
