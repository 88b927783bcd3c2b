// A shop whose texts, paths and cookies have no English word.

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';

export const SITE = 'laden.localhost';
export const FORM = '<form method="post"><input name="wer"><input type="password" name="kennwort"></form>';
export const ACCOUNT = '<h1 id="konto">Meine Bestellungen</h1>';

/** A response with a page. */
export const page = (body, headers = {}) => ({ status: 200, headers, body });
/** A response that redirects. */
export const redirect = (location, headers = {}) => ({ status: 302, headers: { Location: location, ...headers } });

/**
 * Starts the shop. `member` and `guest` map a path with its query to a response, and `*` stands for all other paths.
 * `gate` can respond before them. A session ends when `isLive` is set to false.
 */
export async function startShop(t) {
  const session = randomUUID();
  const shop = {
    isLive: true,
    requests: [],
    gate: () => undefined,
    member: { '*': page(ACCOUNT) },
    guest: { '/anmelden': page(FORM), '*': redirect('/anmelden') },
  };
  function respond({ url, headers }) {
    if (url === '/favicon.ico') return { status: 404 };
    shop.requests.push(url);
    const pages = shop.isLive && headers.cookie?.includes(`sitzung=${session}`) ? shop.member : shop.guest;
    return shop.gate({ url, headers }) ?? pages[url] ?? pages['*'];
  }
  const server = createServer((request, response) => {
    const { status, headers, body } = respond(request);
    response.writeHead(status, { 'Content-Type': 'text/html; charset=utf-8', ...headers }).end(body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());

  const cookie = { domain: SITE, path: '/', httpOnly: true, expires: Date.now() / 1000 + 2_500_000 };
  const cookies = [
    { ...cookie, name: 'sitzung', value: session },
    { ...cookie, name: 'benutzer', value: 'Ada' },
  ];
  const url = (path, host = SITE) => `http://${host}:${server.address().port}${path}`;
  return Object.assign(shop, { url, state: { cookies, origins: [] } });
}
