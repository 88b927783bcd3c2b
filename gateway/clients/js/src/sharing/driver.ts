// What the engine needs of a browser, and what the browser's side may ask of the engine.
//
// The folder `playwright` provides this for JavaScript. The Python package provides it over a pipe, so all values are
// JSON.

import type { StorageState } from '../types.js';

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
   * The result is undefined if the request has failed. The driver keeps the response or the error for its caller.
   */
  send(changed?: SiteRequest): Promise<SiteResponse | undefined>;
  /** The response's body in Base64. */
  body(): Promise<string>;
}

/** What a driver tells and asks the engine about its context. */
export interface Engine {
  /** Waits for the requests that may rotate a credential. A tab that closed earlier would lose the new one. */
  settled(): Promise<void>;
  /** The browser has given up a request, so no response will come. Each character of `body` is one byte. */
  cancelled(url: string, body?: string): void;
  /** Runs the work's own `addCookies` or `clearCookies`, whose result is no rotation. */
  changeCookies(change: () => Promise<void>): Promise<void>;
  /** Returns once the call has been sent and its rotation stored. It throws if it must not be sent. */
  call(call: ApiCall): Promise<void>;
  warn(warning: string): void;
}

/** The result of the user's `login`. */
export interface NewLogin {
  state: StorageState;
  /** The hosts that its tabs have shown, in order. */
  visited: string[];
  /** The URLs, without their queries, of all its documents and of its scripts' requests. */
  requested: string[];
  /** The localStorage that the tabs' inner frames have seen. A browser that partitions it leaves it out of `state`. */
  framed: StorageState['origins'];
  /** Whether a request had a `DPoP` header. */
  usesProofs: boolean;
}

/** Some sites, and all known ones: `within` of `states.ts` makes a filter of them. */
export interface SiteChoice {
  sites: string[];
  known: string[];
}

/** One context, and the user's callbacks. `guess` is a page for them, if the user has named none. */
export interface Driver {
  /** Playwright's name of the browser's engine, such as `chromium`. */
  readonly browserType: string;
  /** The same object for all drivers of one browser, which share one CDP session. */
  readonly browser: object;
  /** Only for a context that its owner closes after the `use`. Until then, its pages can spend no credential. */
  readonly closed?: Promise<unknown>;
  /** Opens a CDP session with the browser, which is a Chromium. */
  connect(): Promise<Cdp>;
  /**
   * Opens one with a new tab, but only at a Playwright server. That would keep the browser's session after its client
   * has died, and so hold the requests of all other clients for good. `detach` closes the tab.
   */
  connectToTab?(): Promise<Cdp | undefined>;
  /** Makes the context. Before the work, it may be called again for a state with another identity. */
  open(state: StorageState, engine: Engine): Promise<void>;
  /** Adds a cookie with this name at `psp-edge.invalid`, by which the engine finds the context. */
  mark(name: string): Promise<void>;
  read(): Promise<StorageState>;
  /** Unloads the tabs of some sites, or of all, replaces their state, and begins to load the tabs again. */
  restore(state: StorageState, only?: SiteChoice): Promise<void>;
  /** Runs `check` in a new tab. `host` is the first one that the tab was sent to, and `url` where it has ended. */
  check(guess: string | undefined): Promise<{ isLoggedIn: boolean; host?: string; url: string }>;
  /** Runs `login` and `check` in a clean context. Returns the address of the page if `check` is false. */
  logIn(guess: string | undefined, stored: StorageState): Promise<NewLogin | { failedAt: string }>;
  /** Lets running requests end, and unloads all tabs. */
  unload(): Promise<void>;
  /** Closes the context, so that the work fails at its next step. It may be called again. */
  close(): Promise<void>;
}
