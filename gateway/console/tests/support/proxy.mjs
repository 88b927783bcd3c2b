// A load balancer on loopback: each request goes to the next node that takes a connection. Streams pass as they come.
// With CONSOLE_DIST=folder it serves that build in place of the embedded one, so a change needs no new server.

import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer, request as send } from 'node:http';
import { connect } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';

/** The server's content security policy. A test compares the two. */
export const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; " +
  "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

const TYPES = new Map([
  ['console.js', 'text/javascript'],
  ['console.css', 'text/css'],
  ['icon.svg', 'image/svg+xml'],
]);

/** Serves on a free port of loopback until `stop` is called. */
export async function listen(handler, onUpgrade) {
  const server = createServer(handler).listen(0, '127.0.0.1');
  // Node would close an idle connection after 5 s, although the answers that pass through announce a minute.
  server.keepAliveTimeout = 0;
  if (onUpgrade) server.on('upgrade', onUpgrade);
  await once(server, 'listening');
  return { url: `http://127.0.0.1:${server.address().port}`, stop: () => server.close().closeAllConnections() };
}

async function serveBuild(request, response, kind) {
  const name = request.url.slice('/console/'.length);
  const type = TYPES.get(name);
  const text = await readFile(join(process.env.CONSOLE_DIST, type ? name : 'index.html'), 'utf8');
  response.writeHead(200, {
    'Content-Type': `${type ?? 'text/html'}; charset=utf-8`,
    'Content-Security-Policy': POLICY,
  });
  response.end(type ? text : text.replace('data-console="tenant"', `data-console="${kind}"`));
}

async function connectToAny(targets, first) {
  for (let tried = 0; tried < targets.length; tried += 1) {
    const { hostname, port } = new URL(targets[(first + tried) % targets.length]);
    const socket = connect(port, hostname);
    if (await once(socket, 'connect').catch(() => false)) return socket;
  }
  return undefined;
}

/** Balances over the URLs in `targets`; an answer's `X-Target` has the index. `kind` is `tenant` or `operator`. */
export function startProxy(targets, kind) {
  let turn = 0;
  async function upgrade({ url, headers }, client) {
    client.on('error', () => undefined);
    const socket = await connectToAny(targets, turn++);
    if (!socket) return client.destroy();
    if (client.destroyed) return socket.destroy();
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
    socket.write(`GET ${url} HTTP/1.1\r\n${lines.join('')}\r\n`);
    pipeline(client, socket, client, () => undefined);
  }
  return listen(async (request, response) => {
    // As a browser's proxy, it stands for any host name.
    request.url = request.url.replace(/^http:\/\/[^/]+/, '');
    if (process.env.CONSOLE_DIST && /^\/console($|[/?])/.test(request.url)) return serveBuild(request, response, kind);
    const fail = () => (response.headersSent ? response.destroy() : response.writeHead(502).end('Bad Gateway'));
    const socket = await connectToAny(targets, turn++);
    if (!socket) return fail();
    const target = targets.findIndex((url) => url.endsWith(`:${socket.remotePort}`));
    const { method, url: path, headers } = request;
    const forwarded = send({ method, path, headers, createConnection: () => socket }, (answer) => {
      // `pipeline` throws if the client has left meanwhile.
      if (response.destroyed) return void socket.destroy();
      response.writeHead(answer.statusCode, [...answer.rawHeaders, 'X-Target', target]).flushHeaders();
      pipeline(answer, response, () => undefined);
    });
    response.once('close', () => socket.destroy());
    request.pipe(forwarded.on('error', fail));
  }, upgrade);
}
