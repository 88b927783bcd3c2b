// Reads a login from a running browser for `save`, and puts one into it for `restore`.

import { withTarget } from './attach.js';
import { originOf, readStorage } from './browser.js';
import { PSPError, invalid } from './errors.js';
import { lostInFrames } from './frames.js';
import { besideOthers, leavesOthers, readIdentity } from './identity.js';
import { applyAndCheck } from './leftovers.js';
import { lostOnCapture } from './losses.js';
import { keepingUnseen } from './session-storage.js';
import { EMPTY_STATE } from './sharing/states.js';
import type { Browser, Loaded, SaveOptions, StorageState } from './types.js';
import { WHOLE, withoutIgnored } from './whole.js';

const MAX_REMEMBERED_NAMES = 1_000;
/** The statuses of a login that is missing, has expired, or is not given out to this key or in this format. */
const UNREADABLE = [400, 403, 404, 409, 410, 422];

/** What a save sends, and the warnings about what it lacks. */
export interface Content {
  body: string | Uint8Array;
  lost: string[];
}

/** What the client lends to this file. */
export interface Store {
  timeoutMs: number;
  /** Loads a storage state with more query parameters. It returns its warnings, and does not pass them on. */
  load: (name: string, playwrightVersion?: string, query?: Record<string, string>) => Promise<Loaded>;
  warn: (name: string, warnings: string[]) => string[];
}

/** The steps in browsers of one client. */
export class RunningBrowsers {
  readonly #store: Store;
  /** The origins that each name had last. A save reads them again, also if no tab has shown them since. */
  readonly #origins = new Map<string, string[]>();

  constructor(store: Store) {
    this.#store = store;
  }

  async capture(name: string, browser: Browser, options: SaveOptions): Promise<Content> {
    const asked = options.origins ?? [];
    if (asked.some((origin) => originOf(origin).length === 0)) {
      throw invalid('Each of `origins` must begin with http:// or https://.');
    }
    const origins = [...asked, ...(this.#origins.get(name) ?? [])].flatMap(originOf);
    const { timeoutMs } = this.#store;
    return withTarget(browser, timeoutMs, async (target) => {
      // A profile from an earlier run has storage that no tab has shown.
      const stored = options.createOnly ? EMPTY_STATE : await this.#stored(name);
      origins.push(...stored.origins.flatMap(({ origin }) => originOf(origin)));
      const read = keepingUnseen(await readStorage(target, origins, timeoutMs), stored);
      const own = { ...read.state, browserContext: await readIdentity(target.context, timeoutMs) };
      const { state, warnings } =
        leavesOthers(own, stored, options.sites) ? besideOthers(own, stored) : { state: own, warnings: [] };
      this.#remember(name, state);
      const body = JSON.stringify(state);
      const framed = await lostInFrames(target.context, state);
      const lost = [...lostOnCapture(body, target.version), ...framed, ...read.warnings, ...warnings];
      return { body, lost };
    });
  }

  restore(name: string, browser: Browser): Promise<Loaded> {
    const { timeoutMs, load, warn } = this.#store;
    return withTarget(browser, timeoutMs, async (target) => {
      const loaded = await load(name, target.version, WHOLE);
      loaded.warnings = warn(name, withoutIgnored(loaded.warnings));
      const known = [...new Set([...this.#origins.values()].flat())].flatMap(originOf);
      const kept = await applyAndCheck(target, loaded.state, known, timeoutMs);
      this.#remember(name, loaded.state);
      return { ...loaded, warnings: [...loaded.warnings, ...warn(name, kept)] };
    });
  }

  async #stored(name: string): Promise<StorageState> {
    try {
      return (await this.#store.load(name, undefined, WHOLE)).state;
    } catch (error) {
      if (error instanceof PSPError && UNREADABLE.includes(error.status ?? 0)) return EMPTY_STATE;
      throw error;
    }
  }

  #remember(name: string, state: StorageState): void {
    this.#origins.delete(name);
    this.#origins.set(name, state.origins.map(({ origin }) => origin));
    const [oldest] = this.#origins.keys();
    if (this.#origins.size > MAX_REMEMBERED_NAMES) this.#origins.delete(oldest as string);
  }
}
