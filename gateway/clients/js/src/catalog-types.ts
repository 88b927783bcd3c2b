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
