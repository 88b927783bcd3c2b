// The client that all tests of a worker share.

import { members } from '../errors.js';
import { playwrightVersion } from '../forms.js';
import { identityOf } from '../identity.js';
import { Sharing } from '../sharing/index.js';
import { Transport } from '../transport.js';
import type { Identity } from '../types.js';
import { WHOLE } from '../whole.js';

interface Client {
  transport: Transport;
  sharing: Sharing;
}

let client: Client | undefined;
const warned = new Set<string>();

function warn(warning: string): void {
  process.emitWarning(warning, 'PSPWarning');
}

/** For a warning about the settings, which each test would repeat. */
export function warnOnce(warning: string): void {
  if (!warned.has(warning)) warn(warning);
  warned.add(warning);
}

/** Connects at the first call, because a test without a login needs no cluster. */
export function connected(): Client {
  if (client) return client;
  const transport = new Transport({});
  transport.proxyWarnings().forEach(warn);
  const warnAbout = (name: string, warnings: string[]) => warnings.forEach((it) => warn(`Session "${name}": ${it}`));
  client = { transport, sharing: new Sharing({ transport, playwrightVersion, warn: warnAbout }) };
  return client;
}

/** Returns nothing for a login that cannot be loaded, which `use` reports. */
export function storedIdentity(name: string): Promise<Identity | undefined> {
  const loading = connected().transport.send({ method: 'GET', name, query: { format: 'playwright', ...WHOLE } });
  return loading.then(
    ({ text }) => identityOf(members(text)),
    () => undefined,
  );
}
