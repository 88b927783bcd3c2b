// A receiver verifies each kind of event with `standardwebhooks`, while nodes are killed. RARE=1 runs these tests.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { after, before, describe, it } from 'node:test';
import { Webhook } from 'standardwebhooks';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { startCluster } from './support/cluster.mjs';
import { run } from './support/programs.mjs';

const ALLOW = ['--set', 'webhooks.allow=["127.0.0.0/8"]'];
/** A cluster that has run on this clock has a month to close. */
const LAST_MONTH = {
  LD_PRELOAD: '/usr/$LIB/faketime/libfaketimeMT.so.1',
  FAKETIME: '-32d',
  FAKETIME_DONT_FAKE_MONOTONIC: '1',
};
const PLANTED = 'a-value-that-no-event-has';

describe("a tenant's webhook", { skip: !process.env.RARE }, () => {
  let cluster, endpoint;
  let [isFailing, requests, hanging, turn] = [true, 0, 0, 0];
  const [events, faults] = [new Map(), []];

  const receiver = createServer(async (request, response) => {
    requests++;
    const body = await text(request).catch(() => undefined);
    if (request.url === '/hangs') hanging++;
    if (body === undefined || request.url === '/hangs') return;
    try {
      const event = new Webhook(endpoint.secret).verify(body, request.headers);
      assert.ok(!body.includes(PLANTED));
      assert.deepEqual(event, events.get(event.id) ?? event, 'an id names one event');
      if (!isFailing) events.set(event.id, event);
    } catch (error) {
      faults.push(error);
    }
    response.writeHead(isFailing ? 500 : 204).end();
  });
  const url = (host, path = '/') => `http://${host}:${receiver.address().port}${path}`;
  const node = (verb, index) =>
    run([process.env.PSPD, 'dev', 'node', verb, String(index), '--data', cluster.folder], { cwd: cluster.folder });

  /** The answer of the first node that can give one. */
  async function call(method, path, body, { tenant = 'payg', isRefused = false } = {}) {
    const headers = { Authorization: `Bearer ${cluster.keys[tenant]}`, 'Content-Type': 'application/json' };
    if (method !== 'GET') headers['Idempotency-Key'] = randomUUID();
    const answer = await until(`${method} ${path} is answered`, async () => {
      const address = `${cluster.nodes[turn++ % 3].http}/api/v2/${path}`;
      const response = await fetch(address, { method, headers, body: JSON.stringify(body) });
      return response.status < 429 && { ok: response.ok, body: await response.text() };
    });
    assert.equal(answer.ok, !isRefused, answer.body);
    return answer.body && JSON.parse(answer.body);
  }

  function save(name, hours) {
    const expires = Math.floor(Date.now() / 1000) + hours * 3600;
    const cookie = { name: 'sid', value: PLANTED, domain: 'shop.example', path: '/', httpOnly: true, expires };
    return call('PUT', `sessions/@${name}`, { cookies: [cookie] });
  }

  /** Causes the three events of sessions, and returns what the receiver must get. */
  async function causeEvents(round) {
    const [stale, ending, gone] = ['stale', 'ending', 'gone'].map((name) => `${name}-${round}`);
    await Promise.all([save(stale, 100), save(ending, 2), save(gone, 100)]);
    await call('POST', `sessions/@${stale}/health`, { site: 'shop.example', status: 'needs_login' });
    await call('DELETE', `sessions/@${gone}`);
    return [`login.needs_login ${stale}`, `login.ends_soon ${ending}`, `session.deleted ${gone}`];
  }

  before(async () => {
    await once(receiver.listen(0, '127.0.0.1'), 'listening');
    cluster = await startCluster(3, { args: ALLOW, env: LAST_MONTH });
    endpoint = await call('POST', 'webhooks', { url: url('127.0.0.1') });
    await save('billed', 100);
    const month = new Date(Date.now() - 32 * 86_400_000).toISOString().slice(0, 7);
    await until('the session is booked', async () => (await call('GET', `invoices/${month}`)).totalMicroDollars);
    await cluster.restart({ args: ALLOW });
  });

  after(async () => {
    await cluster?.stop();
    receiver.close().closeAllConnections();
  });

  it('gets each event, while nodes are killed and it fails for a minute', async (t) => {
    await call('PATCH', 'tenant', { alertsMicroDollars: [20_000] });
    await call('POST', `webhooks/${endpoint.id}/test`);
    const expected = ['webhook.test', 'usage.mark', 'invoice.closed'];
    const recovery = performance.now() + 60_000;
    let round = 0;
    for (let last = Infinity; round < last; round++) {
      if (isFailing && performance.now() > recovery) [isFailing, last] = [false, round + 3];
      const [caused] = await Promise.all([causeEvents(round), node('kill', round % 3)]);
      expected.push(...caused, ...(await causeEvents(`${round}b`)));
      await node('start', round % 3);
    }
    const received = () => [...events.values()].map(({ type, data }) => `${type} ${data?.name ?? ''}`.trim()).sort();
    await until('each event has arrived', () => assert.deepEqual(received(), expected.sort()) ?? true);
    assert.deepEqual(faults, []);
    t.diagnostic(`${events.size} events in ${requests} requests; ${round} nodes killed`);
  });

  it("does not wait for other tenants' endpoints that never answer", async () => {
    for (const tenant of ['free', 'professional', 'enterprise']) {
      const { id } = await call('POST', 'webhooks', { url: url('127.0.0.1', '/hangs') }, { tenant });
      await call('POST', `webhooks/${id}/test`, undefined, { tenant });
    }
    await until('their requests hang', () => hanging >= 3);
    const began = performance.now();
    const { id } = await call('POST', `webhooks/${endpoint.id}/test`);
    await until('the test event has arrived', () => events.has(id));
    assert.ok(performance.now() - began < 5000, 'half the time limit of one request');
  });

  it("is refused by address and by name without the operator's allowance", async () => {
    const named = await call('POST', 'webhooks', { url: url('localhost') });
    await cluster.restart();
    requests = 0;
    for (const registered of [endpoint, named]) {
      const refusal = await call('POST', 'webhooks', { url: `${registered.url}new` }, { isRefused: true });
      assert.match(JSON.stringify(refusal), /webhooks\.allow/);
      const { id } = await call('POST', `webhooks/${registered.id}/test`);
      const error = await until('the delivery has failed', async () => {
        const { deliveries } = await call('GET', `webhooks/${registered.id}/deliveries`);
        return deliveries.find((delivery) => delivery.id === id)?.error;
      });
      assert.match(error, /not public/);
    }
    assert.equal(requests, 0);
  });
});
