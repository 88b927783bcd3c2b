// `better-auth` with a password and its default session. The page keeps its workspace in localStorage.
/* global localStorage */

import { randomUUID } from 'node:crypto';
import { importFrom } from '../support/install.mjs';
import { pageOf, sendHtml } from '../support/pages.mjs';
import { PASSWORD, USER } from '../support/site.mjs';
import { WORKSPACE_STEPS } from '../support/workspaces.mjs';

async function connect() {
  const notes = () => `/api/notes?workspace=${localStorage.workspace ?? 'home'}`;
  return {
    logIn: ({ username, password }) => fetch('/api/auth/sign-in/email', {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ email: `${username}@shop.example`, password }),
    }),
    choose: (workspace) => localStorage.setItem('workspace', workspace),
    read: () => fetch(notes()),
    write: (id) => fetch(`${notes()}&id=${id}`, { method: 'POST' }),
  };
}

async function start(site) {
  const { betterAuth } = await importFrom('better-auth', 'better-auth');
  const { memoryAdapter } = await importFrom('better-auth', 'better-auth/adapters/memory');
  const { fromNodeHeaders, toNodeHandler } = await importFrom('better-auth', 'better-auth/node');
  const server = await site.serve();
  const tables = { user: [], session: [], account: [], verification: [] };
  site.logOut = () => tables.session.splice(0);
  const auth = betterAuth({
    baseURL: site.url,
    database: memoryAdapter(tables),
    databaseHooks: { session: { create: { after: async () => site.recordLogin() } } },
    emailAndPassword: { enabled: true, autoSignIn: false },
    secret: randomUUID(),
    session: site.idleSeconds ? { expiresIn: site.idleSeconds, updateAge: 1 } : {},
    telemetry: { enabled: false },
  });
  await auth.api.signUpEmail({ body: { name: USER, email: `${USER}@shop.example`, password: PASSWORD } });
  const handle = toNodeHandler(auth);
  server.on('request', async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, site.url);
    if (pathname === '/') return sendHtml(response, pageOf(connect));
    if (pathname !== '/api/notes') return handle(request, response);
    const { response: session, headers } =
      await auth.api.getSession({ headers: fromNodeHeaders(request.headers), returnHeaders: true });
    response.setHeader('Set-Cookie', headers.getSetCookie());
    if (!session) return response.writeHead(401).end();
    const workspace = searchParams.get('workspace');
    if (request.method === 'POST') site.recordWrite(searchParams.get('id'), workspace);
    response.end(`Notes of ${workspace}`);
  });
}

export default {
  kind: 'no rotation',
  needs: ['better-auth'],
  // Nothing expires, so this only sets how long the agents work.
  lifetime: 2,
  rotates: false,
  steps: WORKSPACE_STEPS,
  start,
};
