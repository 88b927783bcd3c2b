// `fetch` with cookies. It follows redirects itself, because each step has its own cookies and can set some.

import { type Cookies, cookiesFor, receive } from './cookies.js';

/** As in the Fetch standard. */
const MAX_REDIRECTS = 20;
const REDIRECTS = [301, 302, 303, 307, 308];
const BODY_HEADERS = ['content-encoding', 'content-language', 'content-length', 'content-location', 'content-type'];
const ORIGIN_HEADERS = ['authorization', 'proxy-authorization', 'cookie', 'host'];

/** The caller's own cookies go along, unless the jar has one of the name. */
function withCookies(headers: Headers, cookies: Cookies, url: URL): Headers {
  const stored = cookiesFor(cookies, url);
  const own = (headers.get('cookie')?.split(/; */) ?? [])
    .filter((pair) => !stored.some(({ name }) => pair.startsWith(`${name}=`)));
  // A header has one character for each byte.
  const pairs = [...stored.map(({ name, value }) => Buffer.from(`${name}=${value}`).toString('latin1')), ...own];
  const all = new Headers(headers);
  if (pairs.length > 0) all.set('cookie', pairs.join('; '));
  return all;
}

const decoded = (header: string) => Buffer.from(header, 'latin1').toString();

interface Login {
  cookies: Cookies;
  userAgent?: unknown;
  /** Throws if a request to this address must not be sent. */
  check: (url: URL) => void;
}

export async function fetchWith(login: Login, ...[input, init]: Parameters<typeof fetch>): Promise<Response> {
  const request = new Request(input, init);
  const { cookies, userAgent, check } = login;
  const { headers, redirect } = request;
  const hasCookies = request.credentials !== 'omit';
  if (typeof userAgent === 'string' && /^[ -~]+$/.test(userAgent) && !headers.has('user-agent')) {
    headers.set('user-agent', userAgent);
  }
  const signal = init?.signal ?? (input instanceof Request ? input.signal : undefined);
  const isStream = Symbol.asyncIterator in Object(init?.body);
  let body = request.body && !isStream ? await request.blob() : request.body;
  let { method } = request;
  let url = new URL(request.url);
  for (let count = 0; count <= MAX_REDIRECTS; count++) {
    check(url);
    const sent = hasCookies ? withCookies(headers, cookies, url) : headers;
    const response = await fetch(url, { ...init, method, body, signal, headers: sent, redirect: 'manual' });
    if (hasCookies) for (const header of response.headers.getSetCookie()) receive(cookies, url, decoded(header));
    const { status } = response;
    const location = response.headers.get('location');
    if (!REDIRECTS.includes(status) || location === null || redirect === 'manual') {
      return Object.defineProperty(response, 'redirected', { value: count > 0 });
    }
    await response.body?.cancel();
    const next = new URL(decoded(location), url);
    if (redirect === 'error') throw new TypeError(`${url.origin} redirects, and \`redirect\` is "error".`);
    if (!/^https?:$/.test(next.protocol)) throw new TypeError(`${url.origin} redirects to an address without HTTP.`);
    if (status === 303 ? method !== 'HEAD' : status < 303 && method === 'POST') {
      [method, body] = ['GET', null];
      for (const name of BODY_HEADERS) headers.delete(name);
    }
    if (body && isStream) throw new TypeError(`${url.origin} redirects, and a stream cannot be sent again.`);
    if (next.origin !== url.origin) for (const name of ORIGIN_HEADERS) headers.delete(name);
    url = next;
  }
  throw new TypeError(`${url.origin} redirects more than ${MAX_REDIRECTS} times.`);
}
