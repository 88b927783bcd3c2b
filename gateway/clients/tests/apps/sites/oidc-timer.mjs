// `oidc-client-ts` with its defaults.

import { startOidcClient } from '../support/oidc-client.mjs';
import { PROVIDER_STEPS } from '../support/pages.mjs';

const lifetime = 4;

export default {
  kind: 'a refresh token in sessionStorage, on a timer',
  needs: ['oidc'],
  lifetime,
  needsSessionStorage: true,
  steps: PROVIDER_STEPS,
  start: (site) => startOidcClient(site, { accessSeconds: lifetime, timerSeconds: lifetime / 2 }),
};
