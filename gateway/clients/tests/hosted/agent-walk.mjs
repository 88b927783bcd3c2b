// Sends a request to each route of a node's OpenAPI document, so that a test also covers later routes.
/* global AbortSignal */

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { request } from 'node:http';
import { text } from 'node:stream/consumers';

const METHODS = ['get', 'put', 'post', 'delete', 'patch'];
const RESPONSE_LIMIT_MS = 60_000;
const UPGRADE = {
  Connection: 'Upgrade',
  Upgrade: 'websocket',
  'Sec-WebSocket-Version': '13',
  'Sec-WebSocket-Key': randomBytes(16).toString('base64'),
};

/**
 * The operations of a node. `needs` is `key` for a tenant's API key, `nothing`, `operator` or `worker`. `isAdmin`
 * marks those that only the admin listener has, and `isEndless` WebSockets and event streams.
 */
export async function operationsOf(node) {
  const document = await (await fetch(`${node.http}/openapi.json`)).json();
  function describe(path, method, operation) {
    const [scheme = 'nothing'] = Object.keys((operation.security ?? document.security)[0] ?? {});
    const isSocket = '101' in operation.responses;
    return {
      id: operation.operationId,
      method: method.toUpperCase(),
      path,
      needs: scheme === 'bearer' ? 'key' : scheme,
      isAdmin: operation.servers?.every(({ url }) => url.includes('{admin}')) ?? false,
      hasBody: 'requestBody' in operation,
      isSocket,
      isEndless: isSocket || 'text/event-stream' in (operation.responses[200]?.content ?? {}),
    };
  }
  return Object.entries(document.paths).flatMap(([path, item]) =>
    METHODS.filter((method) => item[method]).map((method) => describe(path, method, item[method])),
  );
}

/** `values` has the parameters of paths by name, and `browser` for the `id` of a browser. Any other one is 1. */
function pathOf({ path }, values) {
  return path.replace('/browsers/{id}', '/browsers/{browser}').replace(/{(\w+)}/g, (_, name) => values[name] ?? 1);
}

/** Returns the `status`, the `code` of an error, and the headers and body as `heard`. */
export async function sendOperation(origin, operation, { key, values, body = {}, headers = {} }) {
  const { method, hasBody, isSocket } = operation;
  const sent = request(origin + pathOf(operation, values), {
    method,
    headers: {
      Authorization: `Bearer ${key}`,
      ...(hasBody && { 'Content-Type': 'application/json' }),
      ...(isSocket && UPGRADE),
      ...headers,
    },
    signal: AbortSignal.timeout(RESPONSE_LIMIT_MS),
  });
  sent.on('upgrade', (_, socket) => {
    socket.destroy();
    sent.emit('error', new Error(`${operation.id} has opened a WebSocket`));
  });
  const [response] = await once(sent.end(hasBody ? JSON.stringify(body) : undefined), 'response');
  const content = await text(response);
  return {
    status: response.statusCode,
    code: /"code":"(\w+)"/.exec(content)?.[1],
    heard: [response.rawHeaders.join('\n'), content],
  };
}
