// Where the tabs of a hosted browser have been, so that agents learn of what no save includes.

import type { Page } from 'playwright-core';
import { siteAt } from '../../cli/sites.js';
import type { TargetInfo } from '../../cli/tab-groups.js';
import { credentialsOf, isCredentialCookie } from '../../sharing/credentials.js';
import { listed } from '../../sharing/reasons.js';
import { type HostFilter, ownerOf } from '../../sharing/states.js';
import { bounded, ignore, originOf } from '../../tabs.js';
import type { Launched } from './launcher.js';
import type { StorageChange } from './scripts.js';

const MAX_SITES = 1_024;
/** A longer value is a cache. */
const MAX_TOKEN_CHARACTERS = 2 ** 16;
const SESSION_NAME = /sess|sid$|auth|login|token|jwt/i;

/** The latest sites, each with the time at which it was last noted. */
class Recent {
  readonly #times = new Map<string, number>();

  note(url: string): void {
    const site = siteAt(url);
    this.#times.delete(site);
    this.#times.set(site, performance.now());
    const [oldest = ''] = this.#times.keys();
    if (this.#times.size > MAX_SITES) this.#times.delete(oldest);
  }

  /** The newest comes first. */
  since(time: number): string[] {
    return [...this.#times].flatMap(([site, notedAt]) => (notedAt >= time ? [site] : [])).reverse();
  }
}

interface Tab extends TargetInfo {
  browserContextId?: string;
}

interface StoredItem {
  storageId: { securityOrigin?: string; isLocalStorage: boolean };
  key?: string;
  newValue?: string;
}

/** Watches all tabs. It opens none, so its cost does not grow with the sites. */
export class Visits {
  /** Called when a tab of the shared context shows another URL. */
  onVisit: (targetId: string, url: string) => void = ignore;
  /** Called when web storage has changed in a tab. */
  onChange: (change: StorageChange) => void = ignore;
  readonly #urls = new Map<string, string>();
  readonly #shared = new Recent();
  readonly #separate = new Recent();
  readonly #withTokens = new Recent();

  private constructor(
    private readonly launched: Launched,
    /** The id of the context that has the login. */
    readonly sharedContext: string | undefined,
  ) {
    const { context, session } = launched;
    session.on('Target.targetInfoChanged', ({ targetInfo }) => this.#noteTab(targetInfo));
    session.on('Target.targetDestroyed', ({ targetId }) => this.#urls.delete(targetId));
    const watch = (page: Page) => void this.#watchStorage(page).catch(ignore);
    context.on('page', watch).pages().forEach(watch);
  }

  static async watch(launched: Launched): Promise<Visits> {
    const { targetInfo } = await launched.session.send('Target.getTargetInfo', { targetId: launched.anchorTab });
    return new Visits(launched, targetInfo.browserContextId);
  }

  /** The origins that some tabs of the shared context show. */
  originsOf(tabs: Iterable<string>): string[] {
    return [...tabs].flatMap((targetId) => originOf(this.#urls.get(targetId) ?? ''));
  }

  /** What has been visited since a time of `performance.now`, and may have a login that is not saved. */
  async warnings(time: number, isSaved: HostFilter): Promise<string[]> {
    const warnings = [];
    const separate = this.#separate.since(time);
    if (separate.length > 0) {
      warnings.push(
        `Pages of ${listed(separate)} were opened in a separate context, as by \`browser.newPage()\` or ` +
          '`browser.newContext()`. It lacks the login, and nothing in it is saved. Use `browser.contexts()[0]`.',
      );
    }
    const skipped = await this.#withCredentials(this.#shared.since(time).filter((site) => !isSaved(site)));
    if (skipped.length > 0) {
      warnings.push(
        `The cookies or tokens of ${listed(skipped)} were not saved, because no sign-in was seen there. ` +
          'If you need them, pass `allSites` to `capture` or `connect`.',
      );
    }
    return warnings;
  }

  /** Any HttpOnly cookie can be a login. The likelier sites come first. */
  async #withCredentials(sites: string[]): Promise<string[]> {
    if (sites.length === 0) return [];
    const cookies = (await bounded(this.launched.context.cookies()).catch(ignore)) ?? [];
    const sitesOf = (chosen: typeof cookies) => chosen.map((cookie) => siteAt(ownerOf(cookie)));
    const credentials = cookies.filter(isCredentialCookie);
    const sessions = credentials.filter(({ name }) => SESSION_NAME.test(name));
    const likely = new Set([...this.#withTokens.since(0), ...sitesOf(sessions)]);
    const possible = new Set(sitesOf(credentials));
    return [...new Set([...sites.filter((site) => likely.has(site)), ...sites.filter((site) => possible.has(site))])];
  }

  #noteTab({ targetId, url = '', browserContextId }: Tab): void {
    const isShared = browserContextId === this.sharedContext;
    if (isShared) this.#urls.set(targetId, url);
    if (originOf(url).length === 0) return;
    (isShared ? this.#shared : this.#separate).note(url);
    if (isShared) this.onVisit(targetId, url);
  }

  async #watchStorage(page: Page): Promise<void> {
    const note = ({
      storageId: { securityOrigin: origin, isLocalStorage },
      key: name,
      newValue: value,
    }: StoredItem) => {
      if (!origin) return;
      this.onChange({ origin, kind: isLocalStorage ? 'localStorage' : 'sessionStorage', key: name, value });
      if (name === undefined || value === undefined || value.length > MAX_TOKEN_CHARACTERS) return;
      const state = { cookies: [], origins: [{ origin, localStorage: [{ name, value }] }] };
      if (credentialsOf(state).length > 0) this.#withTokens.note(origin);
    };
    const session = await page.context().newCDPSession(page);
    session.on('DOMStorage.domStorageItemAdded', note).on('DOMStorage.domStorageItemUpdated', note);
    session.on('DOMStorage.domStorageItemRemoved', note).on('DOMStorage.domStorageItemsCleared', note);
    await session.send('DOMStorage.enable');
  }
}
