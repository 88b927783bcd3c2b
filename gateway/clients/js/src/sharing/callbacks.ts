// Runs the user's `check` and `login`. A page that is still loading or refreshing is not taken for logged out.

import { PSPError, invalid } from '../errors.js';
import { identityOf } from '../identity.js';
import { ignore, originOf } from '../tabs.js';
import type { StorageState } from '../types.js';
import type { Adapter, Begun, Handle } from './adapter.js';
import type { Driver } from './driver.js';
import { addedHeaders } from './gates.js';
import type { Settings } from './options.js';
import { endpointOf } from './patterns.js';
import { purposeOf } from './protocol/requests.js';
import { redacted } from './reasons.js';
import { hostOf } from './states.js';

/** After each false `check`, the page gets so long without a request, and is asked again. */
const RECHECK_QUIET_MS = [100, 300, 700];
/** A page may render late without any request, so a false `check` is repeated for at least this long. */
const RECHECK_MS = 5_000;
/** The time in which a page stores a response or sends its next request. */
const QUIET_MS = 150;
/** How often `check` begins again because a restore has replaced its page. */
const MAX_CHECKS = 10;
/** An expression for a frame's localStorage. */
export const READ_FRAME = `({ origin: location.origin,
  localStorage: Object.entries(localStorage).map(([name, value]) => ({ name, value })) })`;

/** The result of the user's `login`. */
export interface NewLogin {
  state: StorageState;
  /** The page at which it has ended. */
  page?: string;
  /** The hosts that its tabs have shown, in order. */
  visited: string[];
  /** The URLs, without their queries, of all its documents and of its scripts' requests. */
  requested: string[];
  /** The localStorage that the tabs' inner frames have seen. A browser that partitions it leaves it out of `state`. */
  framed: StorageState['origins'];
  /** The origins whose servers have received an authorization code. */
  redeemers?: string[];
  /** The names of the headers that the user has added to its last navigation. */
  headers?: string[];
  /** Whether a request had a `DPoP` header. */
  usesProofs: boolean;
}

function redeemsCode({ url, isVisit }: Begun): boolean {
  return isVisit && purposeOf({ url, method: 'GET', headers: {}, body: '' }, []).isSilent;
}

/** What the requests of a login tell about it. */
export function seenIn(requests: Begun[]): Omit<NewLogin, 'state' | 'framed'> {
  return {
    visited: requests.filter(({ isVisit }) => isVisit).map(({ url }) => hostOf(url)),
    requested: [...new Set(requests.filter(({ type }) => type !== 'script').map(({ url }) => endpointOf(url)))],
    redeemers: requests.filter(redeemsCode).map(({ url }) => new URL(url).origin),
    headers: addedHeaders(requests.findLast(({ isVisit }) => isVisit)?.headers ?? {}),
    usesProofs: requests.some(({ headers }) => 'dpop' in headers),
  };
}

/** In its methods, `guess` is a page for the callback, if the user has named none. */
export class Callbacks {
  /** The front page of the site at which `login` has ended. */
  #loginPage?: string;

  constructor(readonly adapter: Adapter, readonly driver: Driver, readonly settings: Settings) {}

  /** Runs `check` in a new tab. `asked` is the tab's first navigation, and `url` where it has ended. */
  async check(guess = this.#loginPage): Promise<{ isLoggedIn: boolean; asked?: Begun; url: string }> {
    const { adapter, driver } = this;
    for (let attempt = 1; ; attempt++) {
      const [restores, tab] = [driver.restores, await adapter.newTab(driver.context)];
      const requests = driver.traffic.record(tab);
      const [outcome] = await Promise.allSettled([this.#checkTab(tab, guess)]);
      const url = await this.#urlOf(tab);
      await adapter.engine.settled();
      driver.traffic.forget(tab);
      await adapter.close(tab).catch(ignore);
      const isLoggedIn = outcome.status === 'fulfilled' && outcome.value;
      if (!isLoggedIn && driver.restores !== restores && attempt < MAX_CHECKS) continue;
      if (outcome.status === 'rejected') throw outcome.reason;
      if (!isLoggedIn) driver.warnOfMismatch();
      return { isLoggedIn, asked: requests.find(({ isVisit }) => isVisit), url };
    }
  }

  /** Runs `login` and `check` in a clean context. No other agent has this login yet, so its requests take no turns. */
  async logIn(guess: string | undefined, stored: StorageState): Promise<NewLogin | { failedAt: string }> {
    const { adapter, driver: { traffic } } = this;
    const context = await adapter.newContext(identityOf(stored) ?? {});
    const requests = traffic.record(context);
    // A navigation or a capture in the middle of a refresh would keep the spent token.
    const rest = (quietMs = QUIET_MS) => traffic.rest(context, quietMs);
    try {
      await adapter.observe(context, 'all', 'new');
      const tab = await adapter.newTab(context);
      await this.#visit(tab, guess);
      await this.#run('login', tab);
      await rest();
      [this.#loginPage] = originOf(await this.#urlOf(tab));
      if (this.settings.hasCheck) {
        // The same tab, because two tabs could each send the token. `check` may navigate, too.
        await this.#visit(tab, guess ?? this.#loginPage);
        await rest();
        if (!(await this.#passes(tab, rest))) return { failedAt: await this.#urlOf(tab) };
      }
      await rest();
      const page = await this.#urlOf(tab);
      const framed = (await adapter.askFrames(context, READ_FRAME)) as NewLogin['framed'];
      // A page that goes on running could spend the token that is saved.
      await adapter.unload(await adapter.tabsOf(context));
      const [{ state }, browserContext] = [await adapter.read(context), await adapter.readIdentity(context)];
      return { state: { ...state, browserContext }, page, framed, ...seenIn(requests) };
    } finally {
      traffic.forget(context);
      await adapter.close(context).catch(ignore);
    }
  }

  async #checkTab(tab: Handle, guess: string | undefined): Promise<boolean> {
    const { adapter: { engine }, driver: { traffic } } = this;
    const rest = (quietMs: number) => engine.settled().then(() => traffic.rest(tab, quietMs));
    await this.#visit(tab, guess);
    const isLoggedIn = await this.#passes(tab, rest);
    if (!isLoggedIn && !(await this.#urlOf(tab)).startsWith('http')) {
      throw invalid('`check` returned false without a page of the site: pass `url`, and check that the site is up.');
    }
    // The response to any request may rotate an exclusive agent's cookie.
    if (this.settings.isExclusive) await rest(QUIET_MS);
    return isLoggedIn;
  }

  /** Opens the page for a callback. If a guessed one fails, the callback may still open its own. */
  async #visit(tab: Handle, guess: string | undefined): Promise<void> {
    const address = this.settings.url ?? guess;
    const status = address && (await this.adapter.goto(tab, address, this.settings.url === undefined));
    if (!status || (status < 500 && status !== 429)) return;
    const message = `${redacted(address)} answered with status ${status}, so the login is unknown. Try again later.`;
    throw new PSPError(message, { code: 'site_failed' });
  }

  /** Asks `check` until it is true or the page has come to rest. */
  async #passes(tab: Handle, rest: (quietMs: number) => Promise<void>): Promise<boolean> {
    const end = performance.now() + RECHECK_MS;
    for (let tries = 0; tries <= RECHECK_QUIET_MS.length || performance.now() < end; tries++) {
      if (tries > 0) await rest(RECHECK_QUIET_MS[tries - 1] ?? QUIET_MS);
      const result = await this.#run('check', tab);
      if (result === undefined) throw invalid('`check` returned nothing: return whether the page is logged in.');
      if (result === 'uncalled') {
        throw invalid('`check` returned a locator or a function, which is always true: call it, as in `isVisible()`.');
      }
      if (result) return true;
    }
    return false;
  }

  /** Runs a callback, and explains a timeout on the blank page. */
  #run(name: 'check' | 'login', tab: Handle): ReturnType<Adapter['run']> {
    return this.adapter.run(name, tab).catch(async (error?: Error) => {
      if (error?.name !== 'TimeoutError' || (await this.#urlOf(tab)) !== 'about:blank') throw error as Error;
      throw invalid(`\`${name}\` failed on a blank page: pass \`url\`, or open a page in it. ${error.message}`);
    });
  }

  async #urlOf(tab: Handle): Promise<string> {
    return (await this.adapter.urlsOf(tab))[0] ?? '';
  }
}
