// The context of the work: opens it with a login, reads it, and replaces the login under its running tabs.

import { differences, identityOf } from '../identity.js';
import { lostOnCapture } from '../losses.js';
import { folded } from '../session-storage.js';
import { ignore } from '../tabs.js';
import type { Cookie, Identity, StorageState } from '../types.js';
import type { Adapter, Begun, Handle, SiteChoice } from './adapter.js';
import type { Tap } from './chromium/network.js';
import type { Settings } from './options.js';
import { type OriginSource, Origins, isForReading } from './origins.js';
import { type HostFilter, hostOf, isEmpty, partOf, relatedTo, sitesIn, splice, within } from './states.js';
import { Traffic } from './traffic.js';

export class Driver {
  readonly traffic = new Traffic();
  readonly origins = new Origins();
  /** While it is set, `origins` knows the storage. Otherwise Playwright reads all of it, each time. */
  tap?: Tap;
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
  /** The hosts that an existing context had before. Unless they belong to the login, they are not saved. */
  #earlierHosts: string[] = [];
  /** The hosts of the login in an existing context. */
  readonly #ownHosts = new Set<string>();
  /** The state that the context had when the work closed it. */
  #last?: Promise<StorageState>;

  constructor(
    readonly adapter: Adapter,
    readonly settings: Settings,
  ) {}

  /** Makes the context, with `marks` among its cookies. It is called again for a login with another identity. */
  async open(stored: StorageState, marks: Cookie[]): Promise<void> {
    const { adapter, settings } = this;
    const state = { ...stored, cookies: [...stored.cookies, ...marks] };
    this.#identity = identityOf(stored);
    this.#isFirst = isEmpty(stored);
    if (adapter.lent && this.context) return this.restore(state);
    await this.close();
    // `write` reads databases back, since Playwright can lose their records.
    const isPlain = !adapter.lent && !state.origins.some(({ indexedDB }) => indexedDB?.length);
    const initial = isPlain ? folded(state) : undefined;
    this.context = adapter.lent ?? (await adapter.newContext(this.#identity ?? {}, initial));
    if (settings.isExisting) await this.#enter(state);
    else if (!isPlain) await adapter.write(this.context, state);
    if (!settings.isExisting) this.origins.written(state);
    const requests = settings.hasCheck || settings.isExclusive ? 'all' : 'documents';
    const login = this.#isFirst ? 'new' : 'stored';
    await Promise.all([adapter.observe(this.context, requests, login), adapter.guard(this.context)]);
  }

  /** The context's state. The storage of other hosts than the `wanted` ones may be outdated. */
  async read(wanted: HostFilter = () => true): Promise<StorageState> {
    if (this.#last) return this.#last;
    // Playwright reads what the engine cannot. If the browser has failed, its error also says more.
    const reading = await this.#readChanged(wanted).catch(ignore);
    const { state: whole, warnings } = reading ?? (await this.adapter.read(this.context));
    const state = { ...whole, ...partOf(whole, (host) => this.#isOwn(host) || !this.#earlierHosts.includes(host)) };
    for (const warning of [...warnings, ...lostOnCapture(JSON.stringify(state))]) this.adapter.engine.warn(warning);
    if (!this.settings.hasUserAgent) this.warnOfMismatch();
    if (!this.#isFirst || isEmpty(state)) return state;
    return { ...state, browserContext: (this.#identity ??= await this.adapter.readIdentity(this.context)) };
  }

  /** Reads the context for the last time. `read` returns that state from now on, or throws that error. */
  async freeze(wanted: HostFilter): Promise<void> {
    this.#last = this.read(wanted);
    await this.#last.catch(ignore);
  }

  /** Unloads the tabs of some sites, or of all, replaces their state, and begins to load the tabs again. */
  async restore(state: StorageState, given?: SiteChoice): Promise<void> {
    const { adapter, traffic } = this;
    const only = this.settings.isExisting ? this.#claim(state, given) : given;
    const has = only ? within(only.sites, only.known) : () => true;
    if (this.#last) {
      this.#last = Promise.resolve(splice(await this.#last, state, has));
      return;
    }
    const tabs = await this.#tabsAt(has);
    this.#identity = identityOf(state);
    this.restores++;
    // A page can write its old tokens while it unloads, so that comes first.
    await adapter.unload([...tabs.keys()]);
    this.isWriting = true;
    // Writing single origins needs an ordinary tab, too.
    const origins = this.tap && adapter.evaluateAt ? this.origins.among(has) : undefined;
    const choice = only && { ...only, origins };
    await adapter.write(this.context, state, choice).finally(() => (this.isWriting = false));
    this.origins.written(state, has);
    // The work may have sent a tab elsewhere. The load is not awaited, because its request waits for this restore.
    for (const [tab, url] of tabs) if (!traffic.nextUrl(tab)) adapter.goto(tab, url, false).catch(ignore);
  }

  /** Lets running requests end, and unloads the tabs. */
  async unload(): Promise<void> {
    await this.traffic.rest(this.context);
    await this.#unloadOwn();
  }

  /** Closes the context, so that the work fails at its next step. An existing one stays open. It can be repeated. */
  async close(): Promise<void> {
    if (!this.context) return;
    // Without the engine, a page that goes on running would spend the token of all agents.
    await (this.settings.isExisting ? this.#unloadOwn() : this.adapter.close(this.context)).catch(ignore);
  }

  /** The last tab that shows a URL. */
  async tabAt(url: string): Promise<Handle | undefined> {
    for (const tab of (await this.adapter.tabsOf(this.context)).toReversed()) {
      const [shown] = await this.adapter.urlsOf(tab);
      if (shown === url) return tab;
    }
    return undefined;
  }

  begun(request: Begun): void {
    if (isForReading(request.url)) return;
    if (request.type === 'document' && request.context === this.context) this.origins.touch(request.url);
    if (request.isVisit && request.context === this.context) {
      this.#userAgent = request.headers['user-agent'];
      if (this.#isFirst) this.#ownHosts.add(hostOf(request.url));
    }
    this.traffic.begun(request);
  }

  warnOfMismatch(): void {
    const other = differences(this.#identity ?? {}, { userAgent: this.#userAgent });
    const advice = this.settings.isExisting
      ? 'An existing context keeps its own. If the site compares that, save the login from this browser.'
      : 'If the site compares that, start again without a user agent of your own.';
    if (other) this.adapter.engine.warn(`The login was saved with ${other}, unlike this context. ${advice}`);
  }

  async #readChanged(wanted: HostFilter): Promise<{ state: StorageState; warnings: string[] } | undefined> {
    const { adapter, context, tap } = this;
    if (!tap) return undefined;
    const source: OriginSource = {
      // A document that has stopped loading is in a tab, so the order matters.
      running: async () => [...this.traffic.loading(context), ...(await this.#shownUrls()), ...(await tap.workers())],
      readShown: (origins) => tap.readShown(origins),
      evaluateAt: adapter.evaluateAt,
    };
    const { origins, warnings } = await this.origins.read(source, wanted);
    return { state: { cookies: await tap.cookies(), origins }, warnings };
  }

  async #shownUrls(): Promise<string[]> {
    const tabs = await this.adapter.tabsOf(this.context);
    return (await Promise.all(tabs.map((tab) => this.adapter.urlsOf(tab)))).flat();
  }

  /** Puts the login into an existing context, and leaves its other sites alone. */
  async #enter(state: StorageState): Promise<void> {
    const { state: earlier } = await this.adapter.read(this.context);
    this.#earlierHosts = sitesIn(earlier, []);
    const only = this.#claim(state);
    // The engine does not see the requests of a page that is already open.
    await this.#unloadOwn();
    await this.adapter.write(this.context, state, only);
    this.origins.written(splice(earlier, state, within(only.sites, only.known)));
    for (const url of await this.#shownUrls()) this.origins.touch(url);
  }

  /** Notes a state's hosts as the login's, and returns what a write may replace in an existing context. */
  #claim(state: StorageState, only?: SiteChoice): SiteChoice {
    for (const host of sitesIn(state, [])) this.#ownHosts.add(host);
    return only ?? { sites: [...this.#ownHosts], known: [] };
  }

  #isOwn(host: string): boolean {
    const own = [...this.#ownHosts];
    return (this.#isFirst ? relatedTo(own) : within(own, []))(host);
  }

  async #unloadOwn(): Promise<void> {
    const { adapter, context } = this;
    if (!this.settings.isExisting) return void (await adapter.unload(await adapter.tabsOf(context)));
    const tabs = await this.#tabsAt(relatedTo([...this.#ownHosts]));
    await adapter.unload([...tabs.keys()]);
  }

  /** The tabs that show some hosts or are on their way there, with their URLs. */
  async #tabsAt(has: HostFilter): Promise<Map<Handle, string>> {
    const tabs = new Map<Handle, string>();
    for (const tab of await this.adapter.tabsOf(this.context)) {
      const shown = await this.adapter.urlsOf(tab);
      const url = this.traffic.nextUrl(tab) ?? shown[0] ?? '';
      if ([url, ...shown].map(hostOf).some(has)) tabs.set(tab, url);
    }
    return tabs;
  }
}
