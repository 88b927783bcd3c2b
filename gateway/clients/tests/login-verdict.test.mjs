// When `psp-edge login` takes a browser for logged in.

import assert from 'node:assert/strict';
import { test } from 'node:test';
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
