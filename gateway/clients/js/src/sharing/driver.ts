// The context of the work: opens it with a login, reads it, and replaces the login under its running tabs.

import { differences, identityOf } from '../identity.js';
import { lostOnCapture } from '../losses.js';
import { folded } from '../session-storage.js';
import { ignore } from '../tabs.js';
import type { Cookie, Identity, StorageState } from '../types.js';
import type { Adapter, Begun, Handle, SiteChoice } from './adapter.js';
import type { Settings } from './options.js';
import { hostOf, isEmpty, within } from './states.js';
import { Traffic } from './traffic.js';

export class Driver {
  readonly traffic = new Traffic();
  /** `open` sets it. */
  context!: Handle;
  /** How often tabs were loaded again. */
  restores = 0;
  /** Whether the driver itself sets cookies. */
  isWriting = false;
  /** That of the last navigation. A context does not tell its options. */
  #userAgent?: string;
  /** The identity of the stored login. */
  #identity?: Identity;
  /** Whether the work has begun without a login. If it logs in, the context's identity is saved. */
  #isFirst = false;

  constructor(readonly adapter: Adapter, readonly settings: Settings) {}

  /** Makes the context, with `marks` among its cookies. It is called again for a login with another identity. */
  async open(stored: StorageState, marks: Cookie[]): Promise<void> {
    const [{ adapter }, state] = [this, { ...stored, cookies: [...stored.cookies, ...marks] }];
    [this.#identity, this.#isFirst] = [identityOf(stored), isEmpty(stored)];
    if (adapter.lent && this.context) return this.restore(state);
    await this.close();
    // `write` reads databases back, since Playwright can lose their records.
    const isPlain = !adapter.lent && !state.origins.some(({ indexedDB }) => indexedDB?.length);
    const initial = isPlain ? folded(state) : undefined;
    this.context = adapter.lent ?? (await adapter.newContext(this.#identity ?? {}, initial));
    if (!isPlain) await adapter.write(this.context, state);
    const requests = this.settings.hasCheck || this.settings.isExclusive ? 'all' : 'documents';
    await Promise.all([adapter.observe(this.context, requests), adapter.guard(this.context)]);
  }

  async read(): Promise<StorageState> {
    const { state, warnings } = await this.adapter.read(this.context);
    for (const warning of [...warnings, ...lostOnCapture(JSON.stringify(state))]) this.adapter.engine.warn(warning);
    if (!this.settings.hasUserAgent) this.warnOfMismatch();
    if (!this.#isFirst || isEmpty(state)) return state;
    return { ...state, browserContext: (this.#identity ??= await this.adapter.readIdentity(this.context)) };
  }

  /** Unloads the tabs of some sites, or of all, replaces their state, and begins to load the tabs again. */
  async restore(state: StorageState, only?: SiteChoice): Promise<void> {
    const { adapter, traffic } = this;
    const has = only ? within(only.sites, only.known) : () => true;
    const tabs = new Map<Handle, string>();
    for (const tab of await adapter.tabsOf(this.context)) {
      const shown = await adapter.urlsOf(tab);
      const url = traffic.nextUrl(tab) ?? shown[0] ?? '';
      if ([url, ...shown].map(hostOf).some(has)) tabs.set(tab, url);
    }
    this.#identity = identityOf(state);
    this.restores++;
    // A page can write its old tokens while it unloads, so that comes first.
    await adapter.unload([...tabs.keys()]);
    this.isWriting = true;
    await adapter.write(this.context, state, only).finally(() => (this.isWriting = false));
    // The work may have sent a tab elsewhere. The load is not awaited, because its request waits for this restore.
    for (const [tab, url] of tabs) if (!traffic.nextUrl(tab)) adapter.goto(tab, url, false).catch(ignore);
  }

  /** Lets running requests end, and unloads all tabs. */
  async unload(): Promise<void> {
    await this.traffic.rest(this.context);
    await this.adapter.unload(await this.adapter.tabsOf(this.context));
  }

  /** Closes the context, so that the work fails at its next step. It may be called again. */
  async close(): Promise<void> {
    if (this.context) await this.adapter.close(this.context).catch(ignore);
  }

  begun(request: Begun): void {
    if (request.isVisit && request.context === this.context) this.#userAgent = request.headers['user-agent'];
    this.traffic.begun(request);
  }

  warnOfMismatch(): void {
    const other = differences(this.#identity ?? {}, { userAgent: this.#userAgent });
    const advice = 'If the site compares that, start again without a user agent of your own.';
    if (other) this.adapter.engine.warn(`The login was saved with ${other}, unlike this context. ${advice}`);
  }
}
