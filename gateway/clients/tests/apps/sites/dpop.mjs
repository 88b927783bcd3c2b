// `oidc-client-ts` with DPoP. The provider binds the refresh token to a key in IndexedDB that no script can export.

import { startOidcClient } from '../support/oidc-client.mjs';
import { PROVIDER_STEPS } from '../support/pages.mjs';

const lifetime = 4;

export default {
  kind: 'a key that cannot be exported',
  needs: ['oidc'],
  lifetime,
  isPortable: false,
  steps: PROVIDER_STEPS,
  start: (site) => startOidcClient(site, { accessSeconds: lifetime, hasDpop: true }),
};
