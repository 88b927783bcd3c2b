// Sends a held request from Playwright's own process, so that the answer can be stored before the page gets it.

import type { APIResponse, BrowserContext, Route } from 'playwright-core';
import { type SiteAnswer, headersFor, portable } from '../answers.js';
import type { Sent } from '../driver.js';
import type { Opener } from './bare-requests.js';
import { PADDING_HEADER, unpadded } from './guard.js';
import { bounded, ignore } from './routes.js';

const ONCE = { maxRedirects: 0, maxRetries: 0, timeout: 30_000 };
const MAX_REDIRECTS = 3;
/** Failures before a connection existed: the site has seen nothing of the request. */
const NOT_SENT = /ECONNREFUSED|ENOTFOUND|EAI_AGAIN|(?<=connect )E[A-Z]+|certificate|before secure TLS connection/;

type Headers = Record<string, string>;

/** The rest of an error goes no further: its call log has the request's cookies. */
const causeOf = (failure: unknown) => NOT_SENT.exec(String(failure).split('\n')[0] ?? '')?.[0];

async function answerOf(url: string, fetching: Promise<APIResponse>): Promise<SiteAnswer> {
  const response = await bounded(fetching, 2 * ONCE.timeout);
  const body = (await bounded(response.body())).toString('base64');
  await bounded(response.dispose()).catch(ignore);
  return { url, status: response.status(), headers: response.headersArray(), body };
}

/** The sender of one request. */
export class Sender {
  /** Why `send` has found no connection. */
  cause = '';

  constructor(
    private readonly route: Route,
    private readonly context: BrowserContext,
    private readonly opener: Opener,
  ) {}

  /** It follows only a redirect that passes the request on unprocessed, within its origin. */
  async send(given: Headers): Promise<Sent> {
    // A kept connection can break just as it is used again, and then the token's fate is unknown.
    const headers: Headers = { ...given, connection: 'close', 'accept-encoding': 'gzip, deflate, br' };
    let url = this.route.request().url();
    try {
      for (let redirects = 0; ; redirects++) {
        const answer = await answerOf(url, this.route.fetch({ url, headers, ...ONCE }))
          .catch((failure: unknown) => this.#sendToLoopback(url, headers, failure));
        const { location, 'set-cookie': cookies } = headersFor(portable(answer), undefined);
        const next = [307, 308].includes(answer.status) && location && !cookies ? new URL(location, url) : undefined;
        if (next?.origin !== new URL(url).origin || redirects === MAX_REDIRECTS) {
          return { ...answer, url: this.route.request().url() };
        }
        url = next.href;
        // Playwright adds the cookies of the new path.
        delete headers.cookie;
      }
    } catch (failure) {
      this.cause = causeOf(failure) ?? '';
      return this.cause ? 'not_sent' : 'unknown';
    }
  }

  /** Lets a request go on that spends no token. The browser cannot send one that the guard has kept offline. */
  async pass(headers: Headers): Promise<void> {
    const [route, request] = [this.route, this.route.request()];
    // Playwright repeats changed headers after each redirect in the browser, also to another origin.
    const mayLeak = 'authorization' in request.headers() && !request.isNavigationRequest();
    if (request.headers()[PADDING_HEADER] !== 'offline' && !mayLeak) {
      return route.fallback({ headers: unpadded(request.headers()) }).catch(ignore);
    }
    await route.fetch({ headers }).then(
      (response) => route.fulfill({ response }),
      async (failure: unknown) => this.answer(portable(await this.#sendToLoopback(request.url(), headers, failure))),
    ).catch(() => route.abort()).catch(ignore);
  }

  /** Gives the page an answer, and the context its cookies. A page of `origin` may read it. */
  async answer(answer: SiteAnswer, origin?: string): Promise<void> {
    const [headers, body] = [headersFor(answer, origin), Buffer.from(answer.body, 'base64')];
    await bounded(this.route.fulfill({ status: answer.status, headers, body })).catch(ignore);
  }

  /** Browsers resolve names below `localhost` themselves, and many systems do not. It throws any other `failure`. */
  async #sendToLoopback(url: string, given: Headers, failure: unknown): Promise<SiteAnswer> {
    const target = new URL(url);
    const unresolved = /^.*(?:ENOTFOUND|EAI_AGAIN) (\S+\.localhost)/.exec(String(failure))?.[1];
    if (unresolved !== target.hostname) throw failure;
    const cookies = await bounded(this.context.cookies(url)).catch(ignore);
    // In the shared context, the answer's cookies would become those of `localhost`.
    const apart = cookies && (await this.opener({ recordHar: undefined }).catch(ignore));
    if (!apart) throw failure;
    try {
      const cookie = cookies.map(({ name, value }) => `${name}=${value}`).join('; ');
      const [request, headers] = [this.route.request(), { cookie, ...given, host: target.host }];
      const options = { method: request.method(), headers, data: request.postDataBuffer() ?? undefined, ...ONCE };
      target.hostname = 'localhost';
      return await answerOf(url, apart.request.fetch(target.href, options));
    } finally {
      await bounded(apart.close()).catch(ignore);
    }
  }
}
