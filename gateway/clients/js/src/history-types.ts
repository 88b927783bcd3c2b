// The arguments and results of `history`, `changes`, `activity` and `rollback`. Times are in ISO 8601.

/** An API key, as it was when it made a request. */
export interface By {
  /** Its id. Null for a key of the configuration. */
  key: string | null;
  name: string;
  member: string | null;
}

/** A stored version of a login. What is not known is missing. */
export interface StoredVersion {
  version: string;
  current: boolean;
  written: string;
  /** When `by` wrote its content. It is before `written` if later writes changed nothing. */
  changed?: string;
  by?: By;
  sitesChanged?: string[];
  /** The number of changed sites that `sitesChanged` leaves out. */
  moreSitesChanged?: number;
  /** If a rollback wrote it: the restored version, or `last-good`. */
  rolledBackTo?: string;
  /** The sites that a rollback to `last-good` takes from it. */
  goodFor: string[];
  /** Whether it is kept as the last version of a day. */
  daily: boolean;
  bytes: number;
  replaced?: string;
  keptUntil?: string | null;
}

/** An entry of a login, without its value. */
export interface ChangedEntry {
  kind: 'cookie' | 'localStorage' | 'sessionStorage' | 'indexedDB' | 'file' | 'passkey';
  /** Its origin, or a cookie's host and path. */
  location: string;
  name: string;
}

/** The result of `changes`. */
export interface Changes {
  version: string;
  /** Null if no older version is stored: then all entries count as added. */
  since: string | null;
  /** Whether other writes may lie between the two versions. */
  skipsVersions: boolean;
  /** Whether more entries may differ. */
  truncated: boolean;
  sites: Record<string, Record<'added' | 'changed' | 'removed', ChangedEntry[]>>;
}

/** The use of a login by one key. */
export interface Activity extends By {
  firstUsed: string;
  lastUsed: string;
  reads: number;
  writes: number;
  region: string;
}

/** The settings of `rollback`. */
export interface RollbackOptions {
  /** Restores only these sites, each with its group. */
  sites?: string[];
  /** Also goes back across a refresh, although the restored token may be spent. */
  force?: boolean;
  /** Restores only if the session still has this `etag`. */
  ifMatch?: string;
}

/** The result of `rollback`. */
export interface RolledBack {
  id: string;
  /** The new version. */
  version: string;
  etag: string;
  /** For each site that has changed, the version from which it comes. */
  restored: Record<string, string>;
  /** With `last-good`: the sites that stay as they were, because they have no good version. */
  withoutGood: string[];
  /** Whether both may lack sites. This can happen after a retry. */
  truncated: boolean;
  warnings: string[];
}
