// Preloaded into the tests' workers, so that no traffic of Chromium leaves this machine: names in `.test` resolve to
// 127.0.0.1, and others do not resolve. The worker itself handles `localhost` and its subdomains.
// The file NAMES_LOG gets each name that is looked up.

import dns from 'node:dns/promises';
import { appendFileSync } from 'node:fs';

async function resolve(host) {
  if (process.env.NAMES_LOG) appendFileSync(process.env.NAMES_LOG, `${host}\n`);
  if (host.endsWith('.test')) return ['127.0.0.1'];
  throw Object.assign(new Error(`${host} is not a name of the tests`), { code: 'ENOTFOUND' });
}

dns.lookup = async (host) => (await resolve(host)).map((address) => ({ address, family: 4 }));
Object.assign(dns.Resolver.prototype, { resolve4: resolve, resolve6: async () => [] });
