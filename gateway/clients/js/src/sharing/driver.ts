// What the protocol needs of a browser. The folder `playwright` beside this file provides it.

import type { StorageState } from '../types.js';
import type { SiteAnswer } from './answers.js';
import type { HostFilter } from './states.js';
import type { SiteRequest } from './tokens.js';

/** The generation of each site. A site that is missing has 0. */
export type Generations = Map<string, number>;

export type Sent = SiteAnswer | 'not_sent' | 'unknown';

/** A request that matches a pattern. It waits in the browser until one of the methods ends it. */
export type HeldRequest = Held & (Direct | Redirected);

interface Redirected {
  /** Its `outcome` lets the browser send it: the answer may be another redirect, which cannot be stored. */
  redirect: UnsharedRequest;
}

interface Direct {
  /** Sends it once. The context may get the answer's cookies, and the page gets nothing. */
  send(): Promise<Sent>;
  /** After `not_sent`: the cause, such as ENOTFOUND. */
  whyNotSent(): string;
}

interface Held extends SiteRequest {
  /** The host of the document that has made the request. */
  pageHost: string;
  /** The document's generations when it made the request. */
  generations: Generations;
  /** Whether the browser would send it if the agent died. */
  isUnguarded?: boolean;
  /** Whether that document is still loaded. */
  isAlive(): boolean;
  /** Whether a stored answer can bring it up to date. */
  accepts(answer: SiteAnswer): boolean;
  /** Notes that the document has reached a generation. */
  advance(site: string, generation: number): void;
  /** Gives the page an answer. `isOwnSite`: the page may read it, whatever its CORS headers say. */
  answer(answer: SiteAnswer, isOwnSite: boolean): Promise<void>;
  /** Lets the browser send it. */
  pass(): Promise<void>;
  abort(): Promise<void>;
  /** Loads its tab again. */
  reload(): Promise<void>;
  /** Unloads its tab, and returns the function that loads it again. */
  unload(): Promise<() => void>;
}

/** A request that matches a pattern, and that the browser sends by itself. */
export interface UnsharedRequest {
  /** It may lack its cookies before `outcome`: the browser tells them with the answer. */
  content: SiteRequest;
  pageHost: string;
  redirectedFrom?: string;
  outcome(): Promise<Sent>;
}

/** What the browser asks of the protocol. */
export interface Interceptor {
  readonly isExclusive: boolean;
  patterns(): string[];
  /** Whether requests should wait for `learn`, although there is no pattern yet. */
  expectsPattern(): boolean;
  /** Updates the patterns for a request, by its host and its page's. It never throws. */
  learn(method: string, hosts: string[]): Promise<void>;
  /** The generations of a document that is loaded now. */
  generations(): Generations;
  /** It never throws. */
  handle(request: HeldRequest): Promise<void>;
  /** Keeps other agents from sending this request's token. It never throws. */
  contain(request: UnsharedRequest): Promise<void>;
  /** Waits for the requests that are held now. */
  drain(): Promise<void>;
  warn(warning: string): void;
}

/** The state that the user's save has read from a context. */
export interface Capture {
  context: unknown;
  state: StorageState;
}

/** The result of the user's `login`. */
export interface NewLogin {
  state: StorageState;
  /** The hosts that its tabs have shown, in order. */
  visited: string[];
  /** The hosts that got a refresh request. */
  refreshed: string[];
}

/** One context, and the user's callbacks. `guess` is a page for them, if the user has named none. */
export interface Driver {
  readonly context: unknown;
  /** Playwright's name of the browser's engine, such as `chromium`. */
  readonly browserType: string;
  /** Makes the context. Before the work, it may be called again for a state with another identity. */
  open(state: StorageState, interceptor: Interceptor): Promise<void>;
  read(): Promise<StorageState>;
  /** Unloads the tabs of some hosts, replaces their state, calls `restored`, and loads the tabs again. */
  restore(state: StorageState, has: HostFilter, restored: () => void): Promise<void>;
  /** Runs a task, while all requests of the context wait. */
  paused(task: () => Promise<void>): Promise<void>;
  /** Runs `check` in a new tab. `host` is the first one that the tab was sent to, and `url` where it has ended. */
  check(guess: string | undefined): Promise<{ isLoggedIn: boolean; host?: string; url: string }>;
  /** Runs `login` and `check` in a clean context. Returns the address of the page if `check` is false. */
  logIn(guess: string | undefined, patterns: string[], stored: StorageState): Promise<NewLogin | { failedAt: string }>;
  /** Lets running requests end, and unloads all tabs. */
  unload(): Promise<void>;
  /** Closes the context, so that the work fails at its next step. */
  close(): Promise<void>;
}
