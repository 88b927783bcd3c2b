// The npm package against scripted servers: what it sends, when it tries again, and what its errors say.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { PSP, PSPError, SessionNotFoundError, VersionMismatchError } from '../js/dist/index.js';
import { ETAG, deadNode, node } from './support/scripted-node.mjs';

const KEY = 'psp_secret';
const STATE = { cookies: [], origins: [] };
const CREATED = { status: 201, headers: ETAG, body: { id: 'id' } };
const FOUND = { status: 200, headers: ETAG, body: STATE };
const refused = (status, code, wait = '0') =>
  ({ status, headers: { 'Retry-After': wait }, body: { code, error: 'No' } });

const client = (nodes, options) =>
  new PSP({ endpoint: nodes.map(({ url }) => url).join(' , '), apiKey: KEY, ...options });
const failure = (promise) => promise.then(() => assert.fail('it succeeded'), (error) => error);

test('a save names its format and sends an idempotency key', async (t) => {
  const only = await node(t, CREATED);
  const saved = await client([only]).save('Shop', STATE);
  assert.deepEqual(saved, { id: 'id', created: true, etag: ETAG.ETag, kept: [], warnings: [] });
  const [{ method, url, headers, body }] = only.requests;
  assert.deepEqual([method, url, JSON.parse(body)], ['PUT', '/api/v2/sessions/@Shop?format=playwright', STATE]);
  assert.equal(headers.authorization, `Bearer ${KEY}`);
  assert.ok(headers['idempotency-key']);
  assert.equal(headers.prefer, 'return=minimal, skip-unchanged');
});

test('a save of a PSP document replaces the login too', async (t) => {
  const only = await node(t, CREATED);
  await client([only]).save('shop', STATE, { format: 'psp' });
  assert.match(only.requests[0].url, /\?format=psp&replace=login$/);
});

test('data without a format is left to the server to detect, and replaces the login', async (t) => {
  const only = await node(t, CREATED);
  const texts = ['a=b', '# Netscape HTTP Cookie File\n', '{"cookies":[]}'];
  const values = [{ log: { entries: [] } }, { storeType: 'MemoryCookieStore', cookies: [] }, { origins: [] }];
  for (const source of [...texts, Buffer.from('a=b'), ...values]) await client([only]).save('shop', source);
  assert.deepEqual(only.requests.map(({ body }) => body), [...texts, 'a=b', ...values.map((it) => JSON.stringify(it))]);
  for (const { url, headers } of only.requests) {
    assert.deepEqual([url, headers.prefer], ['/api/v2/sessions/@shop?replace=login', 'skip-unchanged']);
  }
});

test('a save sends its url, and a list keeps the format with which an empty one removes the login', async (t) => {
  const only = await node(t, CREATED);
  const url = 'https://a.example/?b&c';
  await client([only]).save('shop', 'a=b', { url });
  await client([only]).save('shop', 'a=b', { url, format: 'cookie-header' });
  await client([only]).save('shop', [], { url });
  const queries = only.requests.map((request) => Object.fromEntries(new URL(request.url, only.url).searchParams));
  const expected = [{ replace: 'login', url }, { format: 'cookie-header', url }, { format: 'puppeteer', url }];
  assert.deepEqual(queries, expected);
});

test('an address and a plain object that stands for a browser are not sent as data', async (t) => {
  const only = await node(t, CREATED);
  const address = `${(await deadNode(t)).url}/?launch={"a": 1}`;
  for (const source of [address, { cdpUrl: address }, { wsEndpoint: () => address }]) {
    await assert.rejects(client([only]).save('shop', source), { code: 'browser_failed' });
  }
  for (const source of [` ${address}`, { cdpUrl: undefined }]) {
    await assert.rejects(client([only]).save('shop', source), /no CDP address/);
  }
  assert.equal(only.requests.length, 0);
});

test('a missing file is refused', async (t) => {
  const psp = client([await node(t, CREATED)]);
  for (const source of ['al.json', 'C:\\logins\\cookies.txt']) {
    await assert.rejects(psp.save('shop', source), { message: /^The file ".+" cannot be saved \(ENOENT/ });
  }
  for (const source of ['localhost:9222', '127.0.0.1']) {
    await assert.rejects(psp.save('shop', source), /no CDP address/);
  }
});

test('a source that is neither a browser nor data is refused with what is allowed', async (t) => {
  const only = await node(t, CREATED);
  for (const source of [new Map(), Promise.resolve(STATE), { getCookies: () => [] }, {}, 7, '', ' \n', 'state.json']) {
    await assert.rejects(client([only]).save('shop', source), { code: 'invalid_argument', message: /text or bytes/ });
  }
  const circular = {};
  circular.log = circular;
  await assert.rejects(client([only]).save('shop', circular), { code: 'invalid_argument', message: /as JSON/ });
  assert.equal(only.requests.length, 0);
});

const COOKIES = [{ name: 'a', value: 'b', domain: 'a.example', path: '/' }];
const ORIGINS = [{ origin: 'https://a.example', localStorage: [{ name: 'a', value: 'b' }] }];

for (const body of [{ cookies: COOKIES }, { origins: ORIGINS }, {}, { cookies: null, origins: null }]) {
  test(`a state with only [${Object.keys(body)}] is loaded and restored with both lists`, async (t) => {
    const psp = client([await node(t, { ...FOUND, body })]);
    const whole = { cookies: body.cookies ?? [], origins: body.origins ?? [] };
    const written = { origins: [] };
    const nothing = async () => undefined;
    const evaluate = async (script) => written.origins.push(ORIGINS.find(({ origin }) => script.includes(origin)));
    const context = {
      browser: () => ({ contexts: () => [{}, context] }),
      pages: () => [],
      storageState: async () => STATE,
      cookies: async () => [],
      newCDPSession: nothing,
      newPage: async () => ({ context: () => context, route: nothing, goto: nothing, evaluate, close: nothing }),
      addCookies: async (cookies) => { written.cookies = cookies; },
    };
    const { state } = await psp.restore('shop', context);
    assert.deepEqual([written, state, await psp.load('shop')], [whole, whole, whole]);
    assert.deepEqual(await psp.load('shop', { format: 'psp' }), body);
  });
}

test('a state that is no object did not come from PSP Edge', async (t) => {
  for (const body of [null, []]) {
    await assert.rejects(client([await node(t, { ...FOUND, body })]).load('shop'), { code: 'unexpected_answer' });
  }
});

test('a load names the version of Playwright', async (t) => {
  const only = await node(t, FOUND);
  assert.deepEqual(await client([only]).load('shop'), STATE);
  await client([only]).load('shop', { playwrightVersion: '1.60' });
  assert.match(only.requests[0].url, /\?format=playwright&version=1\.66\.\d+$/);
  assert.match(only.requests[1].url, /&version=1\.60$/);
});

test('text goes in and comes out as it is', async (t) => {
  const only = await node(t, CREATED, { status: 200, headers: { 'Content-Type': 'text/plain' }, text: 'a=b' });
  await client([only]).save('shop', Buffer.from('# file\r\n'), { format: 'netscape' });
  assert.equal(await client([only]).load('shop', { format: 'cookie-header', url: 'https://a.example/?b&c' }), 'a=b');
  assert.equal(only.requests[0].body, '# file\r\n');
  assert.equal(new URL(only.requests[1].url, only.url).searchParams.get('url'), 'https://a.example/?b&c');
});

test('a save keeps its key after an unknown outcome, and says that it is a repetition', async (t) => {
  const only = await node(t, refused(504, 'outcome_unknown'), refused(429, 'too_many_requests'), CREATED);
  await client([only]).save('shop', STATE);
  const sent = only.requests.map(({ headers }) => headers);
  assert.deepEqual(sent.map(({ prefer }) => prefer.endsWith('unchanged, handling=strict')), [false, true, true]);
  assert.equal(new Set([...sent.map((headers) => headers['idempotency-key']), undefined]).size, 2);
});

test('at the limit of keys a write goes without one, and is not repeated after an unknown outcome', async (t) => {
  const full = refused(429, 'too_many_requests');
  const only = await node(t, full, CREATED, full, 'reset');
  await client([only], { attempts: 1 }).save('shop', STATE);
  await assert.rejects(client([only]).delete('shop'), { code: 'unreachable', outcomeUnknown: true });
  assert.deepEqual(only.requests.map(({ headers }) => 'idempotency-key' in headers), [true, false, true, false]);
});

test('at the limit of keys a broken node fails only one save', async (t) => {
  const full = refused(429, 'too_many_requests');
  const psp = client([await node(t, 'reset'), await node(t, full, full, CREATED)], { attempts: 2 });
  await assert.rejects(psp.save('shop', STATE), { outcomeUnknown: true });
  await psp.save('shop', STATE);
});

test('a conditional save is repeated with the same key, and the next one has another', async (t) => {
  const only = await node(t, refused(504, 'outcome_unknown'), CREATED);
  await client([only]).save('shop', STATE, { ifMatch: ETAG.ETag });
  await client([only]).save('shop', STATE, { createOnly: true });
  const [first, second, third] = only.requests.map(({ headers }) => headers);
  assert.deepEqual([second['if-match'], third['if-none-match']], [ETAG.ETag, '*']);
  assert.deepEqual([second.prefer, third.prefer], ['return=minimal, handling=strict', 'return=minimal']);
  assert.equal(first['idempotency-key'], second['idempotency-key']);
  assert.equal(new Set([second['idempotency-key'], third['idempotency-key'], undefined]).size, 3);
});

for (const answer of [
  'reset', 'cut', refused(400, 'body_incomplete'), refused(408, 'request_timeout'), refused(429, 'burst_limit'),
  refused(500, 'internal'), { status: 502, text: '<html>' }, refused(503, 'draining'), refused(504, 'outcome_unknown'),
  refused(507, 'storage_full'),
]) {
  test(`after ${answer.status ?? answer} the next node is asked, and keeps the requests`, async (t) => {
    const nodes = [await node(t, answer), await node(t, CREATED)];
    const psp = client(nodes);
    await psp.save('shop', STATE);
    await psp.save('shop', STATE);
    assert.deepEqual(nodes.map(({ requests }) => requests.length), [1, 2]);
  });
}

test('nodes that are down or hang are passed over', async (t) => {
  const [hung, good] = [await node(t, 'hang'), await node(t, FOUND)];
  assert.deepEqual(await client([await deadNode(t), hung, good], { timeoutMs: 1000 }).load('shop'), STATE);
});

for (const [answer, kind, advice] of [
  [refused(400, 'invalid_document'), PSPError, /Correct the request/],
  [refused(401, 'unauthorized'), PSPError, /PSP_API_KEY/],
  [refused(404, 'session_not_found'), SessionNotFoundError, /save it first/],
  [refused(404, 'route_not_found'), PSPError, /without \/api\/v2/],
  [{ status: 404, text: 'Not Found' }, PSPError, /PSP_ENDPOINT/],
  [{ status: 200, headers: ETAG, text: '<html>' }, PSPError, /PSP_ENDPOINT/],
  [{ status: 307, headers: { Location: '/elsewhere' }, text: '' }, PSPError, /http and https/],
  [refused(410, 'session_expired'), SessionNotFoundError, /log in/],
  [refused(412, 'version_mismatch'), VersionMismatchError, /Read the session again/],
  [refused(429, 'daily_limit'), PSPError, /midnight/],
  [refused(429, 'key_limit', '31'), PSPError, /later/],
]) {
  test(`${answer.status} ${answer.body?.code ?? 'of another server'} is final, and says what to do`, async (t) => {
    const only = await node(t, answer);
    const error = await failure(client([only]).load('shop'));
    assert.deepEqual([error.constructor, error.status, only.requests.length], [kind, answer.status, 1]);
    assert.match(error.message, advice);
  });
}

test('a cluster without names is not taken for a missing session', async (t) => {
  const error = await failure(client([await node(t, refused(404, 'session_not_found'))]).save('shop', STATE));
  assert.equal(error.constructor, PSPError);
  assert.match(error.message, /0\.6\.0/);
});

test('attempts end, and the error says whether the write may have been applied', async (t) => {
  const busy = await node(t, refused(503, 'overloaded'));
  const certain = await failure(client([busy]).save('shop', STATE));
  assert.deepEqual([certain.code, certain.outcomeUnknown, busy.requests.length], ['overloaded', false, 5]);
  const unknown = await failure(client([await node(t, 'reset'), busy], { attempts: 2 }).save('shop', STATE));
  assert.deepEqual([unknown.code, unknown.outcomeUnknown], ['overloaded', true]);
  assert.match(unknown.stack, /may have been applied/);
  const down = await failure(client([await deadNode(t)], { attempts: 2 }).save('shop', STATE));
  assert.deepEqual([down.code, down.outcomeUnknown], ['unreachable', false]);
});

test('warnings are returned, and printed unless the user takes them', async (t) => {
  const only = await node(t, { ...CREATED, body: { id: 'id', warnings: ['One cookie was removed'] } });
  const printed = once(process, 'warning');
  assert.deepEqual((await client([only]).save('shop', STATE)).warnings, ['One cookie was removed']);
  assert.equal((await printed)[0].name, 'PSPWarning');
  const taken = [];
  await client([only], { onWarning: (warning) => taken.push(warning) }).save('shop', STATE);
  assert.deepEqual(taken, ['Session "shop": One cookie was removed']);
  const reading = await node(t, { status: 200, headers: { ...ETAG, 'PSP-Warning': 'Only cookies' }, body: [] });
  const psp = client([reading], { onWarning: (warning) => taken.push(warning) });
  assert.deepEqual([(await psp.get('shop', { format: 'selenium' })).warnings, taken.length], [['Only cookies'], 2]);
});

test('wrong arguments are refused before anything is sent', async (t) => {
  const only = await node(t, CREATED);
  const psp = client([only]);
  for (const call of [
    ...['', '@shop', 'a/b', 'a?b', 'shop\n', 'x'.repeat(129), STATE].map((name) => () => psp.load(name)),
    ...[undefined, null, {}, 'state.json', Promise.resolve(STATE)].map((source) => () => psp.save('shop', source)),
    () => psp.save('shop', Promise.resolve([]), { format: 'puppeteer' }),
    () => psp.save('shop', STATE, { ifMatch: '' }),
    () => psp.save('shop', STATE, { ifMatch: '"1.1"', createOnly: true }),
  ]) {
    await assert.rejects(call, { code: 'invalid_argument' });
  }
  assert.equal(only.requests.length, 0);
});

test('wrong settings are refused, and no error shows a key', async (t) => {
  const { url } = await deadNode(t);
  for (const options of [
    { endpoint: '' }, { endpoint: 'localhost:7300' }, { endpoint: url.replace('//', `//${KEY}@`) }, { apiKey: '' },
    { apiKey: `${KEY}\nx` }, { attempts: 0 }, { timeoutMs: NaN },
  ]) {
    const isRight = (error) => error.code === 'invalid_argument' && !inspect(error).includes(KEY);
    assert.throws(() => client([{ url }], options), isRight);
  }
  const psp = client([{ url: `${url}/k/${KEY}` }], { attempts: 1 });
  const errors = [await failure(psp.load('shop')), await failure(psp.save('shop', `${url}/?token=${KEY}`))];
  assert.deepEqual(errors.map(({ code }) => code), ['unreachable', 'browser_failed']);
  assert.ok(!inspect([psp, ...errors], { showHidden: true }).includes(KEY));
});

const ledBy = (url) => ({ status: 200, headers: { ...ETAG, 'PSP-Leader': url }, body: { id: 'id' } });

test('requests for a session begin at its leader', async (t) => {
  const leader = await node(t, CREATED, FOUND);
  const first = await node(t, ledBy(`${leader.url}/`), FOUND);
  const psp = client([first, leader]);
  await psp.save('shop', STATE);
  await psp.save('shop', STATE);
  await psp.load('shop');
  await psp.load('other');
  assert.deepEqual([first.requests.length, leader.requests.length], [2, 2]);
  assert.match(first.requests[1].url, /@other/);
});

test('a leader outside the endpoints is not followed', async (t) => {
  const stranger = await node(t, CREATED);
  const first = await node(t, ledBy(stranger.url), ledBy('http://[no'), CREATED);
  const psp = client([first, await node(t, CREATED)]);
  for (let count = 0; count < 3; count++) await psp.save('shop', STATE);
  assert.deepEqual([first.requests.length, stranger.requests.length], [3, 0]);
});

test('a leader that fails is forgotten for all sessions', async (t) => {
  const leader = await node(t, 'reset');
  const first = await node(t, ledBy(leader.url), ledBy(leader.url), FOUND);
  const psp = client([first, leader]);
  await psp.save('shop', STATE);
  await psp.save('mail', STATE);
  assert.deepEqual([await psp.load('shop'), await psp.load('mail')], [STATE, STATE]);
  assert.equal(leader.requests.length, 1);
});

test('after a failed leader, the usual node is asked and stays', async (t) => {
  for (const answer of ['reset', refused(503, 'unavailable'), { status: 403, text: '<p>A proxy</p>' }]) {
    const [leader, far] = [await node(t, answer), await node(t, CREATED)];
    const nodes = [await node(t, ledBy(leader.url)), leader, far];
    const psp = client(nodes);
    for (let count = 0; count < 4; count++) await psp.save('shop', STATE);
    assert.deepEqual(nodes.map(({ requests }) => requests.length), [4, 1, 0]);
  }
});

test('a single attempt follows no leader', async (t) => {
  const leader = await node(t, 'reset');
  const psp = client([await node(t, ledBy(leader.url)), leader], { attempts: 1 });
  for (let count = 0; count < 2; count++) await psp.save('shop', STATE);
  assert.deepEqual(leader.requests, []);
});

test('each method newer than 0.9.0 refuses an unknown option, a wrong type and a surplus argument', async (t) => {
  const only = await node(t, CREATED);
  const psp = client([only]);
  const browser = { newContext: assert.fail };
  const before = { changes: ['1.1'], rollback: ['1.1'], refresh: [assert.fail],
    lock: [assert.fail], use: [browser, assert.fail], setProxy: [null], fetch: ['https://shop.example'] };
  const tolerant = ['constructor', 'save', 'load', 'get', 'restore', 'delete'];
  const methods = Object.getOwnPropertyNames(PSP.prototype).filter((name) => ![...tolerant, 'list'].includes(name));
  const isRefused = (call, why) => assert.rejects(async () => call(), { code: 'invalid_argument' }, inspect(why));
  for (const wrong of [[{ etag: '"1.1"' }], [only.url], [new URL(only.url)], [Promise.resolve({})], [{}, {}]]) {
    for (const name of methods) await isRefused(() => psp[name]('shop', ...(before[name] ?? []), ...wrong), name);
    await isRefused(() => psp.list(...wrong), wrong);
  }
  await isRefused(() => psp.update('shop', { tags: 'a' }));
  assert.deepEqual(only.requests, []);
});

test('the methods of 0.9.0 take what they took then, and warn once of what they ignore', async (t) => {
  const only = await node(t, { ...FOUND, body: { ...STATE, id: 'id', status: 'deleted' } });
  const warnings = [];
  const psp = client([only], { password: KEY, api_key: KEY, onWarning: (warning) => warnings.push(warning) });
  const options = { createOnly: 1, playwrightVersion: 1.65, tags: 'a', sites: null };
  await psp.save('shop', STATE, options);
  await psp.load('shop', options);
  await psp.get('shop', Object.create({ format: 'Selenium', url: new URL('https://shop.example') }));
  for (const method of [psp.load, psp.delete]) await Promise.all(['a', 'b'].map(method, psp));
  await assert.rejects(psp.restore('shop', {}, options), /no browser/);
  const [save, load, get] = only.requests;
  assert.deepEqual([save.headers['if-none-match'], only.requests.length], ['*', 7]);
  assert.match(`${load.url} ${get.url}`, /version=1.65 .*selenium&url=https/);
  for (const part of [/PSP.*"password"/, /save.*"playwrightVersion"/, /`tags`/, /"createOnly"/, /delete/, /restore/]) {
    assert.equal(warnings.filter((warning) => part.test(warning)).length, 1, `${part} in ${warnings}`);
  }
  assert.ok(!warnings.join().includes(KEY));
});

test('the methods of 0.9.0 refuse a mistake that would turn a protection off', async (t) => {
  const only = await node(t, CREATED);
  const [psp, etag, refusal] = [client([only]), ETAG.ETag, { code: 'invalid_argument' }];
  for (const wrong of [{ etag }, { 'If-Match': '1.3' }, { ifMacth: '1.3' }, { version: etag }, etag, { ifMatch: null },
    { create_only: true }, { ifNoneMatch: '*' }, { site: 'a.example' }, { sites: 'a.example' }, Promise.resolve({}),
    { expires: 60 }, { expires: new Date(0) }, { expires: '2999-01-01T00:00' }, { format: 'json' }]) {
    await assert.rejects(psp.save('shop', STATE, wrong), refusal, inspect(wrong));
  }
  await assert.rejects(psp.save('shop', STATE, {}, { ifMatch: etag }), refusal);
  for (const wrong of [{ ifMatch: etag }, etag, { sites: ['a.example'] }]) {
    await assert.rejects(psp.delete('shop', wrong), refusal, inspect(wrong));
  }
  for (const wrong of [{ api_key: KEY }, { endpoints: [only.url] }, only.url]) {
    assert.throws(() => new PSP(wrong), /`new PSP`/);
  }
  assert.deepEqual(only.requests, []);
});

test("a save of Puppeteer's Firefox says to pass its cookies", async (t) => {
  const firefox = await node(t, { status: 400 });
  const browser = { wsEndpoint: () => `${firefox.url.replace('http', 'ws')}/session` };
  await assert.rejects(client([firefox]).save('shop', browser), /Firefox.*browser\.cookies\(\)/);
});

test('a list has all pages, also after an empty one', async (t) => {
  const page = (nextCursor, ...ids) => ({ status: 200, body: { nextCursor, sessions: ids.map((id) => ({ id })) } });
  const only = await node(t, page('x', 'a'), page('y'), page(null, 'a', 'b'));
  assert.deepEqual((await client([only]).list({ tag: 't' })).map(({ id }) => id), ['a', 'b']);
  assert.equal(only.requests[2].url, '/api/v2/sessions?tag=t&cursor=y');
});

test('a save with tags returns no etag of a login that it has not seen, and tells of half a success', async (t) => {
  const later = { ...CREATED, headers: { ETag: '"1.5@id"' } };
  const only = await node(t, CREATED, refused(412, 'version_mismatch'), later, CREATED, refused(403, 'out_of_scope'));
  assert.equal((await client([only]).save('shop', STATE, { tags: ['a'] })).etag, ETAG.ETag);
  await assert.rejects(client([only]).save('shop', STATE, { tags: ['a'] }), /The login was saved/);
});

test('a save ignores a relative url as 0.9.0 did, and warns', async (t) => {
  const [only, warnings] = [await node(t, CREATED), []];
  const psp = client([only], { onWarning: (warning) => warnings.push(warning) });
  for (const url of ['/account', '', 'about:blank']) await psp.save('shop', STATE, { url });
  assert.deepEqual(only.requests.filter(({ url }) => url.includes('url=')), []);
  assert.match(warnings.join(), /^`save` ignores the option `url`/);
});

const connected = ({ url }) =>
  ({ status: 200, body: { browserId: 'b1', browserWSEndpoint: `${url.replace('http', 'ws')}/k/ticket/cdp` } });

test('`connect` asks each node for the same tabs, and shows the ticket nowhere', async (t) => {
  const { chromium } = await import('playwright-core');
  const answer = connected(await node(t, refused(400, 'no_websockets')));
  const nodes = [await node(t, answer, 'reset'), await node(t, answer)];
  const hosted = await client(nodes, { discovery: false }).connect('shop');
  const error = await failure(hosted.attach(chromium));
  assert.match(error.message, /\(400\).*WebSockets/);
  assert.doesNotMatch(inspect([hosted, error]) + JSON.stringify(hosted), /ticket/);
  const keys = nodes.flatMap(({ requests }) => requests).map(({ headers }) => headers['idempotency-key']);
  assert.deepEqual(keys, Array(3).fill(String(keys[0])));
});

test('`connect` closes its tabs after the work, whose error comes first', async (t) => {
  const answer = connected({ url: '' });
  const only = await node(t, answer, refused(404, 'browser_not_found'), answer, refused(403, 'forbidden'));
  const closed = await client([only]).connect('shop', { url: 'about:blank' }, (hosted) => hosted);
  await assert.rejects(closed.reconnect(), /is closed/);
  await assert.rejects(client([only]).connect('shop', () => assert.fail('of the work')), /of the work/);
  assert.deepEqual(only.requests.map(({ method }) => method), ['POST', 'DELETE', 'POST', 'DELETE']);
});

test('a browser that the cluster could not start is not requested again', async (t) => {
  for (const [status, code] of [[503, 'no_worker'], [502, 'browser_failed'], [429, 'browser_limit']]) {
    const only = await node(t, refused(status, code));
    await assert.rejects(client([only]).connect('shop'), { code, outcomeUnknown: false });
    assert.equal(only.requests.length, 1);
  }
});

const OLD_ANALYTICS = { from: '2026-11-01', to: '2026-11-02', days: [], truncated: false };

test('`analytics` sends its days, and returns the tables', async (t) => {
  const tables = { activity: [{ day: '2026-11-01' }], sites: [{ site: 'a.example' }], keys: [{ id: 'others' }] };
  const only = await node(t, { status: 200, body: { ...OLD_ANALYTICS, ...tables } });
  const days = { from: '2026-11-01', to: '2026-11-02' };
  assert.deepEqual(await client([only]).analytics(days), { ...days, ...tables, truncated: false });
  await client([only]).analytics({ to: undefined });
  const urls = only.requests.map(({ url }) => url);
  assert.deepEqual(urls, ['/api/v2/analytics?from=2026-11-01&to=2026-11-02', '/api/v2/analytics']);
  await assert.rejects(client([only]).analytics({ since: '2026-11-01' }), { code: 'invalid_argument' });
});

test('`analyticsCsv` keeps the byte order mark, and returns nothing but CSV', async (t) => {
  const csv = { status: 200, headers: { 'Content-Type': 'text/csv; charset=utf-8' }, text: '\ufeffid\r\nü\r\n' };
  const only = await node(t, csv, { status: 200, text: '<html>' });
  assert.equal(await client([only]).analyticsCsv('keys', { from: '2026-11-01' }), csv.text);
  assert.equal(only.requests[0].url, '/api/v2/analytics/export?table=keys&from=2026-11-01');
  await assert.rejects(client([only]).analyticsCsv('keys'), { code: 'unexpected_answer' });
  await assert.rejects(client([only]).analyticsCsv('days'), { code: 'invalid_argument' });
});

test('an older cluster gives an error in place of empty tables', async (t) => {
  const psp = client([await node(t, { status: 200, body: OLD_ANALYTICS }, refused(404, 'route_not_found'))]);
  const tooOld = { code: 'route_not_found', message: /too old for the tables of analytics/ };
  await assert.rejects(psp.analytics(), tooOld);
  await assert.rejects(psp.analyticsCsv('sites'), tooOld);
});

test("a key's expiry is reported once, and is in no result", async (t) => {
  const expires = '2041-03-25T12:00:00.000Z';
  const only = await node(t, FOUND, { ...FOUND, headers: { ...ETAG, 'PSP-Key-Expires': expires } });
  const warnings = [];
  const options = { apiKey: 'psp_expiring', onWarning: (warning) => warnings.push(warning) };
  const psp = client([only], options);
  await psp.load('shop');
  assert.deepEqual(warnings, []);
  for (const each of [psp, psp, client([only], options)]) assert.deepEqual((await each.get('shop')).warnings, []);
  assert.deepEqual(warnings, [`The API key expires at ${expires}: create a new one, or run \`psp-edge auth\` again.`]);
});

test('the advice at a ceiling is not that of a spending cap', async (t) => {
  const at = (limitName) => ({ status: 402, body: { code: 'spending_cap', error: 'No', limitName } });
  const only = await node(t, at('ceilingMicroDollars'), at('spendingCapMicroDollars'), refused(402, 'card_required'));
  for (const advice of [/\)\. A higher spending cap does not help\.$/, /Raise the spending cap/, /add a card/]) {
    await assert.rejects(client([only]).connect('shop'), advice);
  }
});
