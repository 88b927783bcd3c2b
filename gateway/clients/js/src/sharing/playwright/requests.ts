// Shows the engine a context's requests: those of its pages, and those that Playwright sends itself with its cookies.

import type { APIResponse, BrowserContext, Page, Request, Response } from 'playwright-core';
import type { Engine, Listener, SiteRequest } from '../adapter.js';
import { Hooks } from './hooks.js';

interface Options {
  url?: string;
  request?: Request;
  method?: string;
  headers?: Record<string, string>;
  data?: unknown;
  form?: unknown;
  maxRedirects?: number;
}

/** Where `context.request`, `page.request` and `route.fetch()` all end. */
interface Sender {
  _innerFetch?: (options: Options) => Promise<APIResponse>;
}

function bodyOf({ data, form, request }: Options): Buffer {
  if (Buffer.isBuffer(data)) return data;
  if (data !== undefined) return Buffer.from(typeof data === 'string' ? data : JSON.stringify(data));
  if (form) return Buffer.from(new URLSearchParams(form as Record<string, string>).toString());
  return request?.postDataBuffer() ?? Buffer.alloc(0);
}

function requestOf(options: Options, url: string): SiteRequest {
  const type = options.form ? 'application/x-www-form-urlencoded' : 'application/json';
  const given = Object.entries(options.headers ?? options.request?.headers() ?? {});
  const body = bodyOf(options).toString('latin1');
  const headers = given.map(([name, value]) => [name.toLowerCase(), value] as const);
  const method = (options.method ?? options.request?.method() ?? 'GET').toUpperCase();
  return { url, method, body, headers: { ...(body && { 'content-type': type }), ...Object.fromEntries(headers) } };
}

/** The frame of a request; none for the first navigation of a popup. */
export function frameOf(request: Request) {
  try {
    return request.frame();
  } catch {
    return undefined;
  }
}

/** Tells a listener when the pages' requests begin and end. */
export function passRequests(
  context: BrowserContext, listener: Listener, onlyDocuments = false, hooks = new Hooks(),
): void {
  const end = (what: object) => listener.ended(what);
  hooks.on(context, 'request', (request: Request) => {
    const [frame, type, url, headers] = [frameOf(request), request.resourceType(), request.url(), request.headers()];
    if (type !== 'document' && (onlyDocuments || !['script', 'fetch', 'xhr'].includes(type))) return;
    const isVisit = request.isNavigationRequest() && !frame?.parentFrame();
    listener.begun({ request, frame, tab: frame?.page(), context, type, url, headers, isVisit });
  });
  const follow = (page: Page) => hooks.on(page, onlyDocuments ? 'framenavigated' : 'close', end);
  hooks.on(context, 'requestfailed', end);
  hooks.on(context, 'page', follow);
  context.pages().forEach(follow);
  if (onlyDocuments) return;
  hooks.on(context, 'requestfinished', end);
  // A request whose body the page does not read never finishes.
  hooks.on(context, 'response', (it: Response) => it.request().resourceType() === 'fetch' && end(it.request()));
}

/** From now on, the engine decides when a request that Playwright sends itself leaves. */
export function passCalls(context: BrowserContext, engine: Engine, hooks: Hooks, baseURL: string | undefined): void {
  const sender = context.request as Sender;
  const fetch = sender._innerFetch?.bind(sender);
  if (!fetch) return engine.warn('This Playwright hides `context.request`, so that must not refresh the login.');
  hooks.replace(sender, '_innerFetch', async (options) => {
    const address = options.url ?? options.request?.url() ?? '';
    if (!URL.canParse(address, baseURL)) return fetch(options);
    // A routed request has the cookies from before its turn. Without them, Playwright adds the newest.
    const { cookie, ...others } = options.headers ?? options.request?.headers() ?? {};
    if (cookie && cookie === options.request?.headers().cookie) options = { ...options, headers: others };
    const request = requestOf(options, new URL(address, baseURL).href);
    let sent: Promise<APIResponse> | undefined;
    await engine.call({
      request,
      send(changed) {
        const { url, headers, body } = changed ?? request;
        const data = body === request.body ? {} : { data: Buffer.from(body, 'latin1'), form: undefined };
        const redirects = url === request.url && body === request.body ? {} : { maxRedirects: 0 };
        sent = fetch(changed ? { ...options, url, headers, ...data, ...redirects } : options);
        return sent.then((response) => ({ status: response.status(), headers: response.headers() }), () => undefined);
      },
      body: async () => (await (await sent)?.body())?.toString('base64') ?? '',
    });
    return sent ?? fetch(options);
  });
}
