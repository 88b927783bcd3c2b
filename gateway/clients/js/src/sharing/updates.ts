// Keeps the working copy, and the browser's cookies, in step with the stored login.

import { setTimeout as sleep } from 'node:timers/promises';
import { ignore } from '../tabs.js';
import type { Cookie, StorageState } from '../types.js';
import type { Granted, SessionApi, Snapshot } from './api.js';
import { changes } from './changes.js';
import type { Moment } from './chromium/sight.js';
import type { StoredAnswer } from './protocol/answers.js';
import { Cookies } from './protocol/cookies.js';
import { WorkingCopy } from './protocol/copy.js';
import type { CookieOptions } from './protocol/credential-table.js';
import { Tokens } from './protocol/tokens.js';
import type { Sight } from './protocol/verdicts.js';
import { Witness } from './protocol/witness.js';
import { Queue } from './queue.js';

/** How long a request without a turn waits for an update that has begun. */
const UPDATE_WAIT_MS = 1_000;
/** An agent that has had a turn within this time will soon have another, which brings it up to date. */
const BUSY_MS = 1_000;

/** The cookies and the storage of the context. */
export interface Jar {
  cookies(): Promise<Cookie[]>;
  setCookies(cookies: Cookie[]): Promise<void>;
  /** The localStorage of those origins that a tab shows. */
  storage(origins: string[]): Promise<StorageState['origins']>;
  sight(tab: string, moment?: Moment): Promise<Sight | undefined>;
}

function isNewer(version: string, than: string): boolean {
  return version.localeCompare(than, 'en', { numeric: true }) > 0;
}

export class Updates {
  readonly copy = new WorkingCopy();
  readonly tokens = new Tokens(this.copy);
  readonly cookies: Cookies;
  readonly witness = new Witness(this.copy);
  /** Set while the context is followed. */
  jar?: Jar;
  /** Called when the stored login or the context has changed. */
  onChange?: () => Promise<void>;
  /** When the last turn for a cookie was, as a time of `performance`. */
  busyAt = -Infinity;
  readonly #api: SessionApi;
  /** What compares the copy with the store or the browser never overlaps. */
  readonly #queue = new Queue();
  /** The month of the last load. A spending cap must refuse a month's first use before a request spends a token. */
  #month?: number;
  #update?: Promise<unknown>;

  constructor(api: SessionApi, options: CookieOptions) {
    this.#api = api;
    this.cookies = new Cookies(this.copy, options);
    this.witness.offersSignIn = async (tab) => (await this.jar?.sight(tab, 'parsed'))?.hasSignIn === true;
  }

  /** Runs a task while neither the copy nor the browser's cookies are updated. */
  alone<T>(task: () => T | Promise<T>): Promise<T> {
    return this.#queue.run(task);
  }

  /** Loads what is new, unless a turn has brought it. */
  sync(granted?: Granted): Promise<Snapshot> {
    return this.alone(() => this.load(granted));
  }

  /** The same inside `alone`. */
  async load(granted: Partial<Granted> = {}): Promise<Snapshot> {
    const { copy, tokens } = this;
    const { sites, state }: Partial<Granted> = granted.isContinued ? { sites: copy.sites } : granted;
    const [earlier, month] = [copy.stored, new Date().getUTCMonth()];
    const isGiven =
      sites &&
      month === this.#month &&
      sites.body.id === earlier.sites.body.id &&
      (state || sites.body.version === earlier.version);
    const snapshot = isGiven
      ? { ...earlier, sites, state: state ?? earlier.state, version: sites.body.version }
      : await this.#api.load(month === this.#month ? earlier : undefined);
    this.#month = month;
    const unread = copy.unread(snapshot.sites);
    const answers = new Map<string, StoredAnswer[]>();
    for (const site of unread) {
      // A later response belongs to the next snapshot.
      const { generation } = snapshot.sites.status(site);
      answers.set(
        site,
        (await this.#answers(site)).filter((it) => it.generation <= generation),
      );
    }
    copy.learn(snapshot, answers);
    for (const [site, list] of answers) if (!copy.superseded.has(site)) tokens.learn(site, list);
    // A response is stored before the state that shows it.
    if (snapshot.state !== earlier.state && tokens.hasAnswers) tokens.notePlaces();
    await this.pull();
    return snapshot;
  }

  /** Reads a site's stored responses once. A saved state can hide a token that one of them has spent. */
  async readAnswers(site: string): Promise<void> {
    const { copy, tokens } = this;
    const isUseful =
      tokens.generationOf(site) === 0 && !copy.superseded.has(site) && copy.sites.status(site).generation > 0;
    if (isUseful) tokens.learn(site, await this.#answers(site));
  }

  /** Gives the browser the stored cookies that it lacks. Call it inside `alone`. */
  async pull(): Promise<void> {
    const { jar, cookies } = this;
    // A context that is closed needs no cookies.
    const present = cookies.isBehind ? await jar?.cookies().catch(ignore) : undefined;
    const newer = present ? cookies.pull(present) : [];
    if (newer.length > 0) await jar?.setCookies(newer).catch(ignore);
    await this.onChange?.();
  }

  /** Runs the work's own change of cookies. */
  changeCookies(change: () => Promise<void>): Promise<void> {
    return this.alone(async () => {
      const before = await this.jar?.cookies();
      await change();
      if (before) this.cookies.noteOwn(before, (await this.jar?.cookies()) ?? before);
    });
  }

  /** Waits a moment for an update that has begun. Returns whether there was one. */
  async arrived(): Promise<boolean> {
    const update = this.#update;
    await update;
    return update !== undefined;
  }

  /** Takes each change of the stored login, until the signal aborts. */
  async follow(signal: AbortSignal): Promise<void> {
    let isFirst = true;
    for await (const version of changes(this.#api, () => this.copy.sites, signal)) {
      // A watch begins with the health, and then tells what was missed.
      if (isFirst && version === undefined && this.copy.sites.body.id) {
        isFirst = false;
        continue;
      }
      const isDue = () => !signal.aborted && (version === undefined || isNewer(version, this.copy.stored.version));
      while (isDue() && performance.now() - this.busyAt < BUSY_MS) await sleep(BUSY_MS / 4);
      // The event of this agent's own save can arrive before the response to it.
      await this.alone(ignore);
      if (!isDue()) continue;
      // The next event or turn makes up for a failure.
      const syncing = this.sync().catch(ignore);
      this.#update = Promise.race([syncing, sleep(UPDATE_WAIT_MS, undefined, { ref: false })]);
      await syncing;
      this.#update = undefined;
    }
  }

  /** The site of a host, as the server names it. For a free name, the host stands for its site. */
  async resolve(host: string): Promise<string> {
    const { copy } = this;
    if (host && copy.sites.body.id && !copy.sites.names.includes(host) && !copy.sitesByHost.has(host)) {
      copy.sitesByHost.set(host, await this.#api.siteOf(host));
    }
    return copy.siteOf(host);
  }

  /** Notes that the context has these sites as they are stored, or all. */
  restored(sites?: string[]): void {
    this.copy.restored(sites);
    this.cookies.restored(sites);
    this.tokens.forget(sites);
    this.witness.forget(sites);
  }

  async #answers(site: string) {
    return (await this.#api.answers(site, this.tokens.generationOf(site))).body.answers ?? [];
  }
}
