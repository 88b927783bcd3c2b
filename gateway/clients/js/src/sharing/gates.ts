// Tells a gate in front of a site, as on staging, from the site itself. A gate's refusal says nothing about the login.

import type { SiteResponse } from './adapter.js';
import type { Check } from './explain.js';

/** The server stores no more. */
const MAX_HEADERS = 8;
const MAX_NAME_CHARACTERS = 64;
const BROWSER_PREFIX = /^(accept|sec-|if-|content-|x-browser-|service-worker)/;
/** These only label a request. */
const TRACING = /trace|baggage|request-id|correlation/;
const BROWSER_HEADERS = new Set(
  `cache-control connection cookie device-memory dnt downlink dpr ect host origin pragma priority purpose range referer
  rtt save-data upgrade-insecure-requests user-agent viewport-width x-client-data`.split(/\s+/),
);

/** The names of a navigation's headers that the user has added. */
export function addedHeaders(headers: Record<string, string>): string[] {
  const isAdded = (name: string) => !BROWSER_PREFIX.test(name) && !BROWSER_HEADERS.has(name) && !TRACING.test(name);
  const names = Object.keys(headers).filter((name) => isAdded(name) && name.length <= MAX_NAME_CHARACTERS);
  return names.filter((name) => /^[\w-]+$/.test(name)).slice(0, MAX_HEADERS);
}

/** The headers with which a check has worked, and that a navigation lacks. */
export function missingHeaders(check: Check | undefined, added: string[] = []): string[] {
  return (check?.headers ?? []).filter((name) => !added.includes(name));
}

/** Whether the response to a navigation asks for a password of HTTP itself, which no login stores. */
export function isChallenge({ status, headers }: SiteResponse): boolean {
  const challenge = headers['www-authenticate'] ?? '';
  return status === 407 || (status === 401 && /\b(basic|digest|ntlm|negotiate)\b/i.test(challenge));
}
