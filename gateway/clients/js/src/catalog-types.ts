// The arguments and results of `list`, `status`, `update`, `watch` and `createKey`. Times are ISO 8601 texts.

import type { Health } from './sharing/types.js';

/** The filters of `list`. With `site` and `health`, that site has that health. */
export interface ListOptions {
  tag?: string;
  /** A host or URL. */
  site?: string;
  health?: Health;
}

/** A login in a list. It has no values of cookies or storage. */
export interface Summary {
  /** A session that was made without a name has none. */
  name?: string;
  id: string;
  /** The document's text for display. */
  label: string;
  description?: string;
  tags: string[];
  /** By site, for at most 64. */
  health: Record<string, Health>;
  version: string;
  created: string;
  updated: string;
  /** A read shows after about a minute. */
  lastUsed?: string;
  expires?: string;
  expired: boolean;
  /** In bytes. */
  size: number;
  cookieCount: number;
  originCount: number;
  /** The first 64 domains of the cookies. */
  domains: string[];
}

/** Whether the login of a site works, and how the server knows. */
export interface SiteHealth {
  health: Health;
  /** An agent's report or logout, an interrupted refresh, the end of the credentials, or nothing. */
  reason: 'reported' | 'interrupted' | 'end' | 'none';
  /** When the credentials end. */
  ends?: string;
  /** The time of the last report. */
  reported?: string;
  /** When an agent last saw the site logged in. */
  worked?: string;
  /** Whether the login has cookies or storage of this site. */
  stored: boolean;
}

/** The result of `status`. */
export interface Status {
  id: string;
  version: string;
  sites: Record<string, SiteHealth>;
  lock?: { holder: string; expires: string };
}

/** What `update` changes. `save` takes the same. What is left out stays. */
export interface UpdateOptions {
  /** Replaces all tags: at most 64, of 1 to 256 bytes. */
  tags?: string[];
  /** When the store ends the login: a future time, as a Date or in ISO 8601 with a zone, or `never`. */
  expires?: Date | string;
  /** Writes only if the session still has this `etag`. */
  ifMatch?: string;
}

/** The result of `update`. */
export interface Updated {
  etag: string;
  warnings: string[];
}

/** The settings of `watch`. */
export interface WatchOptions {
  /** Begins after this `etag` or version. Default: with the first change after the loop has connected. */
  since?: string;
  /** Also gives the health of the sites, at the start and after each change. */
  health?: boolean;
  /** Ends the loop, without an error. */
  signal?: AbortSignal;
}

/** A change, without values. With `resync`, versions before it may be missing. `deleted` is the last event. */
export type WatchEvent =
  | { type: 'updated'; version: string; etag: string; resync: boolean }
  | { type: 'expired' | 'deleted' }
  | { type: 'health'; health: Record<string, Health> };

/** The settings of `createKey`. */
export interface KeyOptions {
  /**
   * A `reader` loads. A `member` also saves, locks and deletes, and so can call `use`. An `agent` cannot read the
   * login, and uses it only through `fetch` and the page tools. Default: `reader`.
   */
  role?: 'reader' | 'member' | 'agent';
  /** At most a day. Default: 900. */
  expiresInSeconds?: number;
}

/** An API key for one session. */
export interface SessionKey {
  /** The secret, for `apiKey` or `PSP_API_KEY`. No later call shows it. */
  key: string;
  id: string;
  role: string;
  expires: string;
}
