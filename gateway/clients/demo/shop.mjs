// The practice shop of the manual. `node shop.mjs [PORT]` serves it on loopback, and its password is "sesame".
// Its refresh tokens work once: a second use revokes the login. It needs no packages.

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { realpathSync } from 'node:fs';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';

const ACCESS_SECONDS = 30;

const PAGE = `<!doctype html><title>Practice shop</title><link rel="icon" href="data:,"><body><script>
const call = (path, options) =>
  fetch(path, { headers: { Authorization: 'Bearer ' + localStorage.access_token }, ...options });
async function getTokens(path, body) {
  const response = await fetch(path, { method: 'POST', body: JSON.stringify(body) });
  if (!response.ok) return localStorage.clear();
  const { access_token, refresh_token } = await response.json();
  Object.assign(localStorage, { access_token, refresh_token });
}
async function show() {
  let response = await call('/api/orders');
  if (!response.ok && localStorage.refresh_token) {
    await getTokens('/api/refresh', { refresh_token: localStorage.refresh_token });
    response = await call('/api/orders');
  }
  document.body.innerHTML = response.ok
    ? '<h1>' + (await response.json()).orders + ' orders</h1><button onclick="signOut()">Sign out</button>'
    : '<form><label>Password <input type="password" id="password"></label> <button>Sign in</button></form>';
}
const signOut = () => call('/api/logout', { method: 'POST' }).then(() => localStorage.clear()).then(show);
onclick = () => document.querySelector('input')?.select();
onsubmit = (event) => {
  event.preventDefault();
  getTokens('/api/login', { password: password.value }).then(show);
};
show();
</script>`;

/**
 * Starts the shop. `counts.visits` counts logged-in requests, and `expire` expires all access tokens.
 * @param {number} port 0 chooses a free one.
 */
export async function startShop(port = 0) {
  const counts = { logins: 0, refreshes: 0, reuses: 0, visits: 0 };
  const [accessTokens, refreshTokens] = [new Map(), new Map()];

  function issue(login) {
    const tokens = { access_token: randomUUID(), refresh_token: randomUUID(), expires_in: ACCESS_SECONDS };
    accessTokens.set(tokens.access_token, { login, expires: Date.now() + ACCESS_SECONDS * 1000 });
    refreshTokens.set(tokens.refresh_token, { login, isSpent: false });
    return tokens;
  }

  // A route that returns nothing responds with 401.
  const routes = {
    '/api/login': ({ body }) => {
      if (body?.password !== 'sesame') return undefined;
      counts.logins++;
      return issue({ isRevoked: false });
    },
    '/api/refresh': ({ body }) => {
      const token = refreshTokens.get(body?.refresh_token);
      if (token?.isSpent) {
        counts.reuses++;
        token.login.isRevoked = true;
      }
      if (!token || token.login.isRevoked) return undefined;
      token.isSpent = true;
      counts.refreshes++;
      return issue(token.login);
    },
    '/api/orders': ({ access }) => {
      if (!access || access.login.isRevoked || access.expires < Date.now()) return undefined;
      counts.visits++;
      return { orders: 3 };
    },
    '/api/logout': ({ access }) => {
      if (access) access.login.isRevoked = true;
      return {};
    },
  };

  const server = createServer(async (request, response) => {
    const route = routes[request.url];
    if (!route) return response.writeHead(200, { 'Content-Type': 'text/html' }).end(PAGE);
    const body = await json(request).catch(() => undefined);
    const result = route({ body, access: accessTokens.get(request.headers.authorization?.replace('Bearer ', '')) });
    response.writeHead(result ? 200 : 401, { 'Content-Type': 'application/json' }).end(JSON.stringify(result ?? {}));
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${server.address().port}`,
    counts,
    expire: () => accessTokens.clear(),
    stop: () => server.close().closeAllConnections(),
  };
}

/**
 * Serves the shop on the port of the command line, if Node.js was started with this module.
 * @param {string} moduleUrl
 */
export async function serveIfMain(moduleUrl) {
  if (!process.argv[1] || realpathSync(process.argv[1]) !== fileURLToPath(moduleUrl)) return;
  const { url } = await startShop(Number(process.argv[2] ?? 8700));
  console.log(`The practice shop is at ${url}. Its password is "sesame". Ctrl-C stops it.`);
}

await serveIfMain(import.meta.url);
