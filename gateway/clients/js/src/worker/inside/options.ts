// The options of `connect`. Earlier releases ignored most of them, so a bad value causes a warning and no error.

import { isDeepStrictEqual } from 'node:util';
import { parseUrl } from '../../cli/sites.js';
import { identityOf } from '../../identity.js';
import type { Identity } from '../../types.js';

export const EMPTY_PAGE = 'about:blank';
const PAGE_TIMEOUT_MS = { usual: 30_000, most: 90_000 };
const EXAMPLES = { viewport: '{"width": 1280, "height": 720}', locale: '"de-CH"', timezoneId: '"Europe/Zurich"' };

/** The options as a gateway sends them. */
export type GivenOptions = Record<string, unknown>;

/** What an agent wants of its group of tabs. */
export interface GroupOptions {
  /** The page of the first tab. */
  url?: string;
  timeoutMs: number;
  /** After this time without activity, the group is closed. It is infinite without a limit. */
  idleMs: number;
  /** Whether every site that changes becomes part of the login. */
  allSites: boolean;
}

/** Throws for an invalid `url`. */
export function groupOptionsOf({ url, timeout, idleSeconds, allSites }: GivenOptions): GroupOptions {
  return {
    url: typeof url === 'string' && !['', EMPTY_PAGE].includes(url) ? parseUrl(url) : undefined,
    timeoutMs: Number(timeout) > 0 ? Math.min(Number(timeout), PAGE_TIMEOUT_MS.most) : PAGE_TIMEOUT_MS.usual,
    idleMs: Number(idleSeconds) > 0 ? Number(idleSeconds) * 1000 : Infinity,
    allSites: allSites === true,
  };
}

function isTimeZone(timeZone: unknown): boolean {
  try {
    new Intl.DateTimeFormat('en', { timeZone: String(timeZone) });
    return true;
  } catch {
    return false;
  }
}

/** The valid ones of the options with which a browser starts. They replace those of the stored login. */
export function identityIn({ viewport, locale, timezoneId }: GivenOptions): Identity {
  const wanted = { viewport, locale, timezoneId: isTimeZone(timezoneId) ? timezoneId : undefined };
  return identityOf({ browserContext: wanted as Identity }) ?? {};
}

/** Names those of them that a browser with this identity does not follow. */
export function unfollowed(given: GivenOptions, identity: Identity): string[] {
  const valid = identityIn(given);
  const names = (Object.keys(EXAMPLES) as (keyof typeof EXAMPLES)[]).filter((name) => given[name] !== undefined);
  return names.flatMap((name) => {
    if (!valid[name]) return `\`${name}\` is invalid, and was ignored: use a value such as ${EXAMPLES[name]}.`;
    if (isDeepStrictEqual(valid[name], identity[name])) return [];
    const present = JSON.stringify(identity[name]);
    return `\`${name}\` applies only when the login's browser starts. It was already running, with ${present}.`;
  });
}
