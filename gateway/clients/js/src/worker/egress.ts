// A sandbox's only way to websites: a SOCKS5 proxy (RFC 1928) for TCP. Unlike an HTTP proxy, it parses none of the
// traffic, and its refusal cannot be mistaken for a site's response.

import { once } from 'node:events';
import { type LookupFunction, type Socket, connect, isIP } from 'node:net';
import { openTunnel, proxyFor } from '../proxies.js';
import { ignore } from '../tabs.js';
import { type Policy, SMTP_PORT } from './addresses.js';
import type { AllowedHosts } from './allowed-hosts.js';
import { splice } from './http.js';
import { type Dial, type Endpoint, type LoginProxy, authorityOf } from './login-proxy.js';
import type { Resolve } from './names.js';

const CONNECT_TIMEOUT_MS = 30_000;
const MAX_PENDING = 256;
const [VERSION, CONNECT, NO_AUTHENTICATION] = [5, 1, 0];
const ADDRESS_TYPE = { ipv4: 1, name: 3 };
const REPLY = { connected: 0, refused: 2, unreachable: 4 };

const reply = (code: number) => Buffer.from([VERSION, code, 0, ADDRESS_TYPE.ipv4, 0, 0, 0, 0, 0, 0]);

/** Chromium writes each message of the handshake in one piece, and then waits for the reply. */
async function nextMessage(client: Socket, signal: AbortSignal): Promise<Buffer> {
  const [message] = (await once(client.resume(), 'data', { signal })) as [Buffer];
  client.pause();
  return message;
}

/** Chromium sends IP addresses as names, too. */
function parseRequest(message: Buffer): Endpoint {
  const [version, command, , type, length = 0] = message;
  const host = message
    .toString('latin1', 5, 5 + length)
    .toLowerCase()
    .replace(/\.$/, '');
  const isValid = version === VERSION && command === CONNECT && type === ADDRESS_TYPE.name && /^[\w.:-]+$/.test(host);
  if (!isValid) throw new Error('unsupported SOCKS request');
  return { host, port: message.readUInt16BE(5 + length) };
}

/** Connects only to the given addresses: a second lookup of the name could return others. */
async function connectTo({ host, port }: Endpoint, addresses: string[], signal: AbortSignal): Promise<Socket> {
  const proxy = proxyFor(new URL(`https://${authorityOf({ host, port })}`));
  const [preferred = ''] = addresses.toSorted((one, other) => isIP(one) - isIP(other));
  if (proxy) return openTunnel(proxy, authorityOf({ host: preferred, port }));
  const lookup: LookupFunction = (_name, _options, done) =>
    setImmediate(() =>
      done(
        null,
        addresses.map((address) => ({ address, family: isIP(address) })),
      ),
    );
  const site = connect({ host, port, lookup, autoSelectFamily: true, autoSelectFamilyAttemptTimeout: 1_000 });
  await once(site, 'connect', { signal }).catch((error: unknown) => {
    site.destroy();
    throw error;
  });
  return site;
}

/** Connects by a worker's rules: to a site, or to a login's proxy. */
export function dialer(admits: Policy, resolve: Resolve): Dial {
  return async (endpoint, signal) => {
    const addresses = (await resolve(endpoint.host)).filter((address) => admits({ ...endpoint, address }));
    if (addresses.length === 0) return undefined;
    signal.throwIfAborted();
    return (await connectTo(endpoint, addresses, signal)).on('error', ignore);
  };
}

/** What applies to the connections of one sandbox. */
export interface EgressRules {
  dial: Dial;
  /** With it, no connection goes to a site directly, and the worker resolves no site's name. */
  proxy?: LoginProxy;
  allowedHosts: AllowedHosts;
  /** Called for each connection, with the verdict of `allowedHosts`. */
  onHost: (host: string, isAllowed: boolean) => void;
  /** Called when the worker's own rules refuse an address. */
  onRefusal: (destination: string) => void;
}

/** The proxy of one sandbox. */
export class Egress {
  /** The connections that are being made. A client can leave before that ends, and so evade its limit of sockets. */
  #pending = 0;
  /** The host of each client that has named an allowed one. */
  readonly #hosts = new Map<Socket, string>();

  constructor(private readonly rules: EgressRules) {}

  /** Closes the connections to hosts that are no longer allowed, also those that are still being made. */
  closeDisallowed(): void {
    for (const [client, host] of this.#hosts) if (!this.rules.allowedHosts.allows(host)) client.destroy();
  }

  /** Serves one connection. It never throws. */
  async serve(client: Socket): Promise<void> {
    if (this.#pending >= MAX_PENDING) return void client.destroy();
    this.#pending++;
    const closed = new AbortController();
    const limit = setTimeout(() => client.destroy(), CONNECT_TIMEOUT_MS).unref();
    client.once('close', () => {
      clearTimeout(limit);
      this.#hosts.delete(client);
      closed.abort();
    });
    try {
      await nextMessage(client, closed.signal);
      client.write(Buffer.from([VERSION, NO_AUTHENTICATION]));
      const endpoint = parseRequest(await nextMessage(client, closed.signal));
      // The list comes before the lookup, because a name alone can carry data to a DNS server.
      const isAllowed = this.rules.allowedHosts.allows(endpoint.host);
      this.rules.onHost(endpoint.host, isAllowed);
      if (isAllowed && !client.destroyed) this.#hosts.set(client, endpoint.host);
      const site = isAllowed && (await this.#open(endpoint, closed.signal));
      if (!site) {
        if (isAllowed) this.rules.onRefusal(authorityOf(endpoint));
        return void client.end(reply(REPLY.refused)).resume();
      }
      clearTimeout(limit);
      client.write(reply(REPLY.connected));
      splice(client, site.setNoDelay());
    } catch {
      client.end(reply(REPLY.unreachable)).resume();
    } finally {
      this.#pending--;
    }
  }

  async #open(site: Endpoint, signal: AbortSignal): Promise<Socket | undefined> {
    const { dial, proxy } = this.rules;
    if (!proxy) return dial(site, signal);
    return site.port === SMTP_PORT ? undefined : proxy.open(site, dial, signal);
  }
}
