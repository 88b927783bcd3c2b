// Gets the site's answer to a refresh request from a browser that has sent it by itself.

import type { Request } from 'playwright-core';
import { portable } from '../answers.js';
import type { Sent, UnsharedRequest } from '../driver.js';
import { EMPTY_STATE } from '../states.js';
import { type SiteRequest, Step } from '../tokens.js';
import { bounded, ignore } from './routes.js';
import { pageHostOf } from './traffic.js';

/** Playwright never gets a body that the page does not read. */
const BODY_TIMEOUT_MS = 5_000;

/** Also adds the cookies to `content`. */
async function outcomeOf(request: Request, content: SiteRequest): Promise<Sent> {
  const response = await request.response();
  if (!response) return 'unknown';
  // A route has answered it.
  if (!request.redirectedFrom() && !(await response.serverAddr())) return 'not_sent';
  const [status, headers] = [response.status(), await response.headersArray()];
  const [body, sentHeaders] = await Promise.all([
    bounded(response.body(), BODY_TIMEOUT_MS).catch(ignore),
    bounded(request.allHeaders(), BODY_TIMEOUT_MS).catch(ignore),
  ]);
  Object.assign(content.headers, sentHeaders);
  const answer = portable({ url: request.url(), status, headers, body: body?.toString('base64') ?? '' });
  const lacksBody = !body && status < 300 && status !== 204;
  return lacksBody && !new Step(content, answer, EMPTY_STATE).isInCookies ? 'unknown' : answer;
}

/** The answer is read at once, because it goes with its document. */
export function unshared(request: Request): UnsharedRequest {
  const headers = { ...request.headers() };
  const content = { url: request.url(), method: request.method(), headers, body: request.postData() ?? '' };
  const outcome = bounded(outcomeOf(request, content)).catch((): Sent => 'unknown');
  const redirectedFrom = request.redirectedFrom()?.url();
  return { content, pageHost: pageHostOf(request), redirectedFrom, outcome: () => outcome };
}
