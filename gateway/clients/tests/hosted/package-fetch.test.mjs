// The method `fetch` of both packages, with an `agent` key, a real node and a real worker.
// python/tests/test_hosted.py has Python's side of the tests with scripted nodes.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { after, before, test } from 'node:test';
import { PSP } from '../../js/dist/index.js';
import { ALWAYS, until } from '../program/commands.mjs';
import { folderWith, proxyFor } from '../support/commands.mjs';
import { run } from '../support/programs.mjs';
import { deadNode, node } from '../support/scripted-node.mjs';
import { listen, startHosting } from '../worker/hosting.mjs';

const { AbortController, FormData, Headers, URLSearchParams } = globalThis;
const SECRET = '8f1c6b0d4e2a97535a7c0e9b3d61f428';
/** It is no UTF-8, and nearly fills a request. */
const BYTES = Buffer.alloc(750_000, 'ff00fe', 'hex');
const POST = { method: 'POST', body: 'tea' };
let hosting, worker;

before(async () => {
  hosting = await startHosting();
  worker = await hosting.addWorker({ args: ['--allow', '127.0.0.1'] });
});

after(async () => {
  await worker?.stop();
  await hosting?.cluster.stop();
});

/** A shop, its login with allowed hosts, and an `agent` key. `orders` has the body of each request for /order. */
async function startShop(t) {
  const orders = [];
  const server = createServer(async (request, response) => {
    const { method, url: target, headers } = request;
    const body = await buffer(request);
    const [, route, argument] = target.split(/[/?]/);
    if (route === 'order') orders.push(String(body));
    if (route === 'order' && argument === 'drop') return request.socket.destroy();
    if (route === 'status') return response.writeHead(Number(argument), { 'X-Shop': 'open' }).end();
    if (route === 'moved') return response.writeHead(302, { Location: '/orders' }).end();
    if (route === 'bytes') return response.end(body);
    if (route === 'latin') return response.setHeader('Content-Type', 'text/plain; charset=latin1').end('ö', 'latin1');
    const { cookie, 'content-type': type, 'x-note': note } = headers;
    const echo = { method, target, type, note, body: String(body), cookie, isLoggedIn: cookie === `sid=${SECRET}` };
    response.setHeader('Content-Type', 'application/json').end(JSON.stringify(echo));
  });
  const url = `http://shop.test:${(await listen(t, server)).port}`;
  const cookies = [{ name: 'sid', value: SECRET, domain: 'shop.test', path: '/', httpOnly: true }];
  const name = await hosting.store({ cookies, origins: [] });
  await hosting.call('PUT', `sessions/@${name}/hosts`, { hosts: ['shop.test'] });
  const { key: apiKey, role } = await hosting.psp.createKey(name, { role: 'agent' });
  assert.equal(role, 'agent');
  return { url, name, apiKey, orders };
}

/** A way to the real node that notes each request. With `losesResponses`, it breaks the connection afterwards. */
async function startWay(t, { losesResponses = false } = {}) {
  const requests = [];
  const url = await proxyFor(t, hosting.cluster.env.PSP_ENDPOINT, async (request, pass) => {
    requests.push(`${request.method} ${request.url}`);
    const response = await pass();
    return losesResponses ? undefined : response;
  });
  return { url, requests };
}

const endLogin = (name) => hosting.psp.report(name, { site: 'shop.test', status: 'needs_login' });

test('JavaScript gets a standard response, and makes no other call', ALWAYS, async (t) => {
  const { url, name, apiKey } = await startShop(t);
  const way = await startWay(t);
  const warnings = [];
  const psp = new PSP({ endpoint: way.url, apiKey, onWarning: (warning) => warnings.push(warning) });
  const send = (path, options) => psp.fetch(name, url + path, options);
  const echo = async (options) => (await send('/', { method: 'POST', ...options })).json();

  const moved = await psp.fetch(name, new URL('/moved', url));
  assert.ok(moved instanceof Response && moved.ok && moved.redirected);
  assert.deepEqual([moved.url, moved.clone().url, moved.needsLogin], [`${url}/orders`, `${url}/orders`, undefined]);
  const { isLoggedIn, cookie } = await moved.json();
  assert.ok(isLoggedIn && !cookie.includes(SECRET));
  const manual = await send('/moved', { redirect: 'manual' });
  assert.deepEqual([manual.status, manual.headers.get('Location'), manual.redirected], [302, '/orders', false]);
  for (const status of [204, 304, 429, 503, 999]) {
    const response = await send(`/status/${status}`);
    const seen = [response.status, response.ok, response.headers.get('x-shop'), await response.text()];
    assert.deepEqual(seen, [status, status === 204, 'open', '']);
  }
  assert.equal(await (await send('/latin')).text(), 'ö');

  const text = await echo({ method: 'patch', body: 'größer', headers: new Headers({ 'X-Note': 'now' }) });
  assert.deepEqual([text.method, text.body, text.note], ['PATCH', 'größer', 'now']);
  assert.equal((await echo({ body: '{}', headers: { 'Content-Type': 'application/json' } })).type, 'application/json');
  const form = await echo({ body: new URLSearchParams({ item: 'green tea' }) });
  assert.deepEqual([form.type, form.body], ['application/x-www-form-urlencoded;charset=UTF-8', 'item=green+tea']);
  const fields = new FormData();
  fields.set('file', new Blob(['figures']));
  const parts = await echo({ body: fields });
  assert.ok(parts.body.includes('figures') && parts.body.includes(parts.type.split('boundary=')[1]));
  assert.ok(BYTES.equals(await (await send('/bytes', { method: 'PUT', body: BYTES })).bytes()));

  await assert.rejects(psp.fetch(name, 'http://other.test/'), { code: 'host_not_allowed', message: /other\.test/ });
  await assert.rejects(echo({ body: 'x'.repeat(2 ** 20) }), { code: 'body_too_large', message: /smaller body/ });
  assert.deepEqual(warnings, []);
  await endLogin(name);
  const notice = await until('the response asks for a person', async () => (await send('/')).needsLogin);
  assert.match(notice, /needs a person for shop\.test.*\/console\/logins\//);
  assert.deepEqual(warnings, [`Session "${name}": ${notice}`]);
  await hosting.call('DELETE', `sessions/@${name}/hosts`);
  await assert.rejects(send('/'), { code: 'hosts_required', outcomeUnknown: false });
  assert.deepEqual([...new Set(way.requests)], [`POST /api/v2/sessions/@${name}/fetch`]);
});

const PYTHON_CALLS = `
import asyncio, sys, warnings
from psp_edge import PSP, AsyncPSP, PSPError

warnings.simplefilter("error")
name, url = sys.argv[1:]
psp = PSP()

moved = psp.fetch(name, url + "/moved")
assert (moved.url, moved.status, moved.ok, moved.needs_login) == (url + "/orders", 200, True, None), moved
assert moved.json()["isLoggedIn"] and "${SECRET}" not in moved.text
manual = psp.fetch(name, url + "/moved", follow_redirects=False)
assert (manual.status, manual.ok, manual.headers["Location"]) == (302, False, "/orders")
assert psp.fetch(name, url + "/status/503").status == 503
assert psp.fetch(name, url + "/latin").text == "ö"
assert psp.fetch(name, url + "/bytes", method="PUT", content=b"\\xff\\0").content == b"\\xff\\0"
form = psp.fetch(name, url + "/?a=1", method="post", params={"b": 2}, data={"item": "green tea"}).json()
assert (form["target"], form["body"]) == ("/?a=1&b=2", "item=green+tea")
assert form["type"] == "application/x-www-form-urlencoded"
sent = asyncio.run(AsyncPSP().fetch(name, url, method="POST", headers={"X-Note": "now"}, json=[1])).json()
assert (sent["type"], sent["note"], sent["body"], sent["isLoggedIn"]) == ("application/json", "now", "[1]", True)
try:
    psp.fetch(name, "http://other.test/")
except PSPError as error:
    print(error.code)
`;
const PYTHON_NOTICE = `
import sys
from psp_edge import PSP

print("Field:", PSP().fetch(*sys.argv[1:]).needs_login)
`;
const PYTHON_ORDERS = `
import asyncio, sys
from psp_edge import PSP, AsyncPSP, PSPError

for fetch in (PSP().fetch, lambda *given, **more: asyncio.run(AsyncPSP().fetch(*given, **more))):
    try:
        fetch(*sys.argv[1:], method="POST", content="tea")
    except PSPError as error:
        print(error.code, error.outcome_unknown)
`;

function runPython(t, script, { endpoint, apiKey, name, url }) {
  const env = { PSP_ENDPOINT: String(endpoint), PSP_API_KEY: apiKey, PYTHONUTF8: '1' };
  return run(['python', '-c', script, name, url], { cwd: folderWith(t), env });
}

test('Python gets a response in both clients, and makes no other call', ALWAYS, async (t) => {
  const way = await startWay(t);
  const shop = { ...(await startShop(t)), endpoint: way.url };
  assert.equal(await runPython(t, PYTHON_CALLS, shop), 'host_not_allowed\n');
  await endLogin(shop.name);
  await until('the browser knows', async () => (await hosting.psp.fetch(shop.name, shop.url)).needsLogin);
  const output = await runPython(t, PYTHON_NOTICE, shop);
  assert.match(output, /Field: The login needs a person/);
  assert.match(output, /PSPWarning: .*needs a person/);
  assert.deepEqual([...new Set(way.requests)], [`POST /api/v2/sessions/@${shop.name}/fetch`]);
});

test('a request whose response is lost reaches the site once', ALWAYS, async (t) => {
  const { url, name, apiKey, orders } = await startShop(t);
  const losing = await startWay(t, { losesResponses: true });
  const working = await startWay(t);
  const dead = await deadNode(t);
  const cases = [
    { code: 'unreachable', endpoint: [dead.url, losing.url, working.url], url: `${url}/order` },
    { code: 'site_failed', endpoint: [dead.url, working.url, losing.url], url: `${url}/order/drop` },
  ];
  for (const { code, endpoint, url } of cases) {
    const expected = { code, outcomeUnknown: true, message: /may have acted on the request/ };
    await assert.rejects(new PSP({ endpoint, apiKey }).fetch(name, url, POST), expected);
    assert.deepEqual(orders.splice(0), ['tea']);
    assert.equal(await runPython(t, PYTHON_ORDERS, { endpoint, apiKey, name, url }), `${code} True\n`.repeat(2));
    assert.deepEqual(orders.splice(0), ['tea', 'tea']);
  }
});

const SITE = 'https://shop.example/';
const FETCHED = { status: 200, body: { url: SITE, status: 201, headers: {}, body: 'done', encoding: 'utf8' } };
const refusal = (status, code) => ({ status, body: { code, error: 'No' } });
const clientOf = (nodes, options) => new PSP({ endpoint: nodes.map(({ url }) => url), apiKey: 'key', ...options });

test('another node is tried only if nothing was sent', async (t) => {
  for (const response of [refusal(503, 'unavailable'), refusal(429, 'too_many_requests')]) {
    const nodes = [await node(t, response), await node(t, FETCHED)];
    assert.equal((await clientOf(nodes).fetch('shop', SITE, POST)).status, 201);
  }
  const ofProxy = (status) => ({ status, text: 'No' });
  const failures = [refusal(500, 'internal'), refusal(502, 'browser_failed'), refusal(504, 'timeout')];
  for (const response of [...failures, refusal(403, 'credential_shown'), ofProxy(503), 'reset', 'cut']) {
    const nodes = [await node(t, response), await node(t, FETCHED)];
    await assert.rejects(clientOf(nodes).fetch('shop', SITE), { outcomeUnknown: true });
    assert.deepEqual([nodes[0].requests.length, nodes[1].requests.length], [1, 0], JSON.stringify(response));
  }
});

test('a slow request is neither timed out nor raced, and a signal ends the wait', async (t) => {
  const nodes = [await node(t, FETCHED, 'hang'), await node(t, FETCHED)];
  const psp = clientOf(nodes, { timeoutMs: 100 });
  const controller = new AbortController();
  const { signal } = controller;
  await psp.fetch('shop', SITE, { signal });
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
  setTimeout(() => controller.abort(), 1_500);
  await assert.rejects(psp.fetch('shop', SITE, { signal }), { name: 'AbortError' });
  assert.deepEqual(nodes[1].requests, []);
});

test('wrong arguments are refused without their values, and a redacted header name is dropped', async (t) => {
  const only = await node(t, { status: 200, body: { ...FETCHED.body, headers: { 'x-[redacted]': 'a', b: 'c' } } });
  const psp = clientOf([only]);
  const mistakes = [
    ['/orders', {}, /whole URL/],
    [SITE, { body: 'tea' }, /GET request cannot have a body/],
    [SITE, { method: 'POST', body: { item: 'tea' } }, /`body` is of type Object/],
    [SITE, { headers: { Authorization: 'secret\nline' } }, /^(?!.*secret).*`headers` is invalid/s],
    [SITE, { credentials: 'include' }, /no option "credentials"/],
  ];
  for (const [url, options, message] of mistakes) {
    await assert.rejects(psp.fetch('shop', url, options), { code: 'invalid_argument', message });
  }
  assert.deepEqual(only.requests, []);
  assert.deepEqual([...(await psp.fetch('shop', SITE, { body: null })).headers], [['b', 'c']]);
});
