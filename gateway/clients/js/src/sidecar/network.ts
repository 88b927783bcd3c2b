// Replaces ../network.ts in the bundle. Python carries the bytes of each HTTPS request, on a thread, so that the same
// certificate authorities and proxies hold as for its own requests. Plain HTTP has neither, and goes directly.

import { Remote } from './pipe.js';

export { unreachable } from '../network.js';

const PROBE_TIMEOUT_MS = 2_000;
const WITHOUT_BODY = [204, 205, 304];
/** The target of `_sharing/https.py`. */
const HTTPS = 0;

/** A part of a response: first its head, then its body in Base64. */
export interface Part {
  exchange: number;
  head?: { status: number; headers: [string, string][] };
  chunk?: string;
}

const receivers = new Map<number, (part: Part) => void>();
let lastExchange = 0;

export function receive(part: Part): void {
  receivers.get(part.exchange)?.(part);
}

/** Sends a request. It follows no redirect: the API key goes to named nodes only. */
export function reach(url: URL, init: RequestInit): Promise<Response> {
  if (url.protocol !== 'https:') return fetch(url, { ...init, redirect: 'manual' });
  const [python, exchange] = [new Remote(HTTPS, init.signal ?? undefined), ++lastExchange];
  const { method, headers } = init;
  const body = Buffer.from((init.body ?? '') as string).toString('base64');
  return new Promise((resolve, reject) => {
    const stream = new ReadableStream<Uint8Array>({
      start(controller) {
        receivers.set(exchange, ({ head, chunk = '' }) => {
          if (!head) return controller.enqueue(Buffer.from(chunk, 'base64'));
          const response = new Response(WITHOUT_BODY.includes(head.status) ? null : stream, head);
          resolve(Object.defineProperty(response, 'url', { value: url.href }));
        });
        python.call('send', { exchange, url: url.href, method, headers, body })
          .then(() => controller.close())
          .catch((error: Error) => {
            python.notify('abort', { exchange });
            controller.error(error);
            reject(error);
          })
          .finally(() => receivers.delete(exchange));
      },
    });
  });
}

/** Asks a node's `/readyz`, without a key. */
export async function isReady(node: string): Promise<boolean> {
  return (await reach(new URL(`${node}/readyz`), { method: 'HEAD', signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })).ok;
}
