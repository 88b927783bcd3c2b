// A real node behind a relay that notes how each load of a login went.

import { once } from 'node:events';
import http from 'node:http';
import { startCluster } from './cluster.mjs';

/** `GET /loads` at `url` gives the statuses since its last call. `?` marks a load with `If-None-Match`. */
export async function startRelay() {
  const cluster = await startCluster(1);
  const { PSP_ENDPOINT: node, PSP_API_KEY: key } = cluster.env;
  const loads = [];
  const server = http.createServer((request, response) => {
    const { method, url, headers } = request;
    if (url === '/loads') return response.end(loads.splice(0).join(' '));
    const passed = http.request(node, { method, path: url, headers }, (answer) => {
      const isLoad = method === 'GET' && url.includes('format=');
      if (isLoad) loads.push(`${headers['if-none-match'] ? '?' : ''}${answer.statusCode}`);
      answer.pipe(response.writeHead(answer.statusCode, answer.rawHeaders));
    });
    request.pipe(passed.on('error', () => response.destroy()));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const stop = async () => {
    server.close().closeAllConnections();
    await cluster.stop();
  };
  return { url: `http://127.0.0.1:${server.address().port}`, node, key, stop };
}
