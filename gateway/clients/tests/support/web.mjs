// One server for many sites, which the host's name tells apart. Each has a login with a session cookie.
//
// /          needs the login, and else redirects to /login       /article  is open to all, and tracks its reader
// /login     has a form, whose POST signs in                     /poll     needs the login, and stores each result
// /logout    signs out                                           /magic    signs in by a link
// /step      asks for a second factor                            /api      accepts any request
// /login/first  begins a sign-in that needs one                 /callback ends a single sign-on

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';

const HEAD = '<!doctype html><link rel="icon" href="data:,">';
const FORM = `<form method="post" action="/login">
  <input name="user"><input name="password" type="password"><button>Sign in</button></form>`;
const HOME = '<a href="/logout">Sign out</a>';
const STEP = '<input autocomplete="one-time-code">';
const ARTICLE = '<h1>News</h1><script>localStorage.seen = Date.now()</script>';
const POLL = `<script>
  setInterval(async () => (localStorage.polled = await (await fetch('/time')).text()), 500)</script>`;

/** Starts the server. `sessions` has the values of the cookie `sid` that work. */
export async function startWeb() {
  const sessions = new Set();
  function newSession() {
    const value = randomUUID();
    sessions.add(value);
    return value;
  }

  const server = createServer(({ method, url, headers }, response) => {
    const sid = /\bsid=([^;]*)/.exec(headers.cookie ?? '')?.[1];
    const [path] = url.split('?');
    const show = (html) => response.setHeader('Content-Type', 'text/html').end(HEAD + html);
    const redirect = (location) => response.writeHead(302, { location }).end();
    const setCookie = (text) => response.setHeader('Set-Cookie', `${text}; Path=/; HttpOnly`);
    response.setHeader('Cache-Control', 'no-store');
    if (path === '/article') {
      setCookie(`visitor=${randomUUID()}`);
      show(ARTICLE);
    } else if (path === '/magic' || path === '/callback' || (path === '/login' && method === 'POST')) {
      setCookie(`sid=${newSession()}`);
      redirect(path === '/callback' ? '/api' : '/');
    } else if (path === '/login/first') {
      setCookie(`sid=${randomUUID()}`);
      redirect('/step');
    } else if (path === '/step') {
      show(HOME + STEP);
    } else if (path.startsWith('/api')) {
      response.end('{}');
    } else if (path === '/login') {
      // Like PHP, it gives a guest a session, too.
      if (!sid) setCookie(`sid=${randomUUID()}`);
      show(FORM);
    } else if (path === '/logout') {
      sessions.delete(sid);
      setCookie('sid=; Max-Age=0');
      show('Goodbye');
    } else if (!sessions.has(sid)) redirect('/login');
    else if (path === '/time') response.end(String(Date.now()));
    else show(path === '/poll' ? HOME + POLL : HOME);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');

  const at = (host, path = '') => `http://${host}:${server.address().port}${path}`;
  /** A state that is logged in at a host. */
  function login(domain) {
    const cookie = { name: 'sid', value: newSession(), domain, path: '/', expires: -1, httpOnly: true };
    const origins = [{ origin: at(domain), localStorage: [{ name: 'theme', value: 'dark' }] }];
    return { cookies: [{ ...cookie, secure: false, sameSite: 'Lax' }], origins };
  }
  const works = ({ cookies }, host) => cookies.some(({ domain, value }) => domain === host && sessions.has(value));
  return { sessions, at, login, works, stop: () => server.close().closeAllConnections() };
}

/** Fills in the form that a page shows. */
export async function signIn(page) {
  await page.fill('[name=user]', 'ada');
  await page.fill('[name=password]', 'secret');
  await page.click('button');
  await page.getByText('Sign out').waitFor();
}

/** An expression that stores so many mebibytes in a new database. */
export const fillDatabase = (name, mebibytes) => `new Promise((resolve) => {
  const request = indexedDB.open('${name}');
  request.onupgradeneeded = () => {
    const store = request.result.createObjectStore('files');
    for (let key = 0; key < ${mebibytes}; key++) store.put(String(key % 10).repeat(2 ** 20), key);
  };
  request.onsuccess = () => resolve(request.result.close());
})`;
