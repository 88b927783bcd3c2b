// `oauth2-proxy` in front of a site, against `oidc-provider`. The proxy keeps the tokens in its cookie, and refreshes
// them on any request once the cookie is old enough. The site behind it checks the access token.

import { randomBytes, randomUUID } from 'node:crypto';
import http from 'node:http';
import { installed } from '../support/install.mjs';
import { startProvider } from '../support/oidc.mjs';
import { STEPS, formSteps, pageOf, sendHtml } from '../support/pages.mjs';

const lifetime = 4;
/** The proxy counts whole seconds, and the access token must outlast the request that precedes a refresh. */
const REFRESH_SECONDS = lifetime - 1;
const ACCESS_SECONDS = lifetime + 2;

async function connect() {
  return {
    read: () => fetch('/api/notes'),
    write: (id) => fetch(`/api/notes?id=${id}`, { method: 'POST' }),
  };
}

/** Returns the address of the site behind the proxy. */
async function startUpstream(site, provider) {
  const server = http.createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, site.url);
    if (pathname === '/') return sendHtml(response, pageOf(connect));
    if (pathname !== '/api/notes') return response.writeHead(404).end();
    const token = await provider.AccessToken.find(request.headers['x-forwarded-access-token'] ?? '');
    if (!token) return response.writeHead(401).end('the access token is expired or revoked');
    if (request.method === 'POST') site.recordWrite(searchParams.get('id'));
    response.end('[]');
  });
  return `http://127.0.0.1:${await site.listen(server)}`;
}

async function commandFor(site, address) {
  const callback = `${site.url}/oauth2/callback`;
  const client = { client_secret: randomUUID(), redirect_uris: [callback] };
  const provider = await startProvider(site, { accessSeconds: ACCESS_SECONDS, client });
  const options = {
    'api-route': '^/api/',
    'client-id': 'notes',
    'client-secret': client.client_secret,
    'code-challenge-method': 'S256',
    'cookie-refresh': `${REFRESH_SECONDS}s`,
    'cookie-secret': randomBytes(16).toString('hex'),
    'cookie-secure': false,
    'email-domain': '*',
    // Otherwise the control prints each refused refresh.
    'errors-to-info-log': true,
    'http-address': address,
    'oidc-email-claim': 'sub',
    'oidc-issuer-url': provider.issuer,
    'pass-access-token': true,
    provider: 'oidc',
    'redirect-url': callback,
    scope: 'openid offline_access',
    upstream: await startUpstream(site, provider),
  };
  const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  return [installed('oauth2-proxy', 'oauth2-proxy'), ...flags];
}

export default {
  kind: 'a reverse proxy spends a token in its cookie',
  needs: ['oauth2-proxy', 'oidc'],
  lifetime,
  steps: {
    ...STEPS,
    login: [{ goto: '/' }, { click: '[type=submit]' }, { wait: '#provider' }, ...formSteps(), { wait: '#logged-in' }],
  },
  start: (site) => site.spawn((address) => commandFor(site, address)),
};
