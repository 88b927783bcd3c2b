// When `psp-edge login` takes a browser for logged in.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { judge } from '../js/dist/cli/login-verdict.js';
import { Sites } from '../js/dist/sharing/api.js';

const SITE = 'shop.example';
const cookie = (name, value, more) => ({ name, value, domain: SITE, path: '/', expires: -1, ...more });
const stateOf = (cookies) => ({ cookies, origins: [] });
const [FIRST, AGAIN] = [cookie('visitor', '1'), cookie('visitor', '2')];
const [OLD, NEW] = ['old', 'new'].map((value) => cookie('u', value, { httpOnly: true }));
const ELSEWHERE = { ...NEW, domain: 'ads.example' };

for (const [title, cookies, { stored = [], health = 'unknown', isRunning, ...seen }, expected] of [
  ['a reload', [AGAIN], {}, /no new credential/],
  ["a visitor's session that rotates", [NEW], { first: stateOf([OLD]) }, /no new credential/],
  ["another site's change", [FIRST, ELSEWHERE], { gotSecret: true }, /nothing has changed/],
  ['a wrong password', [AGAIN], { gotSecret: true, stored: [FIRST, OLD] }, /lacks the credentials/],
  ['a logged-out running browser', [AGAIN], { isRunning: true, stored: [OLD] }, /lacks the credentials/],
  ['a password', [NEW], { gotSecret: true, stored: [OLD] }, /^secret$/],
  ['a first login without a password', [NEW], {}, /^credentials$/],
  ['no password, over a login', [NEW], { stored: [OLD] }, /may still work/],
  ['no password, over a lost login', [NEW], { stored: [OLD], health: 'needs_login' }, /^credentials$/],
  ['the selector', [AGAIN], { isShown: true, stored: [OLD] }, /^selector$/],
]) {
  test(`the verdict on ${title}`, () => {
    const found = { state: stateOf(cookies), window: isRunning ? undefined : { first: stateOf([FIRST]), ...seen } };
    const sites = new Sites({ sites: { [SITE]: { health } } });
    const { sign, doubt } = judge(found, [SITE], { state: stateOf(stored), sites });
    assert.match(doubt ?? sign, expected);
  });
}
