// `express-openid-connect` keeps the tokens in an encrypted cookie, which it sets again in each response.
/* global location */

import { randomUUID } from 'node:crypto';
import { importFrom } from '../support/install.mjs';
import { startProvider } from '../support/oidc.mjs';
import { PROVIDER_STEPS, pageOf, sendHtml } from '../support/pages.mjs';

const lifetime = 4;

async function connect() {
  return {
    logIn: () => location.assign('/login'),
    read: () => fetch('/api/notes'),
    write: (id) => fetch(`/api/notes?id=${id}`, { method: 'POST' }),
  };
}

async function refreshIfExpired(request, _, next) {
  try {
    if (request.oidc.accessToken?.isExpired()) await request.oidc.accessToken.refresh();
  } catch {
    request.appSession = undefined;
  }
  next();
}

async function start(site) {
  const { default: express } = await importFrom('oidc', 'express');
  const { default: { auth } } = await importFrom('oidc', 'express-openid-connect');
  const server = await site.serve();
  const client = { client_secret: randomUUID(), redirect_uris: [`${site.url}/callback`] };
  const provider = await startProvider(site, { accessSeconds: site.accessSeconds ?? lifetime, client });
  const app = express();
  app.use(auth({
    authRequired: false,
    authorizationParams: { response_type: 'code', scope: 'openid offline_access' },
    baseURL: site.url,
    clientID: 'notes',
    clientSecret: client.client_secret,
    enableTelemetry: false,
    issuerBaseURL: provider.issuer,
    secret: randomUUID(),
  }));
  app.use(refreshIfExpired);
  app.get('/', (_, response) => sendHtml(response, pageOf(connect)));
  app.all('/api/notes', (request, response) => {
    if (!request.oidc.isAuthenticated()) return response.sendStatus(401);
    if (request.method === 'POST') site.recordWrite(request.query.id);
    response.json([]);
  });
  server.on('request', app);
}

export default {
  kind: 'the server spends a token in its cookie, on any page',
  needs: ['oidc'],
  lifetime,
  renewsCookie: true,
  steps: PROVIDER_STEPS,
  start,
};
