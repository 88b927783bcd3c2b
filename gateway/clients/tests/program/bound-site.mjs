// A site with Device Bound Session Credentials. It shows "Bound" once the browser has registered its key.

import { execFileSync } from 'node:child_process';
import { X509Certificate, createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:https';

const ATTRIBUTES = 'Path=/; Secure; HttpOnly';
/** A machine without a TPM needs keys in software. */
const FEATURES = 'DeviceBoundSessions,EnableBoundSessionCredentialsSoftwareKeysForManualTesting';

/** `flags` make Chromium trust the site, and bind its session. */
export async function startBoundSite(t) {
  const make = 'req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=bank.localhost';
  const pem = execFileSync('openssl', make.split(' '), { stdio: 'pipe' });
  let registered;
  const registration = new Promise((resolve) => (registered = resolve));
  const server = createServer({ key: pem, cert: pem }, async (request, response) => {
    response.setHeader('Set-Cookie', `auth=1; Max-Age=600; ${ATTRIBUTES}`);
    if (request.url === '/register') {
      const credentials = [{ type: 'cookie', name: 'auth', attributes: ATTRIBUTES }];
      const scope = { include_site: false };
      const session = { session_identifier: '1', refresh_url: '/register', scope, credentials };
      response.end(JSON.stringify(session), registered);
    } else if (request.url === '/') {
      response.setHeader('Secure-Session-Registration', '(ES256);path="/register";challenge="1"');
      response.end('<!doctype html><body><script>fetch("/wait").then(() => document.body.append("Bound"))</script>');
    } else {
      await registration;
      response.end();
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const key = new X509Certificate(pem).publicKey.export({ type: 'spki', format: 'der' });
  const trust = `--ignore-certificate-errors-spki-list=${createHash('sha256').update(key).digest('base64')}`;
  return { url: `https://bank.localhost:${server.address().port}`, flags: `${trust} --enable-features=${FEATURES}` };
}
