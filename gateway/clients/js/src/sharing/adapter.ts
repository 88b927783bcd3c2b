// The steps of Playwright that the engine needs, and what Playwright's side may ask of the engine.
//
// The folder `playwright` provides them for JavaScript, and the Python package over a pipe, with values as JSON.

import type { Identity, StorageState } from '../types.js';

/** A request to a site. Header names are in lower case, and each character of `body` is one byte. */
export interface SiteRequest {
  url: string;
  method: string;
  headers: Record<string, string>;
  body: string;
}

/** The status and headers of a site's response. Header names are in lower case. */
export interface SiteResponse {
  status: number;
  headers: Record<string, string>;
}

/** A session of the Chrome DevTools Protocol. */
export interface Cdp {
  send(method: string, parameters?: object): Promise<unknown>;
  /** The engine listens to `Fetch.requestPaused` and `Target.receivedMessageFromTarget`. */
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- each event has parameters of its own
  on(event: string, listener: (parameters: any) => void): unknown;
  detach(): Promise<void>;
}

/** A request that Playwright sends itself, for `context.request` or `route.fetch()`. */
export interface ApiCall {
  /** It has no cookies. */
  request: SiteRequest;
  /**
   * Sends it, at most once. With `changed`, it sends that instead, and takes a changed URL or body through no redirect.
   * The result is undefined if the request has failed. Its caller still gets the response or the error.
   */
  send(changed?: SiteRequest): Promise<SiteResponse | undefined>;
  /** The response's body in Base64. */
  body(): Promise<string>;
}

/** A context, tab, frame or request: Playwright's object in JavaScript, and a number for Python. */
export type Handle = object | number;

/** A document, a script or a script's request that has begun to load. A popup's first one has no frame and tab. */
export interface Begun extends Pick<SiteRequest, 'url' | 'headers'> {
  request: Handle;
  frame?: Handle;
  tab?: Handle;
  context: Handle;
  /** Playwright's resource type. */
  type: string;
  /** Whether it navigates the whole tab. */
  isVisit: boolean;
}

/** Takes the events of requests. */
export interface Listener {
  begun(request: Begun): void;
  /** A request has ended, or a tab with all its requests. */
  ended(what: Handle): void;
}

/** What an adapter tells and asks the engine. */
export interface Engine extends Listener {
  /** Waits for the requests that may rotate a credential. A tab that closed earlier would lose the new one. */
  settled(): Promise<void>;
  /** The work closes its context. The engine takes what it must save, and returns whether the context may close. */
  closing(): Promise<boolean>;
  /** The browser has given up a request, so no response will come. Each character of `body` is one byte. */
  cancelled(url: string, body?: string): void;
  /** Runs the work's own `addCookies` or `clearCookies`, whose result is no rotation. */
  changeCookies(change: () => Promise<void>): Promise<void>;
  /** The work calls `setStorageState`, which writes to origins without a request. */
  replacing(): void;
  /** Returns once the call has been sent and its rotation stored. It throws if it must not be sent. */
  call(call: ApiCall): Promise<void>;
  warn(warning: string): void;
}

/** Some sites, and all known ones: `within` of `states.ts` makes a filter of them. */
export interface SiteChoice {
  sites: string[];
  known: string[];
  /** The origins of these sites that may have storage. With them, the context's other origins need not be read. */
  origins?: string[];
}

/** One browser, and the user's callbacks. The adapter bounds the time of each step. */
export interface Adapter {
  /** The agent sets it before the first step. */
  engine: Engine;
  /** Playwright's name of the browser's engine, such as `chromium`. Until `guard`, that may be a guess. */
  readonly browserType: string;
  /** The same object for all adapters of one browser, which share one CDP session. It is valid after `guard`. */
  readonly browser: object;
  /** The context for the work, if a test runner, the program or the user has made it. */
  readonly lent?: Handle;
  /** Only for a context that its owner closes after the `use`. Until then, its pages can spend no credential. */
  readonly closed?: Promise<unknown>;
  /** Opens a CDP session with the browser, which is a Chromium. */
  connect(): Promise<Cdp>;
  /**
   * Opens one with a new tab, but only at a Playwright server. That would keep the browser's session after its client
   * has died, and so hold the requests of all other clients for good. `detach` closes the tab.
   */
  connectToTab?(): Promise<Cdp | undefined>;
  newContext(identity: Identity, state?: StorageState): Promise<Handle>;
  /**
   * Mirrors a context's sessionStorage, and tells the engine of requests. The events of `all` slow its pages down. In a
   * context that is `new` to the site, any entry may become the login.
   */
  observe(context: Handle, requests: 'all' | 'documents', login: 'new' | 'stored'): Promise<void>;
  /** Lets the work's calls pass the engine, until the `use` ends. */
  guard(context: Handle): void | Promise<void>;
  /** Replaces the state of some sites, or of all. */
  write(context: Handle, state: StorageState, only?: SiteChoice): Promise<void>;
  read(context: Handle): Promise<{ state: StorageState; warnings: string[] }>;
  /**
   * The value of an expression in an empty page at each URL, or null. The sites get no request. It needs an ordinary
   * tab, so only an adapter whose context no user's code can see has it.
   */
  readonly evaluateAt?: (urls: string[], expression: string) => Promise<(string | null)[]>;
  readIdentity(context: Handle): Promise<Identity | undefined>;
  /** The values of an expression in the tabs' inner frames. */
  askFrames(context: Handle, expression: string): Promise<unknown[]>;
  newTab(context: Handle): Promise<Handle>;
  tabsOf(context: Handle): Promise<Handle[]>;
  /** The tab's URL, then those of its frames. */
  urlsOf(tab: Handle): Promise<string[]>;
  /** Returns the status. With `mayFail`, it waits for Chromium's error page, which would interrupt the next step. */
  goto(tab: Handle, url: string, mayFail: boolean): Promise<number | undefined>;
  /** Whether a tab shows an element that matches a selector of Playwright. */
  shows(tab: Handle, selector: string): Promise<boolean>;
  /** Runs a callback of the user. The result is `uncalled` if that has returned a locator or a function. */
  run(callback: 'check' | 'login', tab: Handle): Promise<boolean | 'uncalled' | undefined>;
  unload(tabs: Handle[]): Promise<unknown>;
  close(contextOrTab: Handle): Promise<void>;
}
