// When `psp-edge login` takes a browser for logged in.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pageOf, storedSelector } from '../js/dist/cli/login-check.js';
import { storedProviders, withNeeded } from '../js/dist/cli/login-choice.js';
import { doubtOf, stillWorking } from '../js/dist/cli/login-verdict.js';
import { Sites } from '../js/dist/sharing/api.js';

const SITE = 'shop.example';
const cookie = (name, value, more) => ({ name, value, domain: SITE, path: '/', expires: -1, ...more });
const stateOf = (cookies) => ({ cookies, origins: [] });
const [FIRST, AGAIN] = [cookie('visitor', '1'), cookie('visitor', '2')];
const [OLD, NEW] = ['old', 'new'].map((value) => cookie('u', value, { httpOnly: true }));
const ELSEWHERE = { ...NEW, domain: 'ads.example' };

for (const [title, cookies, { isConfirmed, ...seen }, expected] of [
  ['a reload', [AGAIN], {}, /no new credential/],
  ["a visitor's session that rotates", [NEW], { first: stateOf([OLD]) }, /no new credential/],
  ["another site's change", [FIRST, ELSEWHERE], { gotSecret: true }, /nothing has changed/],
  ['a password', [AGAIN], { gotSecret: true }, /^$/],
  ['a passkey', [NEW], {}, /^$/],
  ['the selector', [AGAIN], { isConfirmed: true }, /^$/],
]) {
  test(`the doubt about ${title}`, () => {
    const found = { state: stateOf(cookies), isConfirmed, window: { first: stateOf([FIRST]), ...seen } };
    assert.match(doubtOf(found, [SITE]) ?? '', expected);
  });
}

test('only a lost, expired or empty site gives way to a guess', () => {
  const kept = (cookies, health) =>
    stillWorking([SITE], { state: stateOf(cookies), sites: new Sites({ sites: { [SITE]: { health } } }) });
  for (const health of ['ok', 'ends_soon', 'unknown']) assert.deepEqual(kept([FIRST], health), [SITE]);
  assert.deepEqual([kept([OLD], 'needs_login'), kept([{ ...OLD, expires: 1 }]), kept([ELSEWHERE])], [[], [], []]);
});

test("a frame's token is the whole login only if that is confirmed", () => {
  const found = { state: stateOf([ELSEWHERE]), framed: [{ origin: 'https://ads.example', wasShown: false }] };
  assert.deepEqual(withNeeded(found, [SITE], new Sites()).chosen, [SITE]);
  assert.deepEqual(withNeeded({ ...found, isConfirmed: true }, [SITE], new Sites()).chosen, ['ads.example']);
});

test('the identity provider is saved only if the login can be nowhere else', () => {
  const passed = [SITE, 'id.example', 'social.example'];
  const others = passed.slice(1).map((domain) => ({ ...NEW, domain }));
  const needs = (...own) =>
    withNeeded({ state: stateOf([...own, ...others, ELSEWHERE]), isConfirmed: true, passed }, [SITE], new Sites());
  assert.deepEqual(needs().chosen, ['id.example']);
  assert.deepEqual(needs(FIRST, cookie('_ga', '0123456789abcdef')).chosen, [SITE, 'id.example']);
  assert.deepEqual(needs(NEW).chosen, [SITE]);
  const unclear = needs(cookie('u', '0123456789abcdef'));
  assert.deepEqual(unclear.chosen, [SITE]);
  assert.match(unclear.note, /--sites shop\.example,id\.example/);
});

test('a compressed value with a chance space may be the login, and a text is none', () => {
  const providerFor = (value) => {
    const origins = [{ origin: `https://${SITE}`, localStorage: [{ name: 'user', value }] }];
    const state = { cookies: [{ ...NEW, domain: 'id.example' }], origins };
    return withNeeded({ state, isConfirmed: true, passed: [SITE, 'id.example'] }, [SITE], new Sites()).joined;
  };
  const half = 'ᕡᠸ䆼ʀ焣\u0378⠺怭ĸ'.repeat(60);
  for (const space of [' ', '\u00a0', '\u3000']) assert.deepEqual(providerFor(half + space + half), []);
  const chinese = '谢谢你的来信，我们明天见。'.repeat(20);
  const texts = [
    'Dear Bob, thank you. '.repeat(50),
    `${chinese} ${chinese}`,
    `${chinese}\n${chinese}`,
    `/search?q=red shoes${'&size=42'.repeat(20)}`,
    'a-short-note with-one-space',
  ];
  for (const text of texts) assert.deepEqual(providerFor(text), ['id.example']);
});

test('a renewal takes a stored provider, unless that is the login for something else', () => {
  const found = { state: stateOf([NEW, { ...NEW, domain: 'id.example' }]), passed: [SITE, 'id.example'] };
  const takes = (provider, own = { stored: true }) =>
    storedProviders(found, SITE, new Sites({ sites: { [SITE]: own, 'id.example': { stored: true, ...provider } } }))
      .includes('id.example');
  const hosts = [{ host: 'mail.id.example' }];
  assert.deepEqual([takes({}), takes({ hosts, health: 'needs_login' })], [true, true]);
  for (const provider of [{ stored: false }, { hosts }, { group: ['crm.example'] }]) assert.ok(!takes(provider));
  assert.ok(!takes({}, {}), 'a first login');
});

test('the stored page has no secret, and neither signs in nor out', () => {
  const [front, start] = [`https://${SITE}/`, `https://${SITE}/login`];
  const pages = (url) => [false, true].map((isConfirmed) => pageOf({ ending: { url }, isConfirmed }, start));
  assert.deepEqual(pages(`${front}orders;id=1?code=2#token=3`), [`${front}orders`, `${front}orders`]);
  for (const path of ['sign-in', 'logout', 'link/0123456789abcdef']) {
    assert.deepEqual(pages(front + path), [undefined, front]);
  }
  assert.deepEqual(pages('https://other.example/'), [undefined, 'https://other.example/']);
  assert.deepEqual(pages('about:blank'), [undefined, undefined]);
});

test('a stored selector belongs to its host', () => {
  const selector = (url, ...names) => {
    const hosts = names.map((until) => ({ check: { url: `https://${until}.${SITE}/`, until } }));
    return storedSelector(new Sites({ sites: { [SITE]: { hosts } } }), url);
  };
  assert.deepEqual([selector(SITE, 'staging', 'www'), selector(SITE, 'app')], ['www', 'app']);
  assert.deepEqual([selector(SITE, 'staging', 'app'), selector(`staging.${SITE}`, 'www')], [undefined, undefined]);
});
