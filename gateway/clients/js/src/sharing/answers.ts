// A site's answers to refresh requests: what is stored of one, and how several become one. It has no I/O.

import { randomUUID } from 'node:crypto';
import { endpointOf } from './patterns.js';

/** An answer of a site. Its body is decompressed, in Base64. */
export interface SiteAnswer {
  url: string;
  status: number;
  headers: { name: string; value: string }[];
  body: string;
}

/** An answer, and the generation to which it leads. */
export interface StoredAnswer extends SiteAnswer {
  generation: number;
}

/** Headers that describe one transfer, and would be false in a replay. */
const TRANSFER = /^(content-(encoding|length|md5|digest)|transfer-encoding|connection|keep-alive|etag|:.*)$/;

/** A header of a stored answer, with the hash of the token that the answer has replaced. No page gets it. */
export const SPENT_HEADER = 'psp-spent';
export const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;

/** An answer as it is replayed. */
export function portable(answer: SiteAnswer): SiteAnswer {
  const headers = answer.headers.map(({ name, value }) => ({ name: name.toLowerCase(), value }));
  const kept = headers.filter(({ name }) => !TRANSFER.test(name) && name !== SPENT_HEADER);
  return { ...answer, url: endpointOf(answer.url), headers: kept };
}

export function textOf(answer: SiteAnswer): string {
  return Buffer.from(answer.body ?? '', 'base64').toString();
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function overlay(earlier: unknown, later: unknown): unknown {
  if (!isObject(earlier) || !isObject(later)) return later;
  const members = Object.entries(later).map(([name, value]) => [name, overlay(earlier[name], value)] as const);
  return { ...later, ...earlier, ...Object.fromEntries(members) };
}

/** A site may send a new refresh token only now and then, so the newest body alone can lack it. */
function joinBodies(answers: SiteAnswer[], newest: SiteAnswer): string {
  // JavaScript rounds large numbers, so they pass as marked strings.
  const mark = randomUUID();
  const quote = (literal: string) => (literal.startsWith('"') ? literal : `"${mark}${literal}"`);
  try {
    const bodies = answers.map((answer) => JSON.parse(textOf(answer).replace(STRING_OR_NUMBER, quote)) as unknown);
    const joined = JSON.stringify(bodies.reduce(overlay));
    if (joined === JSON.stringify(bodies.at(-1))) return newest.body;
    return Buffer.from(joined.replace(new RegExp(`"${mark}([^"]*)"`, 'g'), '$1')).toString('base64');
  } catch {
    return newest.body;
  }
}

/** One answer that takes a page over a gap of generations; none if the answers of this endpoint do not cover it. */
export function bridge(stored: StoredAnswer[], url: string, gap: { from: number; to: number }): SiteAnswer | undefined {
  const answers = stored
    .filter(({ generation }) => generation > gap.from && generation <= gap.to)
    .map((answer) => portable({ ...answer, headers: answer.headers ?? [], body: answer.body ?? '' }))
    .filter((answer) => answer.url === endpointOf(url));
  const newest = answers.at(-1);
  if (!newest || answers.length !== gap.to - gap.from) return undefined;
  const cookies = answers.slice(0, -1).flatMap(({ headers }) => headers.filter(({ name }) => name === 'set-cookie'));
  return { ...newest, headers: [...cookies, ...newest.headers], body: joinBodies(answers, newest) };
}

/** The headers for a page of an origin. A stored answer may name the origin of another page of the site. */
export function headersFor(answer: SiteAnswer, origin: string | undefined): Record<string, string> {
  const headers = new Map<string, string>();
  for (const { name, value } of answer.headers) {
    const earlier = headers.get(name);
    headers.set(name, earlier === undefined ? value : `${earlier}${name === 'set-cookie' ? '\n' : ', '}${value}`);
  }
  // Playwright lets every origin read an answer that lacks this header, so an answer always has it.
  const allowed = origin ?? headers.get('access-control-allow-origin') ?? new URL(answer.url).origin;
  headers.set('access-control-allow-origin', allowed);
  if (origin !== undefined) headers.set('access-control-allow-credentials', 'true');
  return Object.fromEntries(headers);
}
