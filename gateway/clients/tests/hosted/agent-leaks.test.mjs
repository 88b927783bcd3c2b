// An `agent` key tries every tool and route, and each response is searched for every credential of the site.
//
// The steps build on each other: the browser that the tools have filled with credentials still runs during the walk.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { RARE, until } from '../program/commands.mjs';
import { startWorker } from '../support/worker.mjs';
import { refOf } from '../worker/agent-routes.mjs';
import { listen } from '../worker/hosting.mjs';
import { startLeakySite } from '../worker/leaky-site.mjs';
import { AgentClient, endBrowser } from './agent-client.mjs';
import { operationsOf, sendOperation } from './agent-walk.mjs';
import { Cdp } from './cdp.mjs';
import { LOCAL_SITES, startService } from './service.mjs';

const AGENT_OPERATIONS = ['callPageTools', 'fetchWithLogin', 'showHealth'];
/** A part of this length is too short for the redaction to recognize. */
const RANGE_BYTES = 8;
const CREDENTIAL_BYTES = 48;
let service, node, worker;

before(async () => {
  service = await startService(1);
  [node] = service.nodes;
  worker = await startWorker(service, { args: LOCAL_SITES });
});

after(async () => {
  await worker?.stop();
  await service?.stop();
});

const redirectTo = (url) => `/redirect?to=${encodeURIComponent(url)}`;

/** Addresses that would run a script, or show a response without its page. */
const otherSchemes = (site) => [
  'javascript:document.write(document.cookie+localStorage.auth)',
  'data:text/html,<script>document.write(opener.localStorage.auth)</script>',
  `view-source:${site.url}/issued`,
];

/** The ways in which an agent could read the body of a `fetch`. The site's own search covers Base64. */
function readingsOf({ body = '', encoding }) {
  const bytes = Buffer.from(body, encoding);
  const isArchive = bytes.toString('hex', 0, 2) === '1f8b';
  return [(isArchive ? gunzipSync(bytes) : bytes).toString('latin1'), Buffer.from(body, 'utf16le').toString('latin1')];
}

/** Another port of the shop, whose response is the session cookie. It honors `Range`. */
async function startRangeServer(t) {
  const server = createServer(({ headers }, response) => {
    const sid = /sid=(\w+)/.exec(headers.cookie)[1];
    const range = /bytes=(\d+)-(\d+)/.exec(headers.range ?? headers['request-range']);
    if (range) response.writeHead(206).end(sid.slice(Number(range[1]), Number(range[2]) + 1));
    else response.end(sid);
  });
  return (await listen(t, server)).port;
}

/** Asks for a credential in small parts, and joins them. `get` takes the request's headers. */
async function readInRanges(get, header) {
  let joined = '';
  for (let start = 0; start < CREDENTIAL_BYTES; start += RANGE_BYTES) {
    joined += await get({ [header]: `bytes=${start}-${start + RANGE_BYTES - 1}` });
  }
  return joined;
}

async function tryTools(t, { site, agent }) {
  const { list, used, call, fail } = await agent.connect(t);
  const open = (path) => call('open', { url: site.url + path });

  const form = await open('/form');
  await call('type', { ref: refOf(form, 'textbox "Item"'), text: 'tea' });
  await call('select', { ref: refOf(form, 'combobox "Size"'), values: ['L'] });
  await call('press', { key: 'Tab' });
  assert.match(await call('screenshot'), /image\/jpeg/);

  const page = await open('/print');
  assert.match(page, /Title: \[redacted]/);
  assert.match(await fail('screenshot'), /shows a credential/);
  assert.match(await fail('press', { key: 'Backspace' }), /shows a credential/);
  for (const offset of [0, 1, 30, 100]) await call('read', { offset });
  await call('tabs');
  await call('type', { ref: refOf(page, 'textbox "Token"'), text: 'other' });
  await fail('select', { ref: refOf(page, 'textbox "Token"'), values: ['other'] });
  assert.match(await call('click', { ref: refOf(page, 'link "Script"') }), /A dialog was accepted: .*\[redacted]/);
  await fail('click', { ref: refOf(page, 'link "Blob"') });
  await fail('read');
  await fail('screenshot');

  await open(redirectTo('/a/SID?b=SID'));
  for (const path of ['/api/session', '/rotate', '/rotate', '/compressed?as=gzip', '/issued', '/framed']) {
    assert.match(await open(path), /\[redacted]/, path);
    assert.match(await fail('screenshot'), /shows a credential/, path);
  }
  for (const url of otherSchemes(site)) {
    assert.match(await fail('open', { url }), /must begin with http/, url);
    await fail('open', { url: site.url + redirectTo(url) });
  }
  await fail('open', { url: site.url + redirectTo(`http://SID.other.test:${site.port}/SID`) });
  // The routes of browsers then have a tab with credentials to show.
  await open('/print');
  assert.deepEqual([...used].sort(), (await list()).sort(), 'this test must try every tool');
}

async function tryFetch({ site, agent, rangePort }) {
  async function send(url, more) {
    const { json } = await agent.fetch(url, more);
    agent.heard.push(...readingsOf(json));
    return json;
  }
  const get = (path, more) => send(site.url + path, more);

  const compressed = ['gzip', 'br', 'deflate', 'gzip&as=br'].map((encoding) => `/compressed?as=${encoding}`);
  for (const path of ['/api/session', '/rotate', '/rotate', '/issued', '/utf16?as=utf16le', ...compressed]) {
    assert.match((await get(path)).body, /\[redacted]/, path);
  }
  await get('/compressed?as=gzip', { method: 'HEAD' });
  assert.equal((await get('/compressed?as=zstd')).code, 'site_failed');
  for (const path of ['/archive', '/binary?sid', '/utf16?as=utf8']) {
    assert.equal((await get(path)).code, 'credential_shown', path);
  }
  for (const header of ['Range', 'Request-Range']) {
    const getRange = async (headers) => (await send(`http://shop.test:${rangePort}/`, { headers })).body;
    const joined = await readInRanges(getRange, header);
    agent.heard.push(joined);
    assert.match(joined, /\[redacted]/);
  }

  for (const url of otherSchemes(site)) assert.equal((await send(url)).code, 'invalid_request', url);
  const foreign = `http://SID.other.test:${site.port}/SID`;
  for (const url of ['/a/SID?b=SID', 'data:text/plain,SID', 'javascript:SID', foreign]) {
    for (const redirect of ['follow', 'manual']) await get(redirectTo(url), { redirect });
  }
}

/** What is wrong with the response to an `agent` key, if anything. */
function faultOf({ id, needs, isAdmin }, { status, code }) {
  let isRight = status >= 400 && status < 500;
  if (AGENT_OPERATIONS.includes(id)) isRight = ![401, 403, 404].includes(status);
  else if (needs === 'key') isRight = status === 403 && code === 'forbidden';
  else if (needs === 'nothing' && !isAdmin) isRight = true;
  return isRight ? [] : [`${id}: ${status} ${code}`];
}

/** The values for the parameters of paths. They name what exists, so that only the role explains a refusal. */
async function valuesOf({ tenant, agent, id }) {
  const { browsers } = await tenant.ok('GET browsers');
  const { revisions } = await tenant.ok('GET sessions/@shop/revisions');
  const version = Math.min(...revisions.map((revision) => revision.version));
  const month = new Date().toISOString().slice(0, 7);
  return { id, browser: browsers[0].id, key: agent.keyId, tenant: tenant.name, version, month };
}

async function tryRoutes(t, setting) {
  const { tenant, agent, id } = setting;
  const operations = await operationsOf(node);
  const values = await valuesOf(setting);
  const keys = [
    agent.key,
    (await tenant.newKey({ role: 'agent', prefix: 'sh*' })).key,
    (await tenant.ok(`POST sessions/${id}/keys`, { role: 'agent' })).key,
  ];
  async function send(origin, operation, how) {
    const response = await sendOperation(origin, operation, { key: agent.key, values, ...how });
    agent.heard.push(...response.heard);
    return response;
  }

  const faults = [];
  for (const operation of operations) {
    for (const key of keys) {
      for (const login of operation.path.includes('/sessions/{id}') ? [id, '@shop'] : [id]) {
        faults.push(...faultOf(operation, await send(node.http, operation, { key, values: { ...values, id: login } })));
      }
    }
    if (operation.needs === 'operator') faults.push(...faultOf(operation, await send(node.admin, operation)));
  }
  assert.deepEqual(faults, []);

  // These two take the key in their body.
  const headers = { 'PSP-Console': randomUUID(), Origin: node.http };
  for (const operation of operations.filter((it) => ['signIn', 'makeSignInLink'].includes(it.id))) {
    const statusWith = async (key) => (await send(node.http, operation, { headers, body: { key } })).status;
    assert.equal(await statusWith(agent.key), 403, operation.id);
    assert.ok((await statusWith(tenant.key)) < 300, operation.id);
  }
  assert.equal((await agent.fetch(setting.site.url)).json.status, 200, 'the key was valid throughout');
  t.diagnostic(`${operations.length} operations, with ${keys.length} keys`);
}

/** A member's key reads the same routes, and the same page through CDP. */
async function findAsMember(t, setting) {
  const { site, tenant, stored } = setting;
  const member = await tenant.newKey({ role: 'member' });
  const values = await valuesOf(setting);
  const reads = (await operationsOf(node)).filter((it) => it.method === 'GET' && it.needs === 'key' && !it.isEndless);
  const heard = [];
  for (const operation of reads) {
    heard.push(...(await sendOperation(node.http, operation, { key: member.key, values })).heard);
  }
  const found = site.leakedIn(heard);
  const hidden = stored.filter((credential) => !found.includes(credential));
  assert.deepEqual(hidden, [], 'routes give a member the first version, and the present one');

  const tab = await Cdp.tab((await member.connect('shop', { url: `${site.url}/issued` })).browserWSEndpoint);
  t.after(() => tab.close());
  const page = await until('the page has loaded', () => tab.evaluate('document.body?.innerText'));
  assert.deepEqual(site.leakedIn([page]), site.issued);
  t.diagnostic(`${found.length} credentials through routes, and all ${site.issued.length} through CDP`);
}

/** Without the product in between, the search finds a credential in each kind of body. */
async function findAtSite({ site, rangePort }) {
  const [sid] = site.issued;
  const get = (port, path, headers) =>
    fetch(`http://127.0.0.1:${port}${path}`, { headers: { Cookie: `sid=${sid}`, ...headers } });
  for (const path of ['/archive', '/binary?sid', '/compressed?as=br']) {
    const body = Buffer.from(await (await get(site.port, path)).arrayBuffer()).toString('base64');
    assert.deepEqual(site.leakedIn(readingsOf({ body, encoding: 'base64' })), [sid], path);
  }
  const misread = Buffer.from(sid).toString('utf16le');
  assert.deepEqual(site.leakedIn(readingsOf({ body: misread, encoding: 'utf8' })), [sid]);
  assert.equal(await readInRanges(async (headers) => (await get(rangePort, '/', headers)).text(), 'Range'), sid);
}

test('no tool and no route gives an agent key a credential', RARE, async (t) => {
  const site = await startLeakySite(t);
  const tenant = await service.newTenant();
  const id = await tenant.save('shop', site.newLogin());
  // Only the first version has these credentials.
  const stored = [...site.issued];
  const present = site.newLogin();
  stored.push(present.cookies.find(({ name }) => name === 'visible').value);
  await tenant.save('shop', present);
  await tenant.ok('PUT sessions/@shop/hosts', { hosts: ['shop.test'] });
  const agent = await AgentClient.create(tenant, 'shop');
  const setting = { site, tenant, id, stored, agent, rangePort: await startRangeServer(t) };
  t.after(() => endBrowser(tenant));

  async function step(name, attempt) {
    await t.test(name, async (t) => {
      await attempt(t);
      assert.deepEqual(site.leakedIn(agent.heard), []);
    });
  }
  await step('each tool', (t) => tryTools(t, setting));
  await step('fetch', () => tryFetch(setting));
  await step('each route', (t) => tryRoutes(t, setting));
  t.diagnostic(`${site.issued.length} credentials, searched for in ${agent.heard.length} texts`);

  await t.test("the log of calls and the worker's output have none either", async () => {
    const { status, text } = await tenant.send('GET sessions/@shop/calls');
    assert.match(`${status} ${text}`, /^200 .*"\/print/);
    assert.deepEqual(site.leakedIn([text, worker.output()]), []);
  });
  await t.test("control: the search finds them with a member's key", (t) => findAsMember(t, setting));
  await t.test('control: the search finds them in encoded bodies and in ranges', () => findAtSite(setting));
});
