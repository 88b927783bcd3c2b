// The gateway's side of a real worker's tunnel, so that a test chooses each offer and request. The leases are real: a
// scripted worker gets them from the node, and all other requests of the real worker go on to that node.

import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import { join } from 'node:path';
import { PassThrough, pipeline } from 'node:stream';
import { json, text } from 'node:stream/consumers';
import { clearInterval, setInterval } from 'node:timers';
import { WebSocketServer, createWebSocketStream } from '../../js/node_modules/ws/wrapper.mjs';
import { ScriptedWorker } from '../hosted/scripted-worker.mjs';
import { leaseOf } from '../hosted/service.mjs';
import { startHosting } from './hosting.mjs';

const STATUS_INTERVAL_MS = 2_000;
const ignore = () => undefined;

/** The tab group of an API key. */
export const groupOf = (key) => createHash('sha256').update(key).digest('hex').slice(0, 16);

/** Starts a node and a worker, which gets these options of `addWorker`. */
export async function startScriptedGateway({ args, env } = {}) {
  const hosting = await startHosting();
  const { PSP_ENDPOINT: node } = hosting.cluster.env;
  const workerKey = readFileSync(join(hosting.cluster.folder, 'secrets/worker-key'), 'utf8').trim();
  const scripted = await ScriptedWorker.start({ http: node }, workerKey, '');
  let tunnel, polling;

  /** Sends a request such as `GET /status` to the worker. */
  async function send(line, body, headers) {
    const [method, path] = line.split(' ');
    const stream = tunnel.request({ ':method': 'CONNECT', ':authority': 'worker' }).on('error', ignore);
    const request = http.request({ method, path, headers, createConnection: () => stream });
    const [response] = await once(request.end(typeof body === 'string' ? body : JSON.stringify(body)), 'response');
    const content = await text(response).finally(() => stream.close());
    return { status: response.statusCode, headers: response.headers, text: content, json: JSON.parse(content || '{}') };
  }

  /** The worker's reports of hosts. Unlike the cluster's list, they also have the hosts that are allowed. */
  const reports = [];
  async function noteReport(request) {
    const session = /^\/api\/v2\/sessions\/([^/]+)\/hosts$/.exec(request.url)?.[1];
    if (!session) return;
    reports.push({ session, ...(await json(request.pipe(new PassThrough()))) });
  }

  const server = http.createServer((request, response) => {
    noteReport(request).catch(ignore);
    const passed = http.request(node + request.url, { method: request.method, headers: request.headers }, (reply) => {
      // `pipeline` throws if the worker has closed its connection meanwhile.
      if (response.destroyed) return void reply.destroy();
      response.writeHead(reply.statusCode, reply.headers).flushHeaders();
      pipeline(reply, response, ignore);
    });
    request.pipe(passed.on('error', () => response.destroy()));
  });
  new WebSocketServer({ server }).on('connection', (socket) => {
    const createConnection = () => createWebSocketStream(socket).on('error', ignore);
    tunnel = http2.connect('http://worker', { createConnection }).on('error', ignore);
    const poll = () => void send('GET /status').catch(ignore);
    clearInterval(polling);
    polling = setInterval(poll, STATUS_INTERVAL_MS);
    poll();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const endpoint = `http://127.0.0.1:${server.address().port}`;
  const worker = await hosting.addWorker({ args, env: { ...env, PSP_ENDPOINT: endpoint } });

  /** Starts a browser for a login. `offer` repeats its offer, with other fields. `reported` lists hosts. */
  async function lease(t, name, fields) {
    const id = leaseOf(await hosting.call('POST', `sessions/@${name}/connect`, {}));
    const { token, session, purpose } = scripted.leases.get(id);
    const below = (line, ...rest) => send(line.replace(' ', ` /browsers/${id}`), ...rest);
    const offer = (more) => below('PUT ', { token, session, purpose, ...more });
    const close = () => below('DELETE /groups/0000000000000000');
    const reported = (kind) => reports.filter((it) => it.session === session).flatMap((it) => it[kind]);
    t.after(close);
    return { send: below, offer, close, reported, admitted: await offer(fields) };
  }

  async function stop() {
    await worker.stop();
    clearInterval(polling);
    scripted.stop();
    server.close().closeAllConnections();
    await hosting.cluster.stop();
  }

  return { hosting, worker, send, lease, stop };
}
