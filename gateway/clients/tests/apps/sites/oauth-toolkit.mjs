// `django-oauth-toolkit` revokes the old access token at each refresh. Its client is `@badgateway/oauth2-client`, which
// refreshes and retries once after a 401.
/* global localStorage, location */

import { startDjango } from '../support/django.mjs';
import { STEPS, pageOf } from '../support/pages.mjs';

const lifetime = 4;

async function connect() {
  const { OAuth2Client, OAuth2Fetch } = await import('/lib/@badgateway/oauth2-client/dist/index.js');
  const client = new OAuth2Client({ server: location.origin, clientId: 'notes', tokenEndpoint: '/o/token/' });
  const storeToken = (token) => localStorage.setItem('oauth', JSON.stringify(token));
  const open = () => new OAuth2Fetch({
    client,
    getNewToken: () => null,
    getStoredToken: () => JSON.parse(localStorage.getItem('oauth')),
    storeToken,
    scheduleRefresh: false,
  });
  let api = open();
  return {
    async logIn(account) {
      storeToken(await client.password(account));
      api = open();
    },
    read: () => api.fetch('/api/notes'),
    write: (id) => api.fetch(`/api/notes?id=${id}`, { method: 'POST' }),
  };
}

export default {
  kind: 'a refresh revokes the old access token',
  needs: ['django', 'oauth2-client'],
  lifetime,
  slides: false,
  steps: STEPS,
  start: (site) =>
    startDjango(site, 'oauth_toolkit_project.py', { lifetime, page: pageOf(connect), scripts: 'oauth2-client' }),
};
