// A site whose login is a cookie, an entry in localStorage and a record in IndexedDB.
//
// /login logs in. / reports which parts of the login the browser has. Both delay the `load` event until their script
// is done, so that a tool needs no more than to open them. Like most real sites, they keep their database open.

import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

/** The parts of a login. The last five are values in IndexedDB. */
export const PARTS = ['cookies', 'localStorage', 'IndexedDB', 'Date', 'Map', 'Set', 'Uint8Array', 'BigInt'];

const page = (script, visit) => `<!doctype html><link rel="icon" href="data:,"><script type="module">
const result = (request) => new Promise((resolve, reject) => {
  request.onsuccess = request.oncomplete = () => resolve(request.result);
  request.onerror = () => reject(request.error);
});
const token = 'caf\\u00e9 \\ud83d\\ude00 "quoted"';
const kept = [];
try {
  ${script}
} finally {
  await fetch('/done?${visit}', { method: 'POST', body: JSON.stringify(kept) });
}
</script><img src="/wait?${visit}">`;

const LOGIN = `
  localStorage.token = token;
  const opening = indexedDB.open('shop', 3);
  opening.onupgradeneeded = () => opening.result.createObjectStore('users', { keyPath: 'id' });
  window.database = await result(opening);
  const writing = database.transaction('users', 'readwrite');
  writing.objectStore('users').put({
    id: 1, name: 'Ada', since: new Date(86400000), cart: new Map([['tea', 2]]), roles: new Set(['buyer']),
    key: new Uint8Array([0, 128, 255]), points: 2n ** 70n,
  });
  await result(writing);`;

const CHECK = `
  if (localStorage.token === token) kept.push('localStorage');
  if ((await indexedDB.databases()).length > 0) {
    window.database = await result(indexedDB.open('shop', 3));
    const user = await result(database.transaction('users').objectStore('users').get(1));
    const found = {
      IndexedDB: user.name === 'Ada',
      Date: user.since instanceof Date && user.since.getTime() === 86400000,
      Map: user.cart instanceof Map && user.cart.get('tea') === 2,
      Set: user.roles instanceof Set && user.roles.has('buyer'),
      Uint8Array: user.key instanceof Uint8Array && user.key.join() === '0,128,255',
      BigInt: user.points === 2n ** 70n,
    };
    kept.push(...Object.keys(found).filter((part) => found[part]));
  }`;

/** Starts the site. `visits` gets a list for each request of `/`: the parts of the login that the visitor had. */
export async function startSite(host = '127.0.0.1') {
  const secret = randomUUID();
  const visits = [];
  const pages = [];
  const server = createServer(async (request, response) => {
    const [path, number] = request.url.split('?');
    if (path === '/wait') {
      await pages[number].done;
      response.end();
    } else if (path === '/done') {
      pages[number].kept.push(...JSON.parse(await text(request)));
      pages[number].finish();
      response.end();
    } else if (path === '/' || path === '/login') {
      const cookies = (request.headers.cookie ?? '').split('; ');
      const visit = { kept: cookies.includes(`login=${secret}`) && cookies.includes('theme=dark') ? ['cookies'] : [] };
      visit.done = new Promise((resolve) => (visit.finish = resolve));
      if (path === '/') visits.push(visit.kept);
      else response.setHeader('Set-Cookie', [`login=${secret}; HttpOnly; SameSite=Lax; Max-Age=86400`, 'theme=dark']);
      response.setHeader('Content-Type', 'text/html').setHeader('Cache-Control', 'no-store');
      response.end(page(path === '/' ? CHECK : LOGIN, pages.push(visit) - 1));
    } else {
      response.writeHead(404).end();
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const stop = () => {
    server.close();
    server.closeAllConnections();
  };
  return { url: `http://${host}:${server.address().port}`, secret, visits, stop };
}
