// A person with a screen and a keyboard, and a site that asks for a password and a code.

import { execFile, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { promisify } from 'node:util';
import { until } from '../../../../chaos-tests/browser/cluster.mjs';
import { startRotatingSite } from '../support/rotating-site.mjs';

/** Starts an X server. */
export async function startDisplay() {
  const stdio = ['ignore', 'pipe', 'ignore'];
  const server = spawn('Xvfb', ['-displayfd', '1', '-noreset', '-screen', '0', '1280x900x24'], { stdio });
  await once(server, 'spawn');
  return { name: `:${String(await once(server.stdout, 'data')).trim()}`, stop: () => server.kill() };
}

/** Starts an X server with a window manager, which gives a new window the keyboard as a desktop does. */
export async function startDesktop(t) {
  const display = await startDisplay();
  const env = { ...process.env, DISPLAY: display.name };
  const manager = spawn('openbox', ['--sm-disable', '--startup', 'echo'], { env, stdio: ['ignore', 'pipe', 'ignore'] });
  t.after(() => manager.kill());
  t.after(display.stop);
  await once(manager, 'spawn');
  await once(manager.stdout, 'data');
  return display;
}

/** A page tells the site when a click has reached it: from then on, it gets the keys. The answer may be a link. */
export const page = (body) => `<!doctype html><link rel=icon href=data:,>${body}<script>
onclick = async () => {
  document.querySelector('input')?.focus();
  const link = await (await fetch('/clicked?' + location.pathname)).text();
  if (link) location = link;
};</script>`;

/** Moves to /read at the second reading of its localStorage: by then, the first has arrived. */
const WATCHED = `<script>let reads = 0;
Storage.prototype.getItem = function (name) {
  if (name === 'note' && ++reads > 1) history.replaceState(null, '', '/read');
  return this[name] ?? null;
};</script>`;

/**
 * Starts `shop`, a rotating site, and its pages for signing in at `url`. The password is asked for at id.localhost.
 * /note?TEXT sets a cookie and localStorage at any host, and /large/ more sessionStorage than can be saved.
 * The methods are what the person does.
 */
export async function startPerson(t, display) {
  const shop = await startRotatingSite('cookies', 'shop.localhost');
  const code = String(randomInt(100_000, 1_000_000));
  let clicked, link;
  const server = createServer(async (request, response) => {
    const [path, query] = request.url.split('?');
    const show = (body, cookies = []) =>
      response.writeHead(200, { 'Content-Type': 'text/html', 'Set-Cookie': cookies }).end(page(body));
    if (path === '/clicked') {
      response.end(link);
      [clicked, link] = [query, undefined];
    } else if (path === '/') {
      response.writeHead(302, { Location: `${at('id')}/password`, 'Set-Cookie': 'guest=1' }).end();
    } else if (path === '/note') show(`<script>localStorage.note = '${query}'</script>`, [`note=${query}`]);
    else if (path === '/watched') show(WATCHED);
    else if (query === 'password=wrong') response.writeHead(302, { Location: `${at('shop')}/denied` }).end();
    else if (path === '/denied') show('Wrong password', ['refresh=anonymous; HttpOnly']);
    else if (path.startsWith('/large/')) show('<script>sessionStorage.a = "x".repeat(2e6)</script>', ['large=1']);
    else if (query === 'password=sesame') {
      show(`<form action=${at('shop')}/done><input name=code autocomplete=one-time-code></form>`, ['sso=1; HttpOnly']);
    } else if (query === `code=${code}`) {
      const { headers } = await fetch(`${shop.url.replace('shop.localhost', '127.0.0.1')}/api/login`);
      show('Welcome<script>sessionStorage.tab = "in-the-tab"</script>', headers.getSetCookie());
    } else show('<form action=/code><input type=password name=password></form>');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const at = (host) => `http://${host}.localhost:${server.address().port}`;
  t.after(shop.stop);
  t.after(() => server.close().closeAllConnections());

  const act = (...words) => promisify(execFile)('xdotool', words, { env: { ...process.env, DISPLAY: display.name } });
  const sees = (path) => {
    clicked = undefined;
    return until(`the window shows ${path}`, async () => {
      await act('mousemove', '300', '500', 'click', '1');
      return clicked === path;
    });
  };
  const fills = async (path, text) => {
    await sees(path);
    await act('type', text);
    await act('key', 'Return');
  };
  return {
    shop,
    at,
    url: at('shop'),
    sees,
    /** For other servers that show `page`. */
    noteClick: (path) => void (clicked = path),
    typesWithoutClick: (text) => act('type', text),
    typesAddress: (url) => act('key', 'ctrl+l', 'sleep', '1', 'type', `${url}\n`),
    givesPassword: (password = 'sesame') => fills('/password', password),
    givesCode: () => fills('/code', code),
    closesWindow: () => act('key', 'ctrl+shift+w'),
    // The menu gives no sign when it is open.
    quitsBrowser: () => act('key', 'alt+f', 'sleep', '1', 'key', 'x'),
    visits(url, path = new URL(url).pathname) {
      link = url;
      return sees(path);
    },
  };
}
