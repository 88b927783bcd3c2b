// npm's oidc-provider on loopback. Its one page asks for an e-mail address, and for consent.

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import Provider from 'oidc-provider';
import { listen } from './proxy.mjs';

const FORM = `<form><label>E-mail <input name="email"></label>
  <button name="consent" value="yes">Allow</button> <button name="consent" value="no">Deny</button></form>`;

/** What the provider says of these addresses in place of `email_verified: true`. */
const VERIFICATIONS = { unverified: { email_verified: false }, entra: { xms_edov: true }, unknown: {} };

async function interact(provider, request, response) {
  const { email, consent } = Object.fromEntries(new URL(request.url, provider.issuer).searchParams);
  if (!consent) return response.writeHead(200, { 'Content-Type': 'text/html' }).end(FORM);
  if (consent === 'no')
    return provider.interactionFinished(request, response, { error: 'access_denied', error_description: 'no consent' });
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: email, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId: email }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
}

/** Starts it on another site than the console's. It answers after `register`. */
export async function startProvider() {
  let provider;
  const { url, stop } = await listen((request, response) => {
    if (!provider) return response.writeHead(503).end();
    if (request.url.startsWith('/interaction/')) return interact(provider, request, response);
    return provider.callback()(request, response);
  });
  const issuer = url.replace('127.0.0.1', 'localhost');
  function register(client) {
    provider = new Provider(issuer, {
      clients: [client],
      claims: { email: ['email', 'email_verified', 'xms_edov'] },
      cookies: { keys: [randomUUID()] },
      features: { devInteractions: { enabled: false } },
      jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
      pkce: { required: () => true },
      ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      findAccount: (_, email) => ({
        accountId: email,
        claims: () => ({ sub: email, email, ...(VERIFICATIONS[email.split('@')[0]] ?? { email_verified: true }) }),
      }),
    });
  }
  return { issuer, register, stop };
}
