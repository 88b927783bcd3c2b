// A site of a few pages that a test writes itself, at any host below localhost.

import { once } from 'node:events';
import { createServer } from 'node:http';

/** Each page is a function of `at`, the request and the response, and returns its text. Other paths are empty. */
export async function startPages(t, pages) {
  const server = createServer(async (request, response) => {
    const { pathname } = new URL(request.url, 'http://localhost');
    response.setHeader('Content-Type', pathname.endsWith('.js') ? 'text/javascript' : 'text/html');
    response.end(await pages[pathname]?.(at, request, response));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const at = (host) => `http://${host}.localhost:${server.address().port}`;
  return { at };
}
