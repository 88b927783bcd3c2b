// Gets the site's answer to a refresh request: by sending a held one, or from a browser that has sent it by itself.

import type { Request, Route } from 'playwright-core';
import { portable } from '../answers.js';
import type { Sent, UnsharedRequest } from '../driver.js';
import { EMPTY_STATE } from '../states.js';
import { type SiteRequest, Step } from '../tokens.js';
import { PADDING_HEADER, unpadded } from './guard.js';
import { bounded, ignore } from './routes.js';
import { pageHostOf } from './traffic.js';

const SEND_TIMEOUT_MS = 30_000;
/** Playwright never gets a body that the page does not read. */
const BODY_TIMEOUT_MS = 5_000;
const MAX_REDIRECTS = 3;
/** Failures before a connection existed: the site has seen nothing of the request. */
const NOT_SENT = /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|connect E[A-Z]+|certificate|before secure TLS connection/;

/** It follows only a redirect that passes the request on unprocessed, within its origin. */
export async function send(route: Route, given: Record<string, string>): Promise<Sent> {
  // A kept connection can break just as it is used again, and then the token's fate is unknown.
  const headers: Record<string, string> = { ...given, connection: 'close', 'accept-encoding': 'gzip, deflate, br' };
  let url = route.request().url();
  try {
    for (let redirects = 0; ; redirects++) {
      const options = { url, headers, maxRedirects: 0, maxRetries: 0, timeout: SEND_TIMEOUT_MS };
      const response = await bounded(route.fetch(options), 2 * SEND_TIMEOUT_MS);
      const body = (await bounded(response.body())).toString('base64');
      await bounded(response.dispose()).catch(ignore);
      const [status, { location, 'set-cookie': cookies }] = [response.status(), response.headers()];
      const next = [307, 308].includes(status) && location && !cookies ? new URL(location, url) : undefined;
      if (next?.origin !== new URL(url).origin || redirects === MAX_REDIRECTS) {
        return { url: route.request().url(), status, headers: response.headersArray(), body };
      }
      url = next.href;
      // Playwright adds the cookies of the new path.
      delete headers.cookie;
    }
  } catch (failure) {
    // The error goes no further: its call log has the request's cookies.
    return NOT_SENT.test(String(failure).split('\n')[0] ?? '') ? 'not_sent' : 'unknown';
  }
}

/** Lets a request go on that spends no token. The browser cannot send one that the guard has kept offline. */
export async function pass(route: Route, headers: Record<string, string>): Promise<void> {
  const given = route.request().headers();
  // Playwright repeats changed headers after each redirect in the browser, also to another origin.
  const mayLeak = 'authorization' in given && !route.request().isNavigationRequest();
  if (given[PADDING_HEADER] !== 'offline' && !mayLeak) {
    return route.fallback({ headers: unpadded(given) }).catch(ignore);
  }
  await route.fetch({ headers }).then((response) => route.fulfill({ response }), () => route.abort()).catch(ignore);
}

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
