// A site whose refresh token works once. A token that comes again is counted, and revokes its login.
//
//   localStorage  both tokens are in localStorage, and the page reads them for each request
//   session       the same with sessionStorage
//   cookies       both are HttpOnly cookies
//   memory        the page reads the refresh token once, and stores no access token: each load refreshes
//   page          one cookie, which each load of / rotates
//
// / shows "Sign out" or a button "Sign in". Its `api()` says whether a call has worked, and refreshes if it must.
// /api/moved redirects to /api/refresh. So does /orders without a valid cookie, and /api/refresh then redirects back.
// /api/later redirects there after `release`. /redirect/STATUS?URL redirects to any URL, and /echo shows a request.
// /graphql has a refresh among other mutations. The page's `order(item)` uses both.
// /cookie?LINE shows a request's cookies, and sets one.
// `node rotating-site.mjs MODE [HOST]` prints the address. /control/NAME calls a control and returns the counts.

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';

export const MODES = ['localStorage', 'cookies', 'memory'];
/** The default of Go's server. Most others take less. */
const MAX_HEADER_BYTES = 2 ** 20 + 4096;

const app = (mode) => `<!doctype html><link rel="icon" href="data:,"><body><script>
const mode = '${mode}';
const storage = mode === 'session' ? sessionStorage : localStorage;
const stored = () => JSON.parse(storage.tokens ?? '{}');
let memory = stored();
const tokens = () => (mode === 'memory' ? memory : stored());
async function getTokens(path, body = { token: tokens().refresh }) {
  const response = await fetch(path, { method: 'POST', body: JSON.stringify(body) });
  // Like many real sites, it logs out after any failure.
  memory = response.ok ? await response.json() : {};
  if (!memory.refresh) storage.removeItem('tokens');
  else storage.tokens = JSON.stringify(mode === 'memory' ? { refresh: memory.refresh } : memory);
  return response.ok;
}
async function api() {
  for (let attempt = 0; attempt < 5; attempt++) {
    const response = await fetch('/api/me', { headers: { Authorization: 'Bearer ' + tokens().access } });
    if ((await response.json()).user) return true;
    const canRefresh = mode === 'cookies' ? document.cookie.includes('known') : tokens().refresh;
    if (!canRefresh || !(await getTokens((localStorage.provider ?? '') + '/api/refresh'))) break;
  }
  return false;
}
async function order(item) {
  const body = JSON.stringify({ query: 'mutation ($item: Int) { order(item: $item) { item } }', variables: { item } });
  const send = () =>
    fetch('/graphql', { method: 'POST', body, headers: { Authorization: 'Bearer ' + tokens().access } })
      .then((response) => response.json());
  const result = await send();
  if (!result.errors) return result;
  const query = 'mutation ($token: String) { refreshToken(token: $token) { access refresh } }';
  await getTokens('/graphql', { query, variables: { token: tokens().refresh } });
  return send();
}
async function show() {
  document.body.innerHTML = (await api()) ? 'Sign out' : '<button onclick="logIn()">Sign in</button>';
}
const logIn = () => getTokens('/api/login').then(show);
show();
</script>`;

/** The options of `use` for the site at an address. */
export function optionsFor(url) {
  return {
    url,
    sites: [new URL(url).hostname],
    refresh: '**/api/refresh',
    check: (page) => page.getByText('Sign out').isVisible(),
    login: async (page) => {
      await page.getByText('Sign in').click();
      await page.getByText('Sign out').waitFor();
    },
  };
}

/** Starts the site. `held` has the user agent of each refresh whose answer waits for `release`. */
export async function startRotatingSite(mode, host = '127.0.0.1') {
  const counts = { logins: 0, rotations: 0, reuses: 0, refused: 0, icons: 0, orders: 0, held: [] };
  const [accessTokens, refreshTokens] = [new Map(), new Map()];
  let gate, open, nextStatus, padding, announced, comparesAgents;
  const controls = {
    expire: () => accessTokens.clear(),
    revoke: () => refreshTokens.forEach(({ login }) => (login.isRevoked = true)),
    compareAgents: () => void (comparesAgents = true),
    hold: () => void (gate = new Promise((resolve) => (open = resolve))),
    release: () => {
      gate = undefined;
      counts.held = [];
      open?.();
    },
    failOnce: (status) => void (nextStatus = Number(status)),
    announce: (seconds) => void (announced = { expires_in: Number(seconds) }),
    pad: (bytes) => void (padding = 'x'.repeat(bytes)),
  };

  function issue(login, response) {
    const tokens = { access: randomUUID(), refresh: randomUUID() };
    accessTokens.set(tokens.access, login);
    refreshTokens.set(tokens.refresh, { login });
    if (['localStorage', 'session', 'memory'].includes(mode)) return { ...tokens, ...announced };
    const cookies = Object.entries(tokens).map(([name, value]) => `${name}=${value}; Path=/; HttpOnly`);
    response.setHeader('Set-Cookie', [...cookies, 'known=1; Path=/']);
    return { padding };
  }

  function rotate(value, response) {
    const token = refreshTokens.get(value);
    if (!token) return undefined;
    if (token.isSpent) {
      counts.reuses++;
      token.login.isRevoked = true;
    }
    token.isSpent = true;
    if (token.login.isRevoked) return undefined;
    counts.rotations++;
    return issue(token.login, response);
  }

  const server = createServer({ maxHeaderSize: MAX_HEADER_BYTES }, async (request, response) => {
    const [path, argument] = request.url.split('?');
    const cookies = Object.fromEntries((request.headers.cookie ?? '').split('; ').map((pair) => pair.split('=')));
    const body = await text(request).catch(() => '');
    const json = (value, status = value ? 200 : 401) => response
      .writeHead(status, { 'Content-Type': 'application/json', 'Content-Encoding': 'gzip' })
      .end(gzipSync(JSON.stringify(value ?? {})));
    response.setHeader('Cache-Control', 'no-store').setHeader('Access-Control-Allow-Origin', '*');
    if (request.method === 'OPTIONS') {
      response.writeHead(204, { 'Access-Control-Allow-Headers': '*' }).end();
    } else if (path.startsWith('/control/')) {
      controls[path.slice('/control/'.length)]?.(argument);
      response.end(JSON.stringify(counts));
    } else if (path === '/api/moved') {
      response.writeHead(307, { Location: '/api/refresh' }).end();
    } else if (path === '/api/later') {
      counts.held.push(request.headers['user-agent']);
      await gate;
      response.writeHead(307, { Location: '/api/refresh' }).end();
    } else if (path.startsWith('/redirect/')) {
      response.writeHead(Number(path.split('/')[2]), { Location: request.url.slice(path.length + 1) }).end();
    } else if (path === '/cookie') {
      if (argument) response.setHeader('Set-Cookie', argument);
      json([request.headers.cookie ?? '', request.headers.authorization ?? null]);
    } else if (path === '/echo') {
      json([request.method, body, request.headers.authorization ?? null]);
    } else if (path === '/orders' && !accessTokens.has(cookies.access)) {
      response.writeHead(302, { Location: '/api/refresh?/orders' }).end();
    } else if (path === '/api/login') {
      counts.logins++;
      json(issue({ agent: request.headers['user-agent'] }, response));
    } else if (path === '/graphql') {
      const { query, variables } = JSON.parse(body);
      if (query.includes('refreshToken')) return json(rotate(cookies.refresh ?? variables.token, response));
      const isAllowed = accessTokens.has(cookies.access ?? request.headers.authorization.slice('Bearer '.length));
      if (isAllowed) counts.orders++;
      json(isAllowed ? variables : { errors: [{ message: 'expired' }] });
    } else if (path === '/api/me') {
      const login = accessTokens.get(cookies.access ?? request.headers.authorization?.slice('Bearer '.length));
      if (login && comparesAgents && login.agent !== request.headers['user-agent']) login.isRevoked = true;
      json(login && !login.isRevoked ? { user: 'ada' } : undefined);
    } else if (path === '/api/refresh' && nextStatus) {
      json({}, nextStatus);
      nextStatus = undefined;
    } else if (path === '/api/refresh') {
      const answer = rotate(cookies.refresh ?? JSON.parse(body || '{}').token, response);
      if (gate) counts.held.push(request.headers['user-agent']);
      await gate;
      if (answer && argument === '/orders') response.writeHead(302, { Location: argument }).end();
      else json(answer);
    } else {
      if (path === '/favicon.ico') counts.icons++;
      if (mode === 'page') rotate(cookies.refresh, response);
      response.setHeader('Content-Type', 'text/html').end(app(mode));
    }
  });
  // This is what Node.js does by itself, with a count.
  server.on('clientError', ({ code }, socket) => {
    if (code === 'HPE_HEADER_OVERFLOW' && socket.writable) {
      counts.refused++;
      socket.write('HTTP/1.1 431 Request Header Fields Too Large\r\nConnection: close\r\n\r\n');
    }
    socket.destroy();
  });
  // A client may send a request again when a kept connection closes.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://${host}:${server.address().port}`;
  return { url, mode, counts, ...controls, options: optionsFor(url), stop: () => server.close().closeAllConnections() };
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  console.log((await startRotatingSite(process.argv[2], process.argv[3])).url);
}
