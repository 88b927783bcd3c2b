// How the npm package chooses among addresses: silent ones, outages, and those that the cluster declares.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { describe, test } from 'node:test';
import { clearTimeout } from 'node:timers';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { Transport } from '../js/dist/transport.js';

const STATE = { cookies: [], origins: [] };
const OK = { status: 200, body: { ...STATE, id: 'id' } };
const HANG = { delayMs: 60_000 };
const refused = (status, code) => ({ status, headers: { 'Retry-After': '0' }, body: { code, error: 'No' } });

/** A server that gives these answers in turn, and then repeats the last. `list` is its `PSP-Endpoints`. */
async function node(t, ...answers) {
  const self = { requests: [], probes: [], times: [], list: '', readiness: OK };
  const server = createServer((request, response) => {
    const isProbe = request.url === '/readyz';
    const count = (isProbe ? self.probes : self.requests).push(request.resume().headers);
    if (!isProbe) self.times.push(performance.now());
    const answer = isProbe ? self.readiness : answers[Math.min(count, answers.length) - 1];
    const listed = request.headers['psp-discover'] && self.list && { 'PSP-Endpoints': self.list };
    let timer = setTimeout(() => {
      response.writeHead(answer.status, { ETag: '"1.3@id"', ...listed, ...answer.headers }).flushHeaders();
      timer = setTimeout(() => response.end(answer.text ?? JSON.stringify(answer.body)), answer.bodyDelayMs);
    }, answer.delayMs);
    response.on('close', () => clearTimeout(timer));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return Object.assign(self, { url: `http://127.0.0.1:${server.address().port}` });
}

const nodesWith = (t, ...answers) => Promise.all(answers.map((answer) => node(t, ...[answer].flat())));
const optionsFor = (nodes) => ({ endpoint: nodes.map(({ url }) => url), apiKey: 'psp_secret' });
const client = (nodes, options) => new PSP({ ...optionsFor(nodes), ...options });
const counts = (nodes) => nodes.map(({ requests }) => requests.length);

function declare(nodes) {
  for (const each of nodes) each.list = nodes.map(({ url }) => url).join(', ');
  return nodes;
}

describe('addresses', { concurrency: true, timeout: 14_000 }, () => {
  test('a load passes three silent addresses within seconds, and the next one skips them', async (t) => {
    const nodes = await nodesWith(t, HANG, HANG, HANG, OK);
    const psp = client(nodes);
    for (let count = 0; count < 2; count++) await psp.load('shop');
    assert.deepEqual(counts(nodes), [1, 1, 1, 2]);
  });

  test('a raced save has one key, and uses it up even if nothing has changed', async (t) => {
    const skipped = { ...OK, headers: { 'Preference-Applied': 'return=minimal, skip-unchanged' }, delayMs: 2000 };
    const nodes = await nodesWith(t, [skipped, OK], HANG);
    await client(nodes).save('shop', STATE);
    const sent = nodes.flatMap(({ requests }) => requests);
    assert.deepEqual(sent.map(({ prefer }) => prefer.includes('handling=strict')), [false, true, true]);
    assert.equal(new Set([...sent.map((headers) => headers['idempotency-key']), undefined]).size, 2);
  });

  test('a refusal beside a silent attempt leaves the outcome unknown', async (t) => {
    const psp = client(await nodesWith(t, HANG, refused(412, 'version_mismatch')));
    await assert.rejects(psp.save('shop', STATE), { code: 'version_mismatch', outcomeUnknown: true });
  });

  test('a raced save keeps its key at the limit of keys, and the slow attempt still counts', async (t) => {
    const nodes = await nodesWith(t, { ...OK, delayMs: 2500 }, refused(429, 'too_many_requests'));
    await client(nodes).save('shop', STATE);
    assert.deepEqual(new Set(nodes[1].requests.map((headers) => 'idempotency-key' in headers)), new Set([true]));
  });

  const SLOW = { ...OK, delayMs: 1500 };
  for (const [what, request, answers] of [
    ['a wait for a lock', { method: 'POST', path: '/lock' }, SLOW],
    ['a new key', { method: 'POST', route: '/keys' }, SLOW],
    ['a large upload', { method: 'PUT', body: 'x'.repeat(1 << 20) }, SLOW],
    ['a write without a key', { method: 'PUT', body: 'x'.repeat(1 << 17) },
      [refused(429, 'too_many_requests'), { ...OK, delayMs: 2500 }]],
    ['a response that has begun', { method: 'PUT', body: 'x'.repeat(1 << 17) }, { ...OK, bodyDelayMs: 2500 }],
  ]) {
    test(`${what} is not raced`, async (t) => {
      const nodes = await nodesWith(t, answers, OK);
      await new Transport(optionsFor(nodes)).send({ name: 'shop', ...request });
      assert.deepEqual(nodes[1].requests, []);
    });
  }

  test('a watch passes a silent address', async (t) => {
    const stream = { ...OK, headers: { 'Content-Type': 'text/event-stream' }, text: 'event: session.deleted\n\n' };
    const events = client(await nodesWith(t, HANG, stream)).watch('shop');
    assert.deepEqual((await events.next()).value, { type: 'deleted' });
    await events.return();
  });

  test('the client waits as long as Retry-After says', async (t) => {
    const only = await node(t, { ...refused(503, 'unavailable'), headers: { 'Retry-After': '1' } }, OK);
    await client([only]).load('shop');
    assert.ok(only.times[1] - only.times[0] > 900);
  });

  test('a call outlasts an outage, unless its attempts are limited', async (t) => {
    const nodes = await nodesWith(t, [...Array(12).fill(refused(503, 'unavailable')), OK]);
    await assert.rejects(client(nodes, { attempts: 5 }).load('shop'), { code: 'unavailable' });
    await client(nodes).load('shop');
  });

  test('one request teaches the other addresses, and a wrong one among them does no harm', async (t) => {
    const nodes = declare(await nodesWith(t, [OK, HANG], { status: 404, text: 'Not Found' }, OK));
    const psp = client(nodes.slice(0, 1));
    await psp.load('shop');
    assert.deepEqual([counts(nodes), nodes.flatMap(({ probes }) => probes)], [[1, 0, 0], []]);
    await psp.load('shop');
    assert.deepEqual(counts(nodes), [2, 1, 1]);
  });

  test('a wrong discovered address neither hides the real error nor ends a watch', async (t) => {
    const nodes = declare(await nodesWith(t, refused(503, 'unavailable'), { status: 404, text: 'Not Found' }));
    await assert.rejects(client(nodes.slice(0, 1), { attempts: 2 }).load('shop'), { code: 'unavailable' });
    await assert.rejects(client(nodes.slice(0, 1), { attempts: 3 }).watch('shop').next(), { code: 'unavailable' });
    assert.deepEqual(counts(nodes), [3, 2]);
  });

  test('a first request that fails goes on elsewhere, unless discovery is off', async (t) => {
    const nodes = declare(await nodesWith(t, refused(503, 'unavailable'), OK));
    await assert.rejects(client(nodes.slice(0, 1), { attempts: 2, discovery: false }).load('shop'));
    await client(nodes.slice(0, 1), { attempts: 2 }).load('shop');
  });

  test('a client moves to the fastest address that is ready, and its probes carry no key', async (t) => {
    const [far, unready, near] = declare(await nodesWith(t, OK, OK, OK));
    far.readiness = { ...OK, delayMs: 500 };
    unready.readiness = { status: 503 };
    near.readiness = { ...OK, delayMs: 50 };
    const psp = client([far], { attempts: 1 });
    await until('the near address is used', async () => (await psp.load('shop')) && near.requests.length > 0);
    assert.deepEqual([unready.requests, near.probes[0].authorization], [[], undefined]);
  });

  test('only a listed address discovers others, and never with less TLS', () => {
    for (const [endpoint, order] of [
      ['https://A:443/', 'https://a,https://b'], ['https://b', 'https://b'], ['http://c', 'http://c,https://b'],
      ['http://b', 'http://b'], ['https://a,https://private', 'https://a,https://private'],
    ]) {
      const { endpoints } = new Transport({ endpoint, apiKey: 'psp_secret' });
      endpoints.learn('https://a;excluded, https://b;later=1, http://c, ftp://d, https://u@e,');
      assert.equal(endpoints.order.join(), order);
    }
  });
});
