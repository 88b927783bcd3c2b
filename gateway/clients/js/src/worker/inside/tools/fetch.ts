// `fetch`: one HTTP request with the browser's cookies. The engine treats it as a page's request, and shares what it
// rotates.

import type { IncomingMessage } from 'node:http';
import { within } from '../../../cli/files/within.js';
import { siteAt } from '../../../cli/sites.js';
import { type Cookies, cookiesFor, isFirstParty, keyOf, receive } from '../../../jar/cookies.js';
import type { SiteRequest, SiteResponse } from '../../../sharing/adapter.js';
import { Queue } from '../../../sharing/queue.js';
import { bounded, ignore } from '../../../tabs.js';
import { headersLike } from '../../http.js';
import type { Browser } from '../group.js';
import { ENCODINGS, readBody, redactedBody } from './bodies.js';
import { CallError, type Result, type Trace, activityOf, checkedUrl } from './calls.js';
import { parseInput, passedHeaders, redirected } from './fetch-input.js';
import type { SecretWatch } from './secret-watch.js';
import { bodySecrets, cookieSecrets, headerSecrets, mayIssueTokens } from './secrets.js';
import { send } from './send.js';

/** A request leaves within this time, and then gets all of `RESPONSE_MS`: an early abort could lose a rotation. */
const START_MS = 60_000;
const RESPONSE_MS = 30_000;
const MAX_REDIRECTS = 10;
const REDIRECTS = [301, 302, 303, 307, 308];
/** Chromium removes a cookie that is set with a past time. */
const EXPIRED = 1;

interface Reply extends SiteResponse {
  body: Promise<Buffer>;
}

/** The refusal of a redirect must not look like that of a request that was never sent. */
function checkedRedirect(address: string): URL {
  try {
    return checkedUrl(address);
  } catch (cause) {
    const { code, message } = CallError.of(cause);
    throw new CallError(code, `The site has received the request, but its redirect is refused. ${message}`);
  }
}

/** Sends the requests of all groups of one browser. */
export class Fetcher {
  /** A site gets one request at a time. So each has its own turn, also before the engine knows what rotates. */
  readonly #sites = new Map<string, { queue: Queue; requests: number }>();

  constructor(
    private readonly browser: Browser,
    private readonly secrets: SecretWatch,
  ) {}

  /** `notice` gives the text, if any, that asks for a person. */
  async run(input: unknown, notice: () => string | undefined): Promise<Result> {
    const trace: Trace = {};
    try {
      const reply = await this.#follow(input, trace);
      const [bytes, redactor] = [await reply.body, await this.secrets.redactor()];
      const headers = Object.entries(passedHeaders(reply.headers)).map(
        ([name, value]) => [redactor.redact(name), redactor.redact(value)] as const,
      );
      const json = JSON.stringify({
        url: redactor.redact(trace.url ?? ''),
        status: reply.status,
        headers: Object.fromEntries(headers),
        ...(await redactedBody(bytes, reply.headers['content-type'] ?? '', redactor)),
        needsLogin: notice(),
      });
      return { status: 200, json, activity: activityOf('fetch', trace, redactor) };
    } catch (cause) {
      const [error, redactor] = [CallError.of(cause), await this.secrets.redactor()];
      const json = JSON.stringify({ error: error.text(redactor), code: error.code, needsLogin: notice() });
      return { status: error.status, json, activity: activityOf('fetch', trace, redactor, error) };
    }
  }

  async #follow(input: unknown, trace: Trace): Promise<Reply> {
    const startBy = performance.now() + START_MS;
    const { request: first, follows } = parseInput(input);
    for (let [request, count] = [first, 0]; count <= MAX_REDIRECTS; count++) {
      Object.assign(trace, { url: request.url, status: undefined });
      const url = (count === 0 ? checkedUrl(request.url) : checkedRedirect(request.url)).href;
      const reply = await this.#inOrder(siteAt(url), () => this.#inTurn({ ...request, url }, startBy));
      trace.status = reply.status;
      const { location } = reply.headers;
      if (!follows || !location || !REDIRECTS.includes(reply.status)) return reply;
      request = redirected(request, reply.status, location);
    }
    throw new Error(`The site has redirected more than ${MAX_REDIRECTS} times.`);
  }

  async #inOrder(site: string, task: () => Promise<Reply>): Promise<Reply> {
    const entry = this.#sites.get(site) ?? { queue: new Queue(), requests: 0 };
    this.#sites.set(site, entry);
    entry.requests++;
    return entry.queue.run(task).finally(() => --entry.requests === 0 && this.#sites.delete(site));
  }

  async #inTurn(request: SiteRequest, startBy: number): Promise<Reply> {
    let sent: Promise<Reply> | undefined;
    const call = this.browser.keeper.call({
      request,
      send: async (changed = request) => {
        if (performance.now() < startBy) sent = this.#send(changed);
        return sent?.then(({ status, headers }) => ({ status, headers }), ignore);
      },
      body: async () => (await (await sent)?.body.catch(ignore))?.toString('base64') ?? '',
    });
    await within(startBy - performance.now(), call);
    if (sent) return sent;
    throw new Error(`The request was not sent, because it got no turn within ${START_MS / 1000} s. Retry it.`);
  }

  /** Returns when the browser has the response's cookies. */
  async #send(request: SiteRequest): Promise<Reply> {
    const { context, identity } = this.browser.launched;
    const url = new URL(request.url);
    const all = (await bounded(context.cookies())).filter(isFirstParty);
    const jar: Cookies = new Map(all.map((cookie) => [keyOf(cookie), cookie]));
    const cookies = cookiesFor(jar, url);
    this.secrets.note(cookies.flatMap(cookieSecrets));
    const cookie = Buffer.from(cookies.map(({ name, value }) => (name ? `${name}=${value}` : value)).join('; '));
    // A site may end a login whose user agent changes.
    const { userAgent } = { ...identity.actual, ...identity.given };
    const headers = {
      accept: '*/*',
      ...request.headers,
      'accept-encoding': ENCODINGS,
      ...(userAgent && { 'user-agent': userAgent }),
      ...(cookie.length > 0 && { cookie: cookie.toString('latin1') }),
    };
    const signal = AbortSignal.timeout(RESPONSE_MS);
    const explain = (error: unknown) => {
      throw signal.aborted ? new Error(`The site has not responded within ${RESPONSE_MS / 1000} s.`) : error;
    };
    const response = await send({ ...request, headers }, signal).catch(explain);
    const received = headersLike(response, /./);
    this.secrets.note(headerSecrets(received));
    const body = readBody(response).then((bytes) => {
      if (mayIssueTokens(request.url, received)) this.secrets.note(bodySecrets(bytes.toString()));
      return bytes;
    }, explain);
    body.catch(ignore);
    await this.#keepCookies(response, url, jar);
    return { status: response.statusCode ?? 0, headers: received, body };
  }

  /** The engine takes `addCookies` for an agent's own change, and not for a rotation. So this uses CDP. */
  async #keepCookies({ headers }: IncomingMessage, url: URL, before: Cookies): Promise<void> {
    const after = new Map(before);
    for (const line of headers['set-cookie'] ?? []) receive(after, url, Buffer.from(line, 'latin1').toString());
    const changed = [...after].filter(([key, cookie]) => before.get(key) !== cookie).map(([, cookie]) => cookie);
    const removed = [...before].filter(([key]) => !after.has(key)).map(([, old]) => ({ ...old, expires: EXPIRED }));
    this.secrets.note(changed.flatMap(cookieSecrets));
    for (const cookie of [...changed, ...removed]) {
      const { name, value, domain, path, expires, httpOnly, secure, sameSite } = cookie;
      const { partitionKey: topLevelSite } = cookie as { partitionKey?: string };
      const partition = topLevelSite && { partitionKey: { topLevelSite, hasCrossSiteAncestor: false } };
      const cookies = [{ name, value, domain, path, expires, httpOnly, secure, sameSite, ...partition }];
      // Chromium refuses an invalid cookie from a page's response, too.
      await bounded(this.browser.launched.session.send('Storage.setCookies', { cookies })).catch(ignore);
    }
  }
}
