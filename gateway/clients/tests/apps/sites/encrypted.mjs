// `oidc-client-ts` keeps its user in `secure-ls`, so no stored value resembles a token.

import { startOidcClient } from '../support/oidc-client.mjs';
import { PROVIDER_STEPS } from '../support/pages.mjs';

const lifetime = 4;

export default {
  kind: 'a refresh token that is encrypted in storage',
  needs: ['oidc'],
  lifetime,
  steps: PROVIDER_STEPS,
  start: (site) => startOidcClient(site, { accessSeconds: lifetime, isEncrypted: true }),
};
