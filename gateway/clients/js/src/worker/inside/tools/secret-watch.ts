// Keeps a redactor in step with a login: its stored versions, the browser's cookies and storage, and its traffic.
//
// It starts with a browser's first tool call or `fetch`, so a browser with only CDP clients pays nothing for it.

import type { BrowserContext, Frame, Page, Response } from 'playwright-core';
import { within } from '../../../cli/files/within.js';
import { members } from '../../../errors.js';
import { versionsIn } from '../../../history.js';
import { type Cookies, receive } from '../../../jar/cookies.js';
import { ROTATION } from '../../../sharing/api.js';
import { EMPTY_STATE } from '../../../sharing/states.js';
import { ask, bounded, ignore, originOf } from '../../../tabs.js';
import type { StorageState } from '../../../types.js';
import { leasedSession } from '../outside.js';
import { Redactor } from './redactor.js';
import { bodySecrets, cookieSecrets, headerSecrets, mayIssueTokens, secretsOf } from './secrets.js';

const MAX_VERSIONS = 10;
const MAX_HISTORY_CHARACTERS = 8 * 2 ** 20;
/** Of the values from traffic that no call has taken yet. */
const MAX_SEEN = 4_096;
const RESPONSE_WAIT_MS = 2_000;
const READ_STORAGE = `Object.fromEntries(['localStorage', 'sessionStorage'].map((kind) =>
  [kind, Object.entries(window[kind]).map(([name, value]) => ({ name, value }))]))`;

async function storageOf(frame: Frame): Promise<StorageState['origins']> {
  const [origin] = originOf(frame.url());
  const stores = origin && (await ask<object>(frame, READ_STORAGE));
  return origin && stores ? [{ localStorage: [], ...stores, origin }] : [];
}

/** The credentials of one browser's login. */
export class SecretWatch {
  readonly #redactor = new Redactor();
  readonly #seen = new Set<string>();
  /** The reads of earlier versions and of responses that are under way. */
  readonly #reads = new Set<Promise<unknown>>();
  readonly #history: Promise<void>;
  #stored = { state: EMPTY_STATE, secrets: [] as string[] };

  constructor(
    private readonly context: BrowserContext,
    private readonly storedState: () => StorageState,
  ) {
    // A version may be evicted meanwhile. The present credentials do not depend on this.
    this.#history = this.#readHistory().catch(ignore);
    context.on('request', (request) => this.note(headerSecrets(request.headers())));
    context.on('response', (response) => {
      const read = within(RESPONSE_WAIT_MS, this.#readResponse(response).catch(ignore));
      this.#reads.add(read);
      void read.then(() => this.#reads.delete(read));
    });
  }

  /** Adds values that may be gone from the browser before the next call. */
  note(values: string[]): void {
    for (const value of values) {
      const [oldest = ''] = this.#seen.add(value);
      if (this.#seen.size > MAX_SEEN) this.#seen.delete(oldest);
    }
  }

  /** A redactor for what has been read so far, also from these tabs. So read first, and call this afterwards. */
  async redactor(pages: Page[] = []): Promise<Redactor> {
    const [cookies, origins] = await Promise.all([
      bounded(this.context.cookies()),
      Promise.all(pages.flatMap((page) => page.frames()).map(storageOf)),
      this.#history,
      ...this.#reads,
    ]);
    const state = this.storedState();
    if (state !== this.#stored.state) this.#stored = { state, secrets: secretsOf(state) };
    this.#redactor.learn([...this.#seen, ...this.#stored.secrets, ...secretsOf({ cookies, origins: origins.flat() })]);
    this.#seen.clear();
    return this.#redactor;
  }

  async #readResponse(response: Response): Promise<void> {
    const [url, headers] = [response.url(), response.headers()];
    if (originOf(url).length === 0) return;
    this.note(headerSecrets(headers));
    const cookies: Cookies = new Map();
    for (const line of await response.headerValues('set-cookie')) receive(cookies, new URL(url), line);
    this.note([...cookies.values()].flatMap(cookieSecrets));
    if (mayIssueTokens(url, headers)) this.note(bodySecrets(await response.text()));
  }

  /** A site may still accept a value that it has replaced. */
  async #readHistory(): Promise<void> {
    const { connection, name } = leasedSession();
    const get = (path: string, query = {}) =>
      connection.transport.send({ method: 'GET', name, path, query, headers: ROTATION });
    const earlier = versionsIn(await get('/revisions')).filter(({ current }) => !current);
    let characters = 0;
    for (const { version } of earlier.slice(0, MAX_VERSIONS)) {
      const { text } = await get(`/revisions/${version}`, { format: 'playwright' });
      this.note(secretsOf({ ...EMPTY_STATE, ...members(text) }));
      characters += text.length;
      if (characters > MAX_HISTORY_CHARACTERS) return;
    }
  }
}
