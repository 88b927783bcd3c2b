// The arguments and results of `use`, `lease`, `lock`, `refresh` and `report`. Playwright's types are the caller's.

import type { StorageState } from '../types.js';

/** The settings of a lock. */
export interface LockOptions {
  /** How long the lock outlives a holder that dies, from 1 to 600. A live holder renews it. Default: 30. */
  ttlSeconds?: number;
  /** How long to wait for other holders. Default: 600. */
  waitSeconds?: number;
  /** The name that waiters see. Default: the host's name and the process id. */
  holder?: string;
}

/** What the callback of `lock` gets. */
export interface HeldLock {
  /** For the header `PSP-Lock` of your own requests. */
  token: string;
  /** Aborts when the server says that the lock has ended. */
  signal: AbortSignal;
}

/** The settings of `use`. */
export interface UseOptions<Page = unknown, ContextOptions = object> {
  /** The sites that are saved. Other sites of the name stay. Default: those that the work changes. */
  sites?: string[];
  /** The sites of one single sign-on. They are always saved together. */
  group?: string[];
  /** A glob for the URL of a refresh that is not recognized by itself. It is stored with the site. */
  refresh?: string;
  /** Whether the page is logged in. It runs before the work, and before a changed state is saved. */
  check?: (page: Page) => boolean | Promise<boolean>;
  /** Logs in, in a clean context. One agent runs it, and the others wait. */
  login?: (page: Page) => unknown;
  /** For work that logs in itself: without a stored login, it begins logged out. Default: that is an error. */
  create?: boolean;
  /** The page that `check` and `login` get. Default: the front page of the login's site. */
  url?: string;
  /** Holds the lock for the whole work, so that no other agent uses the login meanwhile. */
  exclusive?: boolean;
  /** Without `login`: the seconds to wait for a person or another agent to log in. Default: 0. */
  waitForLogin?: number;
  /**
   * With `rotations`, only the result of `login` or `create` and its rotations are saved, and the work changes no
   * health. Default: `all`, but `rotations` in the test fixtures.
   */
  save?: 'all' | 'rotations';
  /** The names of cookies that the site spends, whatever they look like. Agents share them, in turns. */
  rotating?: string[];
  /** The names of cookies of which each agent keeps its own, as with a file. It is stored with the site. */
  separate?: string[];
  /** Options for `browser.newContext`, except `storageState`. Service workers are blocked unless they allow them. */
  context?: ContextOptions;
  lock?: LockOptions;
}

/** A Playwright context, as far as the types need it. */
export interface AnyContext {
  newPage(): Promise<unknown>;
}

/** Where `use` and `lease` run: in a new context of a Playwright browser, or in a context that stays open. */
export type BrowserOrContext<Context, ContextOptions> =
  | { newContext(options?: ContextOptions): Promise<Context> }
  | { addCookies: unknown; newPage(): Promise<{ context(): Context }> };

/** The arguments of `use` after the browser. */
export type UseArguments<Context extends AnyContext, ContextOptions, Result> =
  | [work: (context: Context) => Result]
  | [options: UseOptions<Awaited<ReturnType<Context['newPage']>>, ContextOptions>, work: (context: Context) => Result];

/** The settings of `lease`. `lock.waitSeconds` bounds the wait for a free login. */
export interface LeaseOptions<Page = unknown, ContextOptions = object>
  extends Omit<UseOptions<Page, ContextOptions>, 'login' | 'create' | 'waitForLogin'> {
  /** Logs in to the account of this name. Without it, a login that has ended is skipped. */
  login?: (page: Page, name: string) => unknown;
}

/** The arguments of `lease` after the browser. */
export type LeaseArguments<Context extends AnyContext, ContextOptions, Result> =
  | [work: (context: Context, name: string) => Result]
  | [
    options: LeaseOptions<Awaited<ReturnType<Context['newPage']>>, ContextOptions>,
    work: (context: Context, name: string) => Result,
  ];

/** Sends the refresh request, and returns the new state. The same state says that the token was not spent. */
export type Renew = (state: StorageState) => StorageState | Promise<StorageState>;

/** The settings of `refresh`. */
export interface RefreshOptions {
  /** The site whose token is refreshed. Default: the only one that has a login. */
  site?: string;
  /** Returns a new login, if none is stored or its token may be spent. */
  login?: () => StorageState | Promise<StorageState>;
  lock?: LockOptions;
}

/** What an agent saw at a site. */
export interface Report {
  site: string;
  /** `unknown` withdraws the site's reports. */
  status: 'ok' | 'needs_login' | 'unknown';
  /** The page that was visited. The report then says nothing about the site's other hosts. */
  url?: string;
  /** The `etag` of the login that was used. The report is ignored if the login has been replaced since. */
  version?: string;
}

/** The state of a site's login. */
export type Health = 'ok' | 'ends_soon' | 'needs_login' | 'unknown';

/** The result of `report`. */
export interface Reported {
  site: string;
  health: Health;
  ignored: boolean;
}
