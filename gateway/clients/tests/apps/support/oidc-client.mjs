// A single-page application with `oidc-client-ts`. Three applications configure it in different ways.
/* global history, location, oidc, SecureLS */

import { startSinglePageApp } from './oidc.mjs';

async function connect({ provider, timerSeconds, isEncrypted, hasDpop }) {
  const options = {
    authority: provider,
    client_id: 'notes',
    redirect_uri: `${location.origin}/`,
    scope: 'openid offline_access',
    automaticSilentRenew: Boolean(timerSeconds),
    accessTokenExpiringNotificationTimeInSeconds: timerSeconds,
  };
  if (isEncrypted) {
    const storage = new SecureLS.default({ encodingType: 'aes', encryptionSecret: 'of this application' });
    options.userStore = {
      get: async (key) => storage.get(key) || null,
      set: async (key, value) => storage.set(key, value),
      remove: async (key) => storage.remove(key),
      getAllKeys: async () => storage.getAllKeys(),
    };
  }
  if (hasDpop) options.dpop = { bind_authorization_code: true, store: new oidc.IndexedDbDPoPStore() };
  const manager = new oidc.UserManager(options);

  // The library lets its timer and the application refresh at the same time, which would spend one token twice.
  const signinSilent = manager.signinSilent.bind(manager);
  let refreshing;
  manager.signinSilent = () => (refreshing ??= signinSilent().finally(() => (refreshing = undefined)));

  if (location.search.includes('code=')) {
    await manager.signinCallback();
    history.replaceState(null, '', '/');
  }
  async function call(method, path) {
    async function send(user) {
      const proof = await manager.dpopProof(`${location.origin}/api/notes`, user, method);
      const headers = { Authorization: `${user.token_type} ${user.access_token}`, ...(proof && { DPoP: proof }) };
      return fetch(path, { method, headers });
    }
    const user = await (refreshing ?? manager.getUser());
    if (!user) throw new Error('no user is stored');
    const response = user.expired ? undefined : await send(user);
    return response && response.status !== 401 ? response : send(await manager.signinSilent());
  }
  return {
    logIn: () => manager.signinRedirect(),
    read: () => call('GET', '/api/notes'),
    write: (id) => call('POST', `/api/notes?id=${id}`),
    // A navigation during a refresh loses the new token, also in a browser that shares nothing.
    leave: () => {
      manager.stopSilentRenew();
      return refreshing?.catch(() => {});
    },
  };
}

/** `timerSeconds` is how long before its expiry a timer refreshes the access token. Without it, only a call does. */
export function startOidcClient(site, { accessSeconds, ...settings }) {
  const scripts = ['oidc-client-ts/dist/browser/oidc-client-ts.min.js'];
  if (settings.isEncrypted) scripts.push('secure-ls/dist/secure-ls.min.js');
  return startSinglePageApp(site, { accessSeconds, connect, settings, scripts });
}
