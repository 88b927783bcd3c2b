// A site for cookie jars, which stands for every host. It sets the cookies in `?set=`, and redirects to `?to=`.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

const cookie = (name, domain, more) =>
  ({ name, value: '1', domain, path: '/', expires: -1, httpOnly: true, secure: false, sameSite: 'Strict', ...more });
const state = {
  cookies: [
    cookie('sid', 'shop.test'), cookie('wide', '.shop.test'), cookie('tls', 'shop.test', { secure: true }),
    cookie('deep', 'shop.test', { path: '/cart' }), cookie('old', 'shop.test', { expires: 1_600_000_000 }),
    cookie('framed', 'shop.test', { secure: true, sameSite: 'None', partitionKey: 'https://mail.test' }),
    cookie('mail', 'mail.test'), cookie('local', 'localhost', { secure: true }),
    cookie('twin', 'twin.test'), cookie('twin', '.twin.test', { value: 'é€' }),
  ],
  origins: [{
    origin: 'https://shop.test',
    localStorage: [{ name: 'cart', value: 'tea' }],
    sessionStorage: [{ name: 'step', value: '2' }],
    indexedDB: [{ name: 'shop', version: 1, stores: [] }],
  }],
  browserContext: { locale: 'de-DE' },
};
/** A login as a PSP client stores it. */
const document = {
  cookies: [cookie('sid', 'shop.test')],
  origins: [{ origin: 'https://shop.test', localStorage: {}, sessionStorage: { step: 'of-the-tab' } }],
  browserContext: { userAgent: 'Stored/1' },
};
const via = (url, to, ...set) => `${url}?to=${to}${set.map((it) => `&set=${encodeURIComponent(it)}`).join('')}`;
/** Requests of one jar with `state`, in order, and the cookies that the last step of each must have. */
const visits = [
  ['http://shop.test/', 'sid=1; wide=1'],
  ['http://www.shop.test/', 'wide=1'],
  ['http://myshop.test/', ''],
  ['http://localhost/', 'local=1'],
  ['http://twin.test/', 'twin=1; twin=é€'],
  ['http://shop.test/cart/1', 'deep=1; sid=1; wide=1'],
  ['http://shop.test/cartoon', 'sid=1; wide=1'],
  [via('http://shop.test/', 'http://www.shop.test/', 'sid=2'), 'wide=1'],
  [via('http://shop.test/', 'http://mail.test/'), 'mail=1'],
  [via('http://mail.test/', 'http://shop.test/', 'wide=; Domain=shop.test; Max-Age=0'), 'sid=2; wide=1'],
  [via('http://a.co.uk/', 'http://b.co.uk/', 'all=1; Domain=co.uk'), ''],
  [via('http://shop.test/', '/', 'tls=2', '__Host-a=1', 'wide=; Domain=shop.test; Max-Age=0'), 'sid=2'],
  [via('http://shop.test/a/b', '/a/c', 'new="x y"; Expires=Fri, 01-Jan-2100 00:00:00 GMT'), 'new="x y"; sid=2'],
  [via('http://shop.test/a/b', '/a/c', 'new=; Expires=Thu, 01 Jan 1970 00:00:00 GMT'), 'sid=2'],
  [via('http://localhost/', '/', 'local=2; Secure'), 'local=2'],
];

export async function startCookieSite() {
  const server = createServer(async (request, response) => {
    const query = new URL(request.url, 'http://site').searchParams;
    const { method, headers: { cookie: sent = '', authorization } } = request;
    const body = await text(request);
    response.setHeader('Set-Cookie', query.getAll('set'));
    response.setHeader('Seen-Agent', request.headers['user-agent'] ?? '');
    if (query.has('to')) response.writeHead(Number(query.get('status') ?? 302), { Location: query.get('to') });
    response.end(JSON.stringify({ cookie: Buffer.from(sent, 'latin1').toString(), method, body, authorization }));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { port: server.address().port, state, document, visits, stop: () => server.close().closeAllConnections() };
}
