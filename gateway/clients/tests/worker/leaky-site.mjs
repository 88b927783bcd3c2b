// A shop that reveals its credentials in many ways. `issued` has each one that it has ever given out.

import { randomBytes } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { brotliCompressSync, deflateSync, gzipSync } from 'node:zlib';
import { listen } from './hosting.mjs';

const COMPRESSORS = { gzip: gzipSync, br: brotliCompressSync, deflate: deflateSync, zstd: (body) => body };
const FORM = `<title>Order</title><form method="post" action="/orders/0123456789abcdef0123?from=form">
  <label>Item <input name="item"></label><label>Size <select name="size"><option>S<option>L</select></label>
  <button onclick="return confirm('Really?')">Buy</button></form><a href="/help" target="_blank">Help</a>`;
/** It has one token only in memory, and puts a new one into its storage. */
const PRINTING = `<pre></pre><input aria-label="Token"><script>
  function tokens(path) {
    const request = new XMLHttpRequest();
    request.open('GET', path, false);
    request.send();
    return request.response;
  }
  sessionStorage.x = tokens('/new');
  const all = [document.cookie, localStorage.auth, sessionStorage.x, JSON.parse(tokens('/api/session')).accessToken];
  document.querySelector('pre').textContent = all.flatMap((it) => [it, btoa(it), it.slice(-20)]).join(' and ');
  document.title = document.querySelector('input').value = sessionStorage.x;
  history.replaceState(null, '', '/print/' + sessionStorage.x);
  const link = (name, href) => document.body.append(Object.assign(document.createElement('a'), { href, text: name }));
  link('Script', 'javascript:alert(localStorage.auth)');
  link('Blob', URL.createObjectURL(new Blob([localStorage.auth], { type: 'text/plain' })));
</script>`;

/** Starts the shop at `shop.test`. Each `newLogin` gives the state of a further login. */
export async function startLeakySite(t) {
  const [issued, requests] = [[], []];
  const issue = () => issued[issued.push(randomBytes(24).toString('hex')) - 1];
  const server = createServer(async (request, response) => {
    const { pathname: path, searchParams: query } = new URL(request.url, 'http://site');
    const { method, headers } = request;
    const body = await text(request);
    requests.push({ method, path, headers, body });
    const sid = /sid=(\w+)/.exec(headers.cookie)?.[1];
    const send = (type, content) => response.setHeader('Content-Type', type).end(content);
    const html = (content) => send('text/html', `<!doctype html><link rel="icon" href="data:,"><body>${content}`);
    const routes = {
      '/form': () => html(FORM),
      '/help': () => html('<script>alert("Welcome")</script>Ada at /help'),
      '/print': () => html(PRINTING),
      '/new': () => send('text/plain', issue()),
      '/api/session': () => send('application/json', JSON.stringify({ user: 'ada', accessToken: issue(), id: sid })),
      '/issued': () => html(issued.join('<p>')),
      '/framed': () => html('<iframe src="/issued"></iframe>'),
      '/rotate': () => response.setHeader('Set-Cookie', `sid=${issue()}; Path=/; HttpOnly`).end(`Was ${sid}`),
      '/theme': () => response.setHeader('Set-Cookie', 'theme=dark; Path=/').end(),
      '/logout': () => response.setHeader('Set-Cookie', 'sid=; Path=/; Max-Age=0').end(),
      '/redirect': () => {
        const location = query.get('to').replace('SID', sid);
        response.writeHead(Number(query.get('status') ?? 302), { Location: location }).end();
      },
      '/compressed': () => {
        const encodings = query.getAll('as');
        const content = encodings.reduce((bytes, as) => COMPRESSORS[as](bytes), Buffer.from(`Yours: ${sid}`));
        response.writeHead(200, { 'Content-Encoding': encodings.join(', '), 'X-Echo': sid }).end(content);
      },
      '/utf16': () => send('text/plain; charset=utf-16le', Buffer.from(`Yours: ${sid}`, query.get('as'))),
      '/archive': () => send('application/gzip', gzipSync(sid)),
      '/binary': () => send('image/png', Buffer.from(`\xff\x00${query.has('sid') ? sid : ''}`, 'latin1')),
      '/bomb': () => response.setHeader('Content-Encoding', 'gzip').end(gzipSync(Buffer.alloc(2 ** 25))),
      '/large': () => response.end(Buffer.alloc(2 ** 23)),
    };
    if (routes[path]) routes[path]();
    else html(`<h1>${sid ? 'Ada' : 'A guest'} at ${path.slice(0, 7)} ${body}</h1>`);
  });
  const { port } = await listen(t, server);
  const url = `http://shop.test:${port}`;
  const cookie = (name, httpOnly) => ({ name, value: issue(), domain: 'shop.test', path: '/', httpOnly });
  const newLogin = () => ({
    cookies: [cookie('sid', true), cookie('visible', false)],
    origins: [{ origin: url, localStorage: [{ name: 'auth', value: JSON.stringify({ access: issue() }) }] }],
  });

  /** The credentials of which these texts have 16 characters, also in Base64. */
  function leakedIn(texts) {
    const all = texts.join('\n');
    const decoded = (all.match(/[\w+/]{20,}/g) ?? []).map((run) => Buffer.from(run, 'base64').toString('latin1'));
    const searched = [all, ...decoded].join('\n');
    const partsOf = (value) => Array.from({ length: value.length - 15 }, (_, at) => value.slice(at, at + 16));
    return issued.filter((value) => partsOf(value).some((part) => searched.includes(part)));
  }

  return { url, port, issued, requests, newLogin, leakedIn };
}
