// Checks the body of a `fetch`, and decides which headers pass in each direction. It has no I/O.

import { z } from 'zod';
import type { SiteRequest } from '../../../sharing/adapter.js';
import { CallError } from './calls.js';

/** A range could cut a credential into parts that are too short to find. `Host` could name another site. */
const DROPPED_REQUEST_HEADERS = /(^|-)range$|^(cookie|host|accept-(encoding|charset)|expect|proxy-.*)$/;
const DROPPED_RESPONSE_HEADERS = /^(set-cookie2?|content-encoding)$/;
const TRANSFER_HEADERS = /^(content-length|connection|keep-alive|te|trailer|transfer-encoding|upgrade)$/;

const INPUT = z.strictObject({
  url: z.string().max(8_192),
  method: z.enum(['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']).default('GET'),
  headers: z.record(z.string().regex(/^[\w-]{1,128}$/), z.string().regex(/^[\t -~]{0,8192}$/)).default({}),
  body: z.string().default(''),
  encoding: z.enum(['utf8', 'base64']).default('utf8'),
  redirect: z.enum(['follow', 'manual']).default('follow'),
});

function without(headers: Record<string, string>, dropped: RegExp): Record<string, string> {
  const entries = Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value] as const);
  return Object.fromEntries(entries.filter(([name]) => !dropped.test(name) && !TRANSFER_HEADERS.test(name)));
}

/** Throws for an invalid body. */
export function parseInput(given: unknown): { request: SiteRequest; follows: boolean } {
  const { data, error } = INPUT.safeParse(given);
  if (!data) throw new CallError('invalid_request', `The request is invalid. ${z.prettifyError(error)}`);
  const { url, method, encoding, redirect } = data;
  const body = Buffer.from(data.body, encoding).toString('latin1');
  const headers = without(data.headers, DROPPED_REQUEST_HEADERS);
  return { request: { url, method, headers, body }, follows: redirect === 'follow' };
}

/** Those of a response's headers that an agent gets, after redaction. */
export function passedHeaders(headers: Record<string, string>): Record<string, string> {
  return without(headers, DROPPED_RESPONSE_HEADERS);
}

/** The request that follows a redirect, by the rules of the Fetch standard. */
export function redirected(request: SiteRequest, status: number, location: string): SiteRequest {
  const { href: url, origin } = new URL(location, request.url);
  const isSameOrigin = origin === new URL(request.url).origin;
  const headers = isSameOrigin ? request.headers : without(request.headers, /^authorization$/);
  const becomesGet = status === 303 ? request.method !== 'HEAD' : status <= 302 && request.method === 'POST';
  if (!becomesGet) return { ...request, url, headers };
  return { url, method: 'GET', headers: without(headers, /^content-/), body: '' };
}
