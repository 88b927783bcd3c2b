// `oidc-provider` with strict rotation: a refresh token that is shown twice revokes the whole grant.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import http from 'node:http';
import { text } from 'node:stream/consumers';
import { URLSearchParams } from 'node:url';
import { importFrom } from './install.mjs';
import { FORM, pageOf, sendHtml, sendScript } from './pages.mjs';
import { PASSWORD } from './site.mjs';

const HOUR = 3600;

async function interact(provider, site, request, response) {
  const { params, prompt, session } = await provider.interactionDetails(request, response);
  async function consent(accountId) {
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return { grantId: await grant.save() };
  }
  if (site.remembersUser && prompt.name === 'consent') {
    return provider.interactionFinished(request, response, { consent: await consent(session.accountId) });
  }
  if (request.method === 'GET') return sendHtml(response, `<form id="provider" method="post">${FORM}</form>`);
  const { username: accountId, password } = Object.fromEntries(new URLSearchParams(await text(request)));
  if (password !== PASSWORD) return response.writeHead(403).end();
  site.recordLogin();
  return provider.interactionFinished(request, response, { login: { accountId }, consent: await consent(accountId) });
}

/** Starts the provider, on another host than the application's. Its one client has the id `notes`. */
export async function startProvider(site, { accessSeconds, client }) {
  const { default: Provider } = await importFrom('oidc', 'oidc-provider');
  const server = http.createServer();
  // Auth0's library expects the slash.
  const provider = new Provider(`http://127.0.0.1:${await site.listen(server)}/`, {
    clients: [{ client_id: 'notes', grant_types: ['authorization_code', 'refresh_token'], ...client }],
    clientBasedCORS: () => true,
    clockTolerance: 0,
    cookies: { keys: [randomUUID()] },
    expiresWithSession: () => false,
    features: { devInteractions: { enabled: false }, dPoP: { enabled: true } },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
    issueRefreshToken: () => true,
    jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
    rotateRefreshToken: true,
    routes: { authorization: '/authorize', token: '/oauth/token' },
    ttl: {
      AccessToken: accessSeconds, Grant: HOUR, IdToken: HOUR, Interaction: HOUR, Session: HOUR,
      RefreshToken: site.idleSeconds ?? HOUR,
    },
  });
  const grants = [];
  provider.on('grant.saved', (grant) => grants.push(grant));
  site.logOut = () => Promise.all(grants.map((grant) => grant.destroy()));
  provider.use(async (context, next) => {
    await next();
    const token = context.oidc?.params?.refresh_token;
    if (token) site.refreshTokens.push(token);
  });
  const handle = provider.callback();
  server.on('request', (request, response) => {
    if (!request.url.startsWith('/interaction/')) return handle(request, response);
    interact(provider, site, request, response).catch((error) => response.writeHead(400).end(String(error)));
  });
  return provider;
}

/** The thumbprint of the key that signed a DPoP proof, if the proof is valid. */
async function signerOf(proof) {
  const { EmbeddedJWK, calculateJwkThumbprint, jwtVerify } = await importFrom('oidc', 'jose');
  const verified = await jwtVerify(proof, EmbeddedJWK).catch(() => undefined);
  return verified && calculateJwkThumbprint(verified.protectedHeader.jwk);
}

/** Starts the provider, and a single-page application whose API takes its access tokens. See `pageOf`. */
export async function startSinglePageApp(site, { accessSeconds, connect, settings, scripts }) {
  const server = await site.serve();
  const client = { token_endpoint_auth_method: 'none', redirect_uris: [`${site.url}/`] };
  const provider = await startProvider(site, { accessSeconds, client });
  const page = pageOf(connect, { provider: new URL(provider.issuer).origin, ...settings }, scripts);
  server.on('request', async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, site.url);
    if (pathname === '/') return sendHtml(response, page);
    if (pathname.startsWith('/lib/')) return sendScript(response, 'oidc', pathname);
    if (pathname !== '/api/notes') return response.writeHead(404).end();
    const token = await provider.AccessToken.find(request.headers.authorization?.split(' ')[1] ?? '');
    if (!token) return response.writeHead(401).end('the access token is expired or revoked');
    if (token.jkt && token.jkt !== (await signerOf(request.headers.dpop))) {
      return response.writeHead(401).end('the access token is bound to another key');
    }
    if (request.method === 'POST') site.recordWrite(searchParams.get('id'));
    response.end('[]');
  });
}
