// Chooses the environment's proxy for a node, and opens tunnels through it.

import { type IncomingMessage, type RequestOptions, request as httpRequest } from 'node:http';
import { request as httpsRequest } from 'node:https';
import { BlockList, type Socket, isIP } from 'node:net';
import { unescape } from 'node:querystring';
import { connect as connectTls } from 'node:tls';

const CONNECT_TIMEOUT_MS = 10_000;
const LOOPBACK = ['localhost', '127.0.0.0/8', '::1'];

/** No tunnel was opened, so the node has seen nothing of the request. */
export class TunnelError extends Error {
  constructor(message: string, readonly status?: number) {
    super(message);
  }
}

const bare = (host: string) => host.replace(/[[\]]|\.$/g, '');

/** Whether an entry of NO_PROXY names a node. An entry that cannot be understood names none. */
function covers(entry: string, node: URL): boolean {
  const host = bare(node.hostname);
  if (entry === '*' || (entry === '<local>' && !/[.:]/.test(host))) return true;
  const address = entry.replace(/^(https|all):\/\/|\/$/g, '');
  const [, name = address, port] = /^(\[.*\]|[^:]*):(\d+)$/.exec(address) ?? [];
  if (port !== undefined && port !== (node.port || '443')) return false;
  if (!isIP(host)) return `.${host}`.endsWith(`.${bare(name).replace(/^\*?\.?/, '')}`);
  if (name.endsWith('.*')) return host.startsWith(name.replace(/(\.\*)+$/, '.'));
  const [family, length] = isIP(host) === 6 ? ['ipv6', 128] as const : ['ipv4', 32] as const;
  const [, network = '', bits = length] = /^([^/]*)(?:\/(\d+))?$/.exec(bare(name)) ?? [];
  if (isIP(network) !== isIP(host) || Number(bits) > length) return false;
  const range = new BlockList();
  range.addSubnet(network, Number(bits), family);
  return range.check(host, family);
}

/** The proxy for a node. A node without TLS has none, because the proxy would see the key. */
export function proxyFor(node: URL, env = process.env, warn?: (warning: string) => void): URL | undefined {
  const general = env.all_proxy ?? env.ALL_PROXY ?? '';
  const address = ((env.https_proxy ?? env.HTTPS_PROXY) || (/^socks/i.test(general) ? '' : general)).trim();
  if (!address || node.protocol !== 'https:') return undefined;
  const exceptions = (env.no_proxy ?? env.NO_PROXY ?? '').toLowerCase().split(/[\s,;"']+/);
  if ([...LOOPBACK, ...exceptions].some((entry) => covers(entry, node))) return undefined;
  const url = address.includes('://') ? address : `http://${address}`;
  if (/^https?:\/\/[^/?#]+\/?$/i.test(url) && URL.canParse(url)) return new URL(url);
  // Release 0.9.0 ignored every proxy, so this is no error. The value is not shown, because it may hold a password.
  warn?.('HTTPS_PROXY (or ALL_PROXY) is no HTTP proxy, so the client connects directly. Write it as ' +
    'http://HOST:PORT, with a percent-encoded USER:PASSWORD@ if it needs one, or add the nodes to NO_PROXY.');
  return undefined;
}

/** Connects to HOST:PORT through a proxy. `toProxy` is a TCP connection to it, if the caller has made one. */
export function openTunnel(proxy: URL, target: string, toProxy?: Socket): Promise<Socket> {
  const credentials = Buffer.from(unescape(`${proxy.username}:${proxy.password}`)).toString('base64');
  const headers = { Host: target, ...(proxy.username && { 'Proxy-Authorization': `Basic ${credentials}` }) };
  // By default, the proxy's certificate would be checked for the name in `Host`.
  const servername = isIP(bare(proxy.hostname)) ? '' : proxy.hostname;
  const isSecure = proxy.protocol === 'https:';
  const send = isSecure ? httpsRequest : httpRequest;
  const createConnection: RequestOptions['createConnection'] = (_, done) => {
    if (!isSecure) return toProxy;
    // Node.js 26 gives up a request whose connection has unread bytes, such as those of a quick proxy's handshake.
    const secured = connectTls({ socket: toProxy, host: bare(proxy.hostname), servername });
    secured.once('error', (failure: Error) => { done(failure, secured); });
    secured.once('secureConnect', () => { done(null, secured); });
    return undefined;
  };
  const route = toProxy ? { createConnection } : { agent: false };
  return new Promise((resolve, reject) => {
    const request = send(proxy.origin, { method: 'CONNECT', path: target, headers, servername, ...route });
    const limit = setTimeout(() => {
      reject(new TunnelError('timed out'));
      request.destroy();
      toProxy?.destroy();
    }, CONNECT_TIMEOUT_MS);
    request.on('error', (failure: NodeJS.ErrnoException) => {
      clearTimeout(limit);
      reject(new TunnelError(failure.code ?? failure.message));
    });
    request.on('connect', ({ statusCode = 0 }: IncomingMessage, socket: Socket, head: Buffer) => {
      clearTimeout(limit);
      if (statusCode >= 200 && statusCode < 300) {
        socket.unshift(head);
        resolve(socket);
      } else {
        socket.destroy();
        reject(new TunnelError(`the proxy answered ${statusCode}`, statusCode));
      }
    });
    request.end();
  });
}

/** A `fetch` through a proxy. The errors of undici's own ProxyAgent do not tell whether a request has left. */
export async function fetchThrough(proxy: URL): Promise<(url: URL, init: RequestInit) => Promise<Response>> {
  const undici = await import('undici');
  const startTls = undici.buildConnector({ timeout: CONNECT_TIMEOUT_MS });
  const dispatcher = new undici.Agent({
    connect(options, done) {
      const host = isIP(options.hostname) === 6 ? `[${options.hostname}]` : options.hostname;
      openTunnel(proxy, `${host}:${options.port || '443'}`)
        .then((httpSocket) => { startTls({ ...options, httpSocket }, done); })
        .catch((failure: unknown) => { done(failure as Error, null); });
    },
  });
  // The Response of undici 6 lacks only newer methods, which the package does not call.
  return (url, init) => undici.fetch(url, { ...(init as object), dispatcher }) as Promise<Response>;
}
