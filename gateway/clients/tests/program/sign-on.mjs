// An application at `shop` that signs in at `id`, which passes the person on to `social`.

import { startPages } from '../support/pages.mjs';
import { page } from './person.mjs';

const FORM = '<form method=post><input type=password name=password></form>';

/**
 * `site` may be changed: `greeting` is what /orders shows after the login, `banner` what the form shows, and `cookie`
 * what the application keeps. Without a cookie, each load of /orders asks the provider.
 */
export async function startSignOn(t, person, settings) {
  const site = { greeting: 'Welcome', banner: '', cookie: 'sid=ada; HttpOnly', ...settings };
  const redirect = (response, Location, cookie) =>
    void response.writeHead(302, { Location, 'Set-Cookie': cookie ?? [] });
  const { at } = await startPages(t, {
    '/clicked': (_, request) => person.noteClick(request.url.split('?')[1]),
    '/': (_, request, response) => redirect(response, '/orders'),
    '/orders'(at, { url, headers }, response) {
      if (url.includes('?ticket')) response.setHeader('Set-Cookie', site.cookie ?? []);
      else if (!headers.cookie?.includes('sid=')) return redirect(response, `${at('id')}/authorize`);
      return page(site.greeting);
    },
    '/authorize': (at, { url, headers }, response) => (url.includes('?ticket') || headers.cookie
      ? redirect(response, `${at('shop')}/orders?ticket=secret#secret`, 'sso=ada; HttpOnly')
      : redirect(response, `${at('social')}/password`)),
    '/password': (at, { method }, response) => (method === 'POST'
      ? redirect(response, `${at('id')}/authorize?ticket`, 'account=ada; HttpOnly')
      : page(site.banner + FORM)),
  });
  return Object.assign(site, { at, orders: `${at('shop')}/orders` });
}
