// OpenAuth's tokens in cookies. The page refreshes when it loads, and never after a 401. The issuer takes a spent
// refresh token for ten more seconds; later, that token ends all sessions of the user.
/* global location */

import http from 'node:http';
import { importFrom } from '../support/install.mjs';
import { FORM, PROVIDER_STEPS, pageOf } from '../support/pages.mjs';
import { PASSWORD } from '../support/site.mjs';

const lifetime = 10;

const load = (name) => importFrom('openauth', name);

async function connect() {
  await fetch('/session', { method: 'POST' });
  return {
    logIn: () => location.assign('/login'),
    read: () => fetch('/api/notes'),
    write: (id) => fetch(`/api/notes?id=${id}`, { method: 'POST' }),
  };
}

/** Returns the issuer's address. */
async function startIssuer(site, subjects) {
  const { issuer } = await load('@openauthjs/openauth/issuer');
  const { MemoryStorage } = await load('@openauthjs/openauth/storage/memory');
  const { getRequestListener } = await load('@hono/node-server');
  function init(routes, provider) {
    routes.get('/authorize', (context) => context.html(`<form id="provider" method="post">${FORM}</form>`));
    routes.post('/authorize', async (context) => {
      const { username, password } = await context.req.parseBody();
      return password === PASSWORD ? provider.success(context, { username }) : context.text('', 403);
    });
  }
  // The issuer logs each request with the `console.log` that it finds now, and has no option against that.
  const { log } = console;
  console.log = () => {};
  const storage = MemoryStorage();
  site.logOut = async () => {
    for (const [key] of await Array.fromAsync(storage.scan(['oauth:refresh']))) await storage.remove(key);
  };
  const app = issuer({
    allow: async () => true,
    providers: { form: { type: 'form', init } },
    storage,
    subjects,
    success(response, { username }) {
      site.recordLogin();
      return response.subject('user', { username });
    },
    ttl: { access: lifetime, refresh: site.idleSeconds, reuse: lifetime, retention: 3600 },
  });
  console.log = log;
  const server = http.createServer(getRequestListener(app.fetch, { overrideGlobalObjects: false }));
  return `http://127.0.0.1:${await site.listen(server)}`;
}

async function start(site) {
  const { createClient } = await load('@openauthjs/openauth/client');
  const { getRequestListener } = await load('@hono/node-server');
  const { Hono } = await load('hono');
  const { getCookie, setCookie } = await load('hono/cookie');
  const { object, string } = await load('valibot');
  const subjects = { user: object({ username: string() }) };
  const client = createClient({ clientID: 'notes', issuer: await startIssuer(site, subjects) });
  const server = await site.serve();
  const callback = `${site.url}/callback`;

  function keep(context, { tokens }) {
    const options = { httpOnly: true, sameSite: 'Lax', maxAge: 3600 };
    if (tokens) for (const name of ['access', 'refresh']) setCookie(context, `${name}_token`, tokens[name], options);
    return tokens;
  }
  const app = new Hono();
  app.get('/', (context) => context.html(pageOf(connect)));
  app.get('/login', async (context) => context.redirect((await client.authorize(callback, 'code')).url));
  app.get('/callback', async (context) => {
    keep(context, await client.exchange(context.req.query('code'), callback));
    return context.redirect('/');
  });
  app.post('/session', async (context) => {
    const token = getCookie(context, 'refresh_token');
    return context.json({}, token && keep(context, await client.refresh(token)) ? 200 : 401);
  });
  app.all('/api/notes', async (context) => {
    const { err } = await client.verify(subjects, getCookie(context, 'access_token') ?? '');
    if (err) return context.text(err.message, 401);
    if (context.req.method === 'POST') site.recordWrite(context.req.query('id'));
    return context.json([]);
  });
  server.on('request', getRequestListener(app.fetch, { overrideGlobalObjects: false }));
}

export default {
  kind: 'a new cookie at each load; the old one expires 10 s later',
  needs: ['openauth'],
  lifetime,
  renewsCookie: true,
  steps: PROVIDER_STEPS,
  start,
};
