// Sends one HTTP request through the worker's egress proxy, and follows no redirect.
//
// Playwright's `context.request` is not used, because it buffers and decompresses a body without any limit.

import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type IncomingMessage, request as httpRequest } from 'node:http';
import { type Socket, isIP } from 'node:net';
import { type SecureContext, connect as connectTls, createSecureContext, rootCertificates } from 'node:tls';
import type { SiteRequest } from '../../../sharing/adapter.js';
import { ignore } from '../../../tabs.js';
import { POLICY_FILE } from '../../bubblewrap.js';
import { openSocksTunnel } from '../../login-proxy.js';
import { dial } from '../outside.js';

const EGRESS_PROXY = new URL('socks5://worker');
/** Chromium's limit. */
const MAX_HEADER_BYTES = 256 * 1024;
let secureContext: SecureContext | undefined;

/** Trusts the authorities of `--ca`, too, as the browser does. */
function loadAuthorities(): SecureContext {
  const { CACertificates: added } = JSON.parse(readFileSync(POLICY_FILE, 'utf8')) as { CACertificates: string[] };
  const pems = added.map((der) => new X509Certificate(Buffer.from(der, 'base64')).toString());
  return createSecureContext(pems.length > 0 ? { ca: [...rootCertificates, ...pems] } : {});
}

async function connect(url: URL, signal: AbortSignal): Promise<Socket> {
  const [host, isSecure] = [url.hostname.replace(/^\[|]$/g, ''), url.protocol === 'https:'];
  const socket = dial('egress').on('error', ignore);
  signal.addEventListener('abort', () => socket.destroy());
  await openSocksTunnel(socket, EGRESS_PROXY, { host, port: Number(url.port || (isSecure ? 443 : 80)) }).catch(() => {
    socket.destroy();
    throw new Error(`Cannot connect to ${url.host}: it is unreachable, or has a private address.`);
  });
  if (!isSecure) return socket;
  secureContext ??= loadAuthorities();
  const secured = connectTls({ socket, host, servername: isIP(host) ? undefined : host, secureContext });
  // Node.js 26 gives up a request whose connection has unread bytes, such as those of a quick site's handshake.
  await once(secured.on('error', ignore), 'secureConnect', { signal });
  return secured;
}

/** Returns with the response's headers. The signal ends the connection, also while the body is read. */
export async function send({ url, method, headers, body }: SiteRequest, signal: AbortSignal): Promise<IncomingMessage> {
  const address = new URL(url);
  const connection = await connect(address, signal);
  const length = body ? { 'content-length': body.length } : {};
  const request = httpRequest({
    method,
    path: address.pathname + address.search,
    headers: { host: address.host, ...headers, ...length },
    maxHeaderSize: MAX_HEADER_BYTES,
    createConnection: () => connection,
  });
  request.on('error', ignore).end(Buffer.from(body, 'latin1'));
  const [response] = (await once(request, 'response', { signal })) as [IncomingMessage];
  return response.on('error', ignore);
}
