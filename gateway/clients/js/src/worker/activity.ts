// What a gateway learns of a tool call or a `fetch` without parsing its body: two headers of the response.

import type { IncomingMessage } from 'node:http';
import { members } from '../errors.js';

/** The status with which the gateway passes the body on. */
export const STATUS_HEADER = 'psp-status';
/** An `Activity` as JSON. */
export const ACTIVITY_HEADER = 'psp-activity';
const STATUSES = ['200', '400', '403', '404', '502'];
const OUTCOMES = ['ok', 'refused', 'failed'] as const;
/** Of each text in an `Activity`. */
export const MAX_ACTIVITY_CHARACTERS = 255;

/** One entry of the log. `host` and `path` are empty if the call concerned no web page. */
export interface Activity {
  tool: string;
  host: string;
  /** Masked as for `PSP_DEBUG`, and without the query. */
  path: string;
  /** Of the site's response, if there was one. For a page tool, that is the response to the tab's last navigation. */
  status: number | null;
  outcome: (typeof OUTCOMES)[number];
}

function printable(text: unknown): string {
  return typeof text === 'string' ? text.slice(0, MAX_ACTIVITY_CHARACTERS).replace(/[^ -~]/g, '?') : '';
}

/** Both headers, rebuilt from a sandbox's response. The result is empty for a response of another route. */
export function activityHeaders({ headers }: IncomingMessage): Record<string, string> {
  if (!headers[ACTIVITY_HEADER]) return {};
  const { tool, host, path, status, outcome } = members(String(headers[ACTIVITY_HEADER]));
  const activity: Activity = {
    tool: printable(tool),
    host: printable(host),
    path: printable(path),
    status: typeof status === 'number' && /^\d{3}$/.test(String(status)) ? status : null,
    outcome: OUTCOMES.find((known) => known === outcome) ?? 'failed',
  };
  const relayed = STATUSES.find((known) => known === headers[STATUS_HEADER]) ?? '502';
  return { [STATUS_HEADER]: relayed, [ACTIVITY_HEADER]: JSON.stringify(activity) };
}
