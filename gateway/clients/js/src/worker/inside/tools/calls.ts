// What page tools and `fetch` have in common: the addresses that they accept, their errors, and their results.

import { masked } from '../../../debug.js';
import { originOf } from '../../../tabs.js';
import { type Activity, MAX_ACTIVITY_CHARACTERS } from '../../activity.js';
import { allowedHosts } from '../outside.js';
import type { Redactor } from './redactor.js';

const STATUSES = { invalid_request: 400, host_not_allowed: 403, credential_shown: 403, site_failed: 502 };
const MAX_ERROR_CHARACTERS = 1_000;

/** The failure of one call. The agent gets its message, after redaction. */
export class CallError extends Error {
  constructor(
    readonly code: keyof typeof STATUSES,
    message: string,
  ) {
    super(message);
  }

  /** Any other error is the site's or the page's. Playwright's log, which follows the first line, quotes the page. */
  static of(error: unknown): CallError {
    if (error instanceof CallError) return error;
    const [line = ''] = (error as Error).message.split('\n');
    return new CallError('site_failed', line.replace(/^\w+\.\w+: /, ''));
  }

  get status(): number {
    return STATUSES[this.code];
  }

  /** The message for the agent. */
  text(redactor: Redactor): string {
    return redactor.redact(this.message).slice(0, MAX_ERROR_CHARACTERS);
  }
}

/** What the gateway gets for one call. */
export interface Result {
  /** For the gateway's client. */
  status: number;
  json: string;
  activity: Activity;
}

/** Where a call has gone so far, and the status of the site's response. */
export interface Trace {
  url?: string;
  status?: number;
}

/** The entry for the gateway's log. */
export function activityOf(tool: string, trace: Trace, redactor: Redactor, error?: CallError): Activity {
  const { url = '', status = null } = trace;
  const failure = error?.status === STATUSES.site_failed ? 'failed' : 'refused';
  const outcome = error ? failure : 'ok';
  if (originOf(url).length === 0) return { tool, host: '', path: '', status, outcome };
  const { origin, hostname, pathname } = new URL(url);
  const path = masked(origin + redactor.redact(pathname)).slice(origin.length);
  const host = redactor.redact(hostname).slice(0, MAX_ACTIVITY_CHARACTERS);
  return { tool, host, path: path.slice(0, MAX_ACTIVITY_CHARACTERS), status, outcome };
}

/** Throws unless an agent may go to an address. The worker would refuse its host anyway, but cannot say why. */
export function checkedUrl(address: string): URL {
  if (originOf(address).length === 0) {
    throw new CallError('invalid_request', 'The URL is invalid: it must begin with http:// or https://.');
  }
  const refusal = refusalOf(address);
  if (refusal) throw new CallError('host_not_allowed', refusal);
  return new URL(address);
}

/** Says why, if the login's allowed hosts exclude a web address. */
export function refusalOf(address: string): string | undefined {
  if (originOf(address).length === 0) return undefined;
  const { hostname } = new URL(address);
  if (allowedHosts.allows(hostname)) return undefined;
  return `${hostname} is not among this login's allowed hosts. An owner or member can allow it in the console.`;
}
