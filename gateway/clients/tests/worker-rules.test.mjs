// What a worker lets out of a sandbox. These tests open no connection.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { isPublic, policyOf } from '../js/dist/worker/addresses.js';
import { AllowedHosts } from '../js/dist/worker/allowed-hosts.js';
import { HostReports } from '../js/dist/worker/host-reports.js';
import { routeOf } from '../js/dist/worker/store.js';

const to = (address, port = 443, host = 'shop.example') => ({ host, address, port });

test('only addresses of the public internet are public, in any notation', () => {
  const refused = [
    '0.0.0.0', '10.255.255.255', '100.64.0.1', '127.0.0.2', '168.63.129.16', '169.254.1.1', '172.31.0.1', '192.0.0.9',
    '192.168.0.1', '198.19.0.1', '224.0.0.1', '255.255.255.255', '::', '::1', '::10.0.0.1', '::ffff:10.0.0.1',
    '::ffff:7f00:1', '64:ff9b::a00:1', '64:ff9b:1::1', '2001::1', '2002:7f00:1::', 'fd00::1', 'fe80::1', 'fec0::1',
    'ff02::1', '2600::1%lo', '2130706433', '0177.0.0.1', '127.1', 'shop.example', '',
  ];
  assert.deepEqual(refused.filter(isPublic), []);
  const admitted = ['11.0.0.0', '100.128.0.0', '172.32.0.0', '223.255.255.255', '2600::1', '64:ff9b::b00:1'];
  assert.deepEqual(admitted.filter(isPublic), admitted);
});

test("--allow admits what it names, but never port 25, and the worker's own address is private", () => {
  const admits = policyOf(['10.1.0.0/16', 'Wiki.corp:8443', '[fd00::1]:80', '::1', '127.0.0.1:81'], ['11.0.0.2']);
  const admitted = [
    to('11.0.0.1'), to('10.1.2.3'), to('10.9.9.9', 8443, 'wiki.corp'), to('fd00::1', 80), to('::1'),
    to('127.0.0.1', 81),
  ];
  assert.deepEqual(admitted.filter(admits), admitted);
  assert.deepEqual([
    to('11.0.0.1', 25), to('10.1.2.3', 25), to('11.0.0.2'), to('10.2.0.0'), to('10.9.9.9', 443, 'wiki.corp'),
    to('10.9.9.9', 8443, 'my.wiki.corp'), to('fd00::1'), to('127.0.0.1', 82),
  ].filter(admits), []);
  for (const rule of ['', '*', '10.0.0.0/33', '10.0.0.0/', '10.0.0', 'http://wiki.corp', 'wiki.corp:70000']) {
    assert.throws(() => policyOf([rule]), /--allow .* is invalid/, rule);
  }
});

test('the store proxy passes only routes of the leased login', () => {
  const route = (rest) => routeOf(`/api/v2/${rest}`, 'own');
  assert.equal(route('sessions/@NAME?format=playwright'), '?format=playwright');
  assert.equal(route('sessions/own/revisions/1.7'), '/revisions/1.7');
  for (const rest of [
    'workers/lease', 'sessions', 'sessions/other', 'sessions/@other', 'sessions/own/keys', 'sessions/own/connect',
    'sessions/own/lock/..', 'sessions/own/lock/%2e%2e', 'sessions/own/lock/a\\..\\..', 'sessions/own/../other',
    'sessions/own/hosts', 'sessions/@NAME/hosts', 'sessions/own/fetch', 'sessions/own/mcp',
  ]) assert.equal(route(rest), undefined, rest);
});

test('allowed hosts match whole names, and only a later list replaces them', () => {
  const list = new AllowedHosts();
  assert.ok(list.allows('any.example'));
  list.update({ version: 2, hosts: ['Shop.example', '*.cdn.example', '11.0.0.1', '[2600::1]'] });
  const allowed = ['shop.example', 'shop.example.', 'a.cdn.example', 'a.b.cdn.example', '11.0.0.1', '2600::1'];
  assert.deepEqual(allowed.filter((host) => list.allows(host)), allowed);
  const refused = ['www.shop.example', 'myshop.example', 'shop.example.net', 'cdn.example', 'mycdn.example', ''];
  assert.deepEqual(refused.filter((host) => list.allows(host)), []);
  assert.equal(list.update({ version: 1, hosts: null }), false);
  assert.ok(list.update({ version: 3, hosts: [] }) && !list.allows('shop.example'));
  assert.ok(list.update({ version: 4, hosts: null }) && list.allows('any.example'));
});

/** Reports to a lease that gives these statuses in turn, and then 204. `hang` gives none. */
function scriptedReports(t, ...statuses) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const sent = [];
  const reports = new HostReports({
    send(_, { body, abort }) {
      sent.push(JSON.parse(body));
      const status = statuses.shift() ?? 204;
      if (status !== 'hang') return Promise.resolve({ status });
      return new Promise((_, reject) => abort.signal.addEventListener('abort', reject));
    },
  });
  async function pass(ms) {
    t.mock.timers.tick(ms);
    await nextTurn();
  }
  return { reports, sent, pass };
}

test('each host is reported once, in batches, and a flood displaces none of the other kind', async (t) => {
  const { reports, sent, pass } = scriptedReports(t);
  reports.note('0.example', 'refused');
  await pass(1_999);
  reports.note('1.example', 'refused');
  assert.deepEqual(sent, []);
  await pass(1);
  assert.deepEqual(sent, [{ contacted: [], refused: ['0.example', '1.example'] }]);

  for (let index = 0; index < 300; index++) reports.note(`${index}.example`, 'refused');
  reports.note('shop.example', 'contacted');
  await reports.flush();
  await pass(2_000);
  await reports.flush();
  const [, { contacted, refused }, ...more] = sent;
  assert.deepEqual([contacted, refused[0], refused.length, more], [['shop.example'], '2.example', 254, []]);
});

test('the hosts of a failed report are part of the next one, unless the cluster lacks the route', async (t) => {
  const { reports, sent, pass } = scriptedReports(t, 'hang', 503, 404);
  for (const host of ['a', 'b', 'c', 'd']) {
    reports.note(host, 'refused');
    const flushed = reports.flush();
    await pass(3_000);
    await flushed;
  }
  assert.deepEqual(sent.map(({ refused }) => refused.join('')), ['a', 'ab', 'abc', 'd']);
});
