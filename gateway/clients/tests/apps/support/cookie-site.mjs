// A small site of our own, whose whole session is in its cookies. It isolates what one kind of cookie does to agents.

import { text } from 'node:stream/consumers';
import { Meetings } from './meetings.mjs';
import { pageOf, sendHtml } from './pages.mjs';
import { PASSWORD, USER } from './site.mjs';

async function connect() {
  return {
    logIn: (account) => fetch('/api/login', { method: 'POST', body: JSON.stringify(account) }),
    choose: (workspace) => fetch(`/api/workspace?name=${workspace}`, { method: 'POST' }),
    read: () => fetch('/api/notes'),
    write: (id) => fetch(`/api/notes?id=${id}`, { method: 'POST' }),
  };
}

function cookiesOf(request) {
  const pairs = request.headers.cookie?.split('; ') ?? [];
  return Object.fromEntries(pairs.map((pair) => pair.split('=')));
}

/** Returns the `status` and `body` of the response, and the `session` after it. */
async function respond({ site, meetings }, request, session) {
  const { pathname, searchParams } = new URL(request.url, site.url);
  if (pathname === '/') return { session, body: pageOf(connect) };
  if (pathname === '/api/login') {
    const { username, password } = JSON.parse(await text(request));
    if (username !== USER || password !== PASSWORD) return { status: 403 };
    site.recordLogin();
    return { session: { user: username, workspace: 'home' }, body: 'Logged in' };
  }
  if (!session) return { status: 401 };
  if (pathname === '/api/workspace') {
    return { session: { ...session, workspace: searchParams.get('name') }, body: 'Chosen' };
  }
  if (pathname === '/meeting') {
    const hasMet = await meetings.join(searchParams.get('name'), Number(searchParams.get('size')));
    return { session, body: hasMet ? 'Met' : 'Timed out' };
  }
  if (pathname !== '/api/notes') return { status: 404 };
  if (request.method === 'POST') site.recordWrite(searchParams.get('id'), session.workspace);
  return { session, body: `Notes of ${session.workspace}` };
}

/**
 * The application, without its `kind` and `steps`. `decode(cookies)` returns the session of a request, if it has one.
 * `encode(session)` returns the cookies of a session, and a response sets those that differ from its request's. Cookies
 * are values by their names.
 */
export function cookieSite({ encode, decode }) {
  async function start(site) {
    const server = await site.serve();
    const meetings = new Meetings();
    server.on('request', async (request, response) => {
      const sent = cookiesOf(request);
      const { session, status, body } = await respond({ site, meetings }, request, decode(sent));
      if (status) return response.writeHead(status).end();
      for (const [name, value] of Object.entries(session ? encode(session) : {})) {
        if (sent[name] !== value) response.appendHeader('Set-Cookie', `${name}=${value}; Path=/; HttpOnly`);
      }
      sendHtml(response, body);
    });
  }
  // Nothing expires, so the lifetime only sets how long the agents work.
  return { needs: [], lifetime: 2, rotates: false, endsSessions: false, start };
}
