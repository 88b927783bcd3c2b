// Keeps `context.request` and `route.fetch()` from the refresh URL. No route sees them, and Playwright cannot give them
// a stored answer. So this file follows their redirects, by Playwright's rules, and checks each URL.

import { ReadStream, createReadStream } from 'node:fs';
import type { APIRequestContext, APIResponse, BrowserContext, Request, Route } from 'playwright-core';
import { invalid } from '../../errors.js';
import type { Interceptor } from '../driver.js';
import { matches } from '../patterns.js';
import { redacted } from '../reasons.js';
import { hostOf } from '../states.js';
import { BareRequests, type Opener, type Options } from './bare-requests.js';

const MAX_REDIRECTS = 20;
const REDIRECTS = [301, 302, 303, 307, 308];
const BODY_HEADER = /^content-(encoding|language|length|location|type)$/i;
const CREDENTIAL_HEADER = /^(authorization|cookie)$/i;

type Password = { origin?: string; send?: string };
type Header = { name: string; value: string };
type ContextOptions = { baseURL?: string; extraHTTPHeaders?: Header[]; httpCredentials?: Password };

function without(headers: Options['headers'], names: RegExp): Record<string, string> {
  return Object.fromEntries(Object.entries(headers ?? {}).filter(([name]) => !names.test(name)));
}

function withDefaults(request: Request, options: Options): Options {
  const { method = request.method(), headers = request.headers(), form, multipart } = options;
  const body = form || multipart ? undefined : request.postDataBuffer();
  return { ...options, method, headers, data: (options.data as unknown) ?? body ?? undefined };
}

function redirected(options: Options, status: number): Options {
  const next = { ...options, params: undefined, headers: without(options.headers, /^(cookie|host)$/i) };
  const method = options.method?.toUpperCase() ?? 'GET';
  if (status === 303 ? !['GET', 'HEAD'].includes(method) : status < 303 && method === 'POST') {
    const headers = without(next.headers, BODY_HEADER);
    return { ...next, method: 'GET', headers, data: undefined, form: undefined, multipart: undefined };
  }
  for (const [name, value] of Object.entries(options.multipart ?? {})) {
    if (!(value instanceof ReadStream)) continue;
    next.multipart = { ...(next.multipart as object), [name]: createReadStream(value.path) };
  }
  return next;
}

export class ApiRequests {
  readonly #context: BrowserContext;
  readonly #interceptor: Interceptor;
  readonly #fetch: APIRequestContext['fetch'];
  readonly #bare: BareRequests;
  readonly #baseUrl: string;
  /** The headers that the context adds to each call. */
  #extraHeaders: Record<string, string>;
  /** Whether each call gets a password, whatever its origin. */
  #sendsPassword = false;

  constructor(context: BrowserContext, interceptor: Interceptor, opener: Opener) {
    const settings = (context as { _options?: ContextOptions })._options ?? {};
    const { baseURL, extraHTTPHeaders = [], httpCredentials } = settings;
    this.#context = context;
    this.#interceptor = interceptor;
    this.#fetch = context.request.fetch.bind(context.request);
    this.#bare = new BareRequests(context, opener);
    this.#baseUrl = baseURL ?? 'http://base.invalid';
    this.#extraHeaders = Object.fromEntries(extraHTTPHeaders.map(({ name, value }) => [name, value]));
    const setHeaders = context.setExtraHTTPHeaders.bind(context);
    context.setExtraHTTPHeaders = (headers) => {
      this.#extraHeaders = { ...headers };
      return setHeaders(headers);
    };
    this.#notePasswords(httpCredentials);
    const setCredentials = context.setHTTPCredentials.bind(context);
    context.setHTTPCredentials = (credentials) => {
      this.#notePasswords(credentials as Password | null);
      return setCredentials(credentials);
    };
    context.request.fetch = (target, options = {}) => (typeof target === 'string'
      ? this.#follow(target, options)
      : this.#follow(target.url(), withDefaults(target, options)));
  }

  /** What a user's handler gets as `route.fetch`. */
  fetchFor(request: Request): Route['fetch'] {
    return ({ url = request.url(), postData, ...options } = {}) =>
      this.#follow(url, withDefaults(request, { ...options, data: postData as unknown }));
  }

  /** Newer versions of Playwright take a list. */
  #notePasswords(credentials?: Password | Password[] | null): void {
    const passwords = [credentials ?? []].flat();
    this.#sendsPassword = passwords.some(({ origin, send }) => send === 'always' && !origin);
    this.#bare.setPasswords(passwords);
  }

  /** Playwright drops a context's Cookie header at any redirect, and its Authorization at one to another origin. */
  async #fetchTarget<T>(url: string, options: Options, hasLeftOrigin: boolean): Promise<APIResponse<T>> {
    const adds = (header: string) => Object.keys(this.#extraHeaders).some((name) => name.toLowerCase() === header);
    if (hasLeftOrigin && (this.#sendsPassword || adds('authorization'))) {
      const headers = { ...without(this.#extraHeaders, CREDENTIAL_HEADER), ...options.headers };
      return this.#bare.fetch(url, { ...options, headers });
    }
    if (!adds('cookie')) return this.#fetch(url, options);
    const cookie = (await this.#context.cookies(url)).map(({ name, value }) => `${name}=${value}`).join('; ');
    return this.#fetch(url, { ...options, headers: { ...options.headers, cookie } });
  }

  async #follow<T>(url: string, options: Options): Promise<APIResponse<T>> {
    const first = new URL(url, this.#baseUrl);
    const params = new URLSearchParams(options.params as Record<string, string>);
    for (const [name, value] of params) first.searchParams.append(name, value);
    await this.#check(first.href, options, 'psp.refresh');
    const { maxRedirects = MAX_REDIRECTS, timeout } = options;
    if (maxRedirects <= 0 || this.#interceptor.isExclusive) return this.#fetch(url, options);
    const start = performance.now();
    options = { ...options, maxRedirects: 0 };
    let response = await this.#fetch<T>(url, options);
    for (let redirects = 0, hasLeftOrigin = false; ; redirects++) {
      const { location } = response.headers();
      if (!REDIRECTS.includes(response.status()) || !location) return response;
      await response.dispose();
      if (redirects === maxRedirects) throw invalid(`Max redirect count exceeded at ${redacted(response.url())}.`);
      url = new URL(Buffer.from(location, 'latin1').toString(), response.url()).href;
      options = redirected(options, response.status());
      if (timeout) options.timeout = Math.max(1, start + timeout - performance.now());
      hasLeftOrigin ||= new URL(url).origin !== new URL(response.url()).origin;
      if (hasLeftOrigin) options.headers = without(options.headers, CREDENTIAL_HEADER);
      await this.#check(url, options, `\`exclusive\` in every agent: ${redacted(response.url())} redirects there`);
      response = await this.#fetchTarget<T>(url, options, hasLeftOrigin);
    }
  }

  async #check(url: string, { method = 'GET' }: Options, advice: string): Promise<void> {
    await this.#interceptor.learn(method.toUpperCase(), [hostOf(url)]);
    if (!this.#interceptor.patterns().some((pattern) => matches(pattern, url))) return;
    throw invalid(`context.request or route.fetch() would spend the refresh token of all agents at ${redacted(url)}. ` +
      `Let a page send this request, as with page.evaluate(() => fetch(...)) or route.continue(), or use ${advice}.`);
  }
}
