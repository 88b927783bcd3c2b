// `@auth0/auth0-spa-js` with refresh tokens, against `oidc-provider`.
/* global auth0, history, location */

import { startSinglePageApp } from '../support/oidc.mjs';
import { PROVIDER_STEPS } from '../support/pages.mjs';

const lifetime = 4;
/** The library refreshes a token that has less than this left. */
const LEEWAY_SECONDS = 60;

async function connect({ provider }) {
  const client = new auth0.Auth0Client({
    domain: provider,
    clientId: 'notes',
    cacheLocation: 'localstorage',
    useRefreshTokens: true,
    authorizationParams: { redirect_uri: `${location.origin}/`, scope: 'openid' },
  });
  if (location.search.includes('code=')) {
    await client.handleRedirectCallback();
    history.replaceState(null, '', '/');
  }
  async function call(method, path) {
    return fetch(path, { method, headers: { Authorization: `Bearer ${await client.getTokenSilently()}` } });
  }
  return {
    logIn: () => client.loginWithRedirect({ authorizationParams: { prompt: 'consent' } }),
    read: () => call('GET', '/api/notes'),
    write: (id) => call('POST', `/api/notes?id=${id}`),
  };
}

export default {
  kind: 'a refresh token in localStorage, on demand',
  needs: ['oidc'],
  lifetime,
  steps: PROVIDER_STEPS,
  start: (site) => startSinglePageApp(site, {
    accessSeconds: LEEWAY_SECONDS + lifetime,
    connect,
    scripts: ['@auth0/auth0-spa-js/dist/auth0-spa-js.production.js'],
  }),
};
