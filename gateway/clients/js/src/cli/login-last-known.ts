// Remembers what a login window has, because its profile ends with the browser. It opens no tab, and no database.

import { setTimeout as sleep } from 'node:timers/promises';
import type { BrowserContext } from 'playwright-core';
import { framesOf } from '../session-storage.js';
import { bounded, ignore } from '../tabs.js';
import { ask, originOf } from '../tabs.js';
import type { StorageState } from '../types.js';

type Origin = StorageState['origins'][number];

const INTERVAL_MS = 500;
const LOOK_TIMEOUT_MS = 2_000;
/** `key` and `length` hide the entries of the sessionStorage's mirror. */
const READ_FRAME = `{
  const entries = (store) => Array.from({ length: store.length }, (_, index) => store.key(index))
    .map((name) => ({ name, value: store.getItem(name) }));
  ({ origin: location.origin, localStorage: entries(localStorage), sessionStorage: entries(sessionStorage) });
}`;

const filled = <T>(...lists: (T[] | undefined)[]) => lists.find((list) => list?.length);

/** The cookies of a context, and the storage that its tabs have shown. */
export class LastKnown {
  #cookies: StorageState['cookies'] = [];
  readonly #visited = new Set<string>();
  readonly #read = new Map<string, Origin>();

  /** Follows a context that has no tab yet, until its browser ends. */
  constructor(readonly context: BrowserContext) {
    context.on('page', (page) => {
      const note = (it: { url(): string }) => originOf(it.url()).forEach((origin) => this.#visited.add(origin));
      note(page);
      page.on('framenavigated', note);
    });
    void this.#follow();
  }

  /** Reads what can be read now. It never fails. */
  async look(): Promise<void> {
    const cookies = bounded(this.context.cookies(), LOOK_TIMEOUT_MS).then((all) => (this.#cookies = all), ignore);
    await Promise.all([cookies, ...framesOf(this.context).map(async (frame) => {
      const read = await ask<Origin>(frame, READ_FRAME, LOOK_TIMEOUT_MS);
      if (!read) return;
      // Each tab has its own sessionStorage.
      const sessionStorage = filled(read.sessionStorage, this.#read.get(read.origin)?.sessionStorage);
      this.#read.set(read.origin, { ...read, sessionStorage });
    })]);
  }

  /** The last readings. Unread storage of a visited origin stays as stored. So does empty one: it may have filled. */
  over(stored: StorageState): StorageState {
    const origins = [...this.#visited].flatMap((origin) => {
      const [read, kept] = [this.#read.get(origin), stored.origins.find((it) => it.origin === origin)];
      const localStorage = filled(read?.localStorage, kept?.localStorage) ?? [];
      const sessionStorage = filled(read?.sessionStorage, kept?.sessionStorage);
      return kept || filled(localStorage, sessionStorage) ? [{ ...kept, origin, localStorage, sessionStorage }] : [];
    });
    return { cookies: this.#cookies, origins };
  }

  async #follow(): Promise<void> {
    while (this.context.browser()?.isConnected()) {
      await this.look();
      await sleep(INTERVAL_MS, undefined, { ref: false });
    }
  }
}
