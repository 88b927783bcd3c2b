// The hosts that `psp-edge login` reports, which the console proposes as the login's allowed hosts.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after, before, test } from 'node:test';
import { RARE, start } from './program/commands.mjs';
import { startOwnChrome } from './program/own-chrome.mjs';
import { page, startDisplay, startPerson } from './program/person.mjs';
import { startCluster } from './support/cluster.mjs';
import { proxyFor } from './support/commands.mjs';
import { startPages } from './support/pages.mjs';

const UNTIL = ['--until', 'text=Welcome'];
let cluster, display;

before(async () => {
  [cluster, display] = await Promise.all([startCluster(1), startDisplay()]);
  Object.assign(process.env, cluster.env, { DISPLAY: display.name });
});

after(async () => {
  display?.stop();
  await cluster?.stop();
});

/** `shop` signs in at `id`. The pages load from further hosts, and so does /inbox, which is no part of the sign-in. */
async function startShop(t, person) {
  const redirect = (response, Location, cookie = []) =>
    void response.writeHead(302, { Location, 'Set-Cookie': cookie });
  const { at } = await startPages(t, {
    '/clicked': (_, request) => person?.noteClick(request.url.split('?')[1]),
    '/': (at, request, response) => redirect(response, `${at('id')}/password`),
    '/password'(at, { method }, response) {
      if (method === 'POST') return redirect(response, `${at('shop')}/orders`);
      return page(`<img src="${at('logo')}/logo"><form method=post><input type=password name=word></form>`);
    },
    '/orders'(at, request, response) {
      response.setHeader('Set-Cookie', 'sid=ada; HttpOnly');
      const socket = `<script>new WebSocket('${at('chat').replace('http', 'ws')}/socket')</script>`;
      return `<script src="${at('cdn')}/app.js"></script>${socket}Welcome`;
    },
    '/inbox': (at) => page(`<script>setInterval(() => fetch('${at('letters')}/new'), 200)</script>`),
  });
  return { url: at('shop'), inbox: `${at('mail')}/inbox` };
}

async function assertProposed(name) {
  const headers = { Authorization: `Bearer ${cluster.env.PSP_API_KEY}` };
  const response = await fetch(`${cluster.env.PSP_ENDPOINT}/api/v2/sessions/@${name}/hosts`, { headers });
  const { allowed, proposed } = await response.json();
  const hosts = proposed.filter(({ reason }) => reason === 'sign_in').map(({ host }) => host);
  assert.deepEqual(hosts.sort(), ['cdn.localhost', 'chat.localhost', 'id.localhost', 'logo.localhost']);
  assert.equal(allowed, null);
}

test('a login reports the hosts of its sign-in, and none of a mailbox in its window', RARE, async (t) => {
  const person = await startPerson(t, display);
  const { url, inbox } = await startShop(t, person);
  const name = randomUUID();
  const login = start(t, ['login', name, url, ...UNTIL]);
  await login.says(/Log in in the window/);
  await person.sees('/password');
  await person.typesAddress(inbox);
  await person.sees('/inbox');
  await person.typesAddress(url);
  await person.givesPassword();
  await login.ends(0);
  await assertProposed(name);
});

test("--in reports the hosts of its sign-in, and none of the person's tabs", RARE, async (t) => {
  const { url, inbox } = await startShop(t);
  const chrome = await startOwnChrome(t);
  const [own] = chrome.context.pages();
  await own.goto(inbox);
  const name = randomUUID();
  const login = start(t, ['login', name, url, ...UNTIL, '--in', 'chrome'], { env: chrome.env });
  await chrome.allows(login);
  const tab = await chrome.newTab([own], /password/);
  await tab.fill('[type=password]', 'sesame');
  // The window may close before the key is released.
  await tab.press('[type=password]', 'Enter').catch(() => {});
  await login.ends(0);
  await assertProposed(name);
});

test('a cluster without the route causes no warning', RARE, async (t) => {
  const person = await startPerson(t, display);
  const { url } = await startShop(t, person);
  let reports = 0;
  const PSP_ENDPOINT = await proxyFor(t, cluster.env.PSP_ENDPOINT, (request, pass) => {
    if (!request.url.endsWith('/hosts')) return pass();
    reports++;
    return { status: 404, body: JSON.stringify({ code: 'route_not_found', error: 'No such route' }) };
  });
  const login = start(t, ['login', randomUUID(), url, ...UNTIL], { env: { PSP_ENDPOINT } });
  await login.says(/Log in in the window/);
  await person.givesPassword();
  assert.doesNotMatch(await login.ends(0, /Saved shop\.localhost/), /warning|route/);
  assert.equal(reports, 1);
});
