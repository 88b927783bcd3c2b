// Reaches a node, directly or through a proxy, and says why that has failed.

import { get as httpGet } from 'node:http';
import { get as httpsGet } from 'node:https';
import { PROXY_LOGIN, PSPError } from './errors.js';
import { TunnelError, fetchThrough, proxyFor } from './proxies.js';

const UNTRUSTED = /SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)|CERT_UNTRUSTED|INVALID_CA/;
const NO_TLS = /ERR_SSL_(WRONG_VERSION|PACKET_LENGTH)/;
/** Failures before a connection existed: the node has seen nothing of the request. */
const NOT_SENT = [/^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|bad port)$|CERT/, UNTRUSTED, NO_TLS];
const ADVICE: [RegExp, string][] = [
  [UNTRUSTED, 'The certificate is of an unknown authority: start Node.js with its PEM file in NODE_EXTRA_CA_CERTS.'],
  [/ALTNAME/, 'The certificate is for another host: use a name that it has.'],
  [/CERT_(HAS_EXPIRED|NOT_YET)/, 'The certificate is not valid now: renew it, or correct the clock of this machine.'],
  [NO_TLS, 'This port does not speak TLS: use http://, or the right port.'],
  [/answered 407/, PROXY_LOGIN],
  [/answered 5/, 'The proxy cannot reach the node: check PSP_ENDPOINT, or add its host to NO_PROXY.'],
];
/** The default limit of nginx. */
const LARGE_BODY = 1024 * 1024;
const PROBE_TIMEOUT_MS = 2_000;

/** Clients share the connections through the proxy. */
let shared: { proxy: string; fetch: ReturnType<typeof fetchThrough> } | undefined;

/** Sends a request. It follows no redirect: the API key goes to named nodes only. */
export async function reach(url: URL, init: RequestInit): Promise<Response> {
  const proxy = proxyFor(url);
  if (!proxy) return fetch(url, { redirect: 'manual', ...init });
  if (shared?.proxy !== proxy.href) shared = { proxy: proxy.href, fetch: fetchThrough(proxy) };
  return (await shared.fetch)(url, { redirect: 'manual', ...init });
}

/** Asks a node's `/readyz`, without a key. */
export async function isReady(node: string): Promise<boolean> {
  const [url, signal] = [new URL(`${node}/readyz`), AbortSignal.timeout(PROBE_TIMEOUT_MS)];
  if (proxyFor(url)) return (await reach(url, { method: 'HEAD', signal })).ok;
  // With `fetch`, an address that drops packets would keep the process alive for 10 s, even after an abort.
  return new Promise((resolve, reject) => {
    const request = (url.protocol === 'https:' ? httpsGet : httpGet)(url, { agent: false, signal }, (response) => {
      resolve(response.resume().statusCode === 200);
    });
    request.on('error', reject).on('socket', (socket) => socket.unref());
  });
}

/** The error for a request without a whole answer. */
export function unreachable(node: string, failure: unknown, timeoutMs: number, bodyBytes = 0): PSPError {
  if (failure instanceof PSPError) return failure;
  const { name, cause } = failure as { name?: string; cause?: NodeJS.ErrnoException };
  const isSilent = name === 'TimeoutError' || name === 'AbortError';
  const why = isSilent ? `silent for ${timeoutMs} ms` : (cause?.code ?? cause?.message ?? 'failed');
  const isUnsent = cause instanceof TunnelError || cause instanceof AggregateError || cause?.syscall === 'connect' ||
    cause?.message.includes('before secure TLS') === true || NOT_SENT.some((pattern) => pattern.test(why));
  const proxy = proxyFor(new URL(node));
  const advice = ADVICE.find(([pattern]) => pattern.test(why))?.[1] ?? (cause instanceof TunnelError
    ? 'Check HTTPS_PROXY, or add the host of the node to NO_PROXY.'
    : 'Check PSP_ENDPOINT, and that the cluster runs.');
  const size = !isUnsent && bodyBytes > LARGE_BODY ? ` A proxy may refuse a body of ${bodyBytes} bytes.` : '';
  const message = `No answer from ${node}${proxy ? ` through the proxy ${proxy.host}` : ''} (${why}). ${advice}${size}`;
  const status = cause instanceof TunnelError && cause.status === 407 ? 407 : undefined;
  return new PSPError(message, { code: 'unreachable', status, outcomeUnknown: !isUnsent });
}
