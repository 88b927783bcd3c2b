// Passes a node's request into a sandbox. The response is parsed and rebuilt, so that the sandbox chooses no header
// that a user's browser would act on.

import { type IncomingMessage, request as httpRequest } from 'node:http';
import type { Socket } from 'node:net';
import { pipeline } from 'node:stream/promises';
import { activityHeaders } from './activity.js';
import { type Call, HttpError, headersLike, readJson, splice } from './http.js';

const REQUEST_HEADERS =
  /^(content-length|psp-(viewer|options)|mcp-(protocol-version|method|name)|sec-websocket-(key|version))$/;
const UPGRADE = { Connection: 'Upgrade', Upgrade: 'websocket' };
/** Otherwise a sandbox that refuses an upload would close the connection before its response is read. */
const KEEP_ALIVE = { Connection: 'keep-alive' };
const ERROR_STATUSES = [400, 404, 409, 410, 429];
const MAX_ERROR_CHARACTERS = 1_000;

/** Sends the request on a new connection. Returns a successful response, and throws any other. */
export async function ask(connection: Socket, path: string, call: Call): Promise<IncomingMessage> {
  const { request, response, socket } = call;
  const headers = { ...headersLike(request, REQUEST_HEADERS), ...(socket ? UPGRADE : KEEP_ALIVE) };
  const sent = httpRequest({ method: request.method, path, headers, createConnection: () => connection });
  // The gateway bounds the wait.
  response.once('close', () => connection.destroy());
  if (request.socket.destroyed) sent.destroy();
  const reply = await new Promise<IncomingMessage>((resolve, reject) => {
    sent.on('error', reject).once('response', resolve).once('upgrade', (upgraded, _, head) => {
      connection.unshift(head);
      resolve(upgraded);
    });
    if (socket) sent.end();
    else request.pipe(sent);
  });
  const { statusCode = 0 } = reply;
  if (statusCode === (socket ? 101 : 200)) return reply;
  const { error } = await readJson(reply);
  const text = typeof error === 'string' ? error.slice(0, MAX_ERROR_CHARACTERS) : 'The browser has failed.';
  throw new HttpError(ERROR_STATUSES.includes(statusCode) ? statusCode : 502, text);
}

/** Passes on the result of `ask`. */
export async function passOn(reply: IncomingMessage, { request, response, socket }: Call): Promise<void> {
  if (socket) {
    response.writeHead(101, { ...UPGRADE, ...headersLike(reply, /^sec-websocket-accept$/) }).flushHeaders();
    return splice(socket, reply.socket);
  }
  const type = request.url?.includes('/downloads/') ? 'application/octet-stream' : 'application/json';
  const headers = { 'Content-Type': type, ...headersLike(reply, /^content-length$/), ...activityHeaders(reply) };
  // If the response is closed already, `pipeline` fails and leaves its source open.
  await pipeline(reply, response.writeHead(200, headers)).finally(() => reply.destroy());
}
