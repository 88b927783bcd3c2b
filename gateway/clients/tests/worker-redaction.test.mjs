// What page tools and `fetch` take for a credential, and in which forms they find it. These tests need no browser.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { Redactor } from '../js/dist/worker/inside/tools/redactor.js';
import { secretsOf } from '../js/dist/worker/inside/tools/secrets.js';

const TOKEN = 'kX9/f2Lq+Zr7Vb-41mTe_8HsWc0yPa5N';
const encoded = (text, encoding) => Buffer.from(text).toString(encoding);
const eachCharacter = (write) => [...TOKEN].map((character) => write(character.charCodeAt(0))).join('');

function redactorOf(...values) {
  const redactor = new Redactor();
  redactor.learn(values);
  return redactor;
}

test('a credential is redacted in its encodings and parts', () => {
  const forms = [
    TOKEN,
    TOKEN.toUpperCase(),
    TOKEN.slice(7, 23),
    [...TOKEN].join(' '),
    TOKEN.replace(/.{8}(?!$)/g, '$&</b><b>'),
    TOKEN.replace(/.{8}(?!$)/g, '$&\n  - generic [ref=e7]: '),
    encodeURIComponent(encodeURIComponent(TOKEN)),
    eachCharacter((code) => `%${code.toString(16)}`),
    eachCharacter((code) => `&#${code};`),
    eachCharacter((code) => `\\u00${code.toString(16)}`),
    encoded(TOKEN, 'hex'),
    ...['', 'a', 'a:'].map((prefix) => encoded(prefix + TOKEN, 'base64url')),
  ];
  for (const form of forms) {
    assert.match(redactorOf(TOKEN).redact(`Yours: ${form}!`), /^Yours: .{0,4}\[redacted\].{0,4}!$/, form);
  }
  assert.equal(redactorOf('a1b2c3d4').redact('id=a1b2c3d4;'), 'id=[redacted];');
});

test('a token that only its name or format reveals is redacted, and other text stays', () => {
  const redactor = redactorOf(TOKEN);
  const jwt = `${encoded('{"alg":"none"}', 'base64url')}.${encoded('{"sub":"ada"}', 'base64url')}.c2lnbmF0dXJl`;
  assert.equal(redactor.redact(`a ${jwt} b`), 'a [redacted] b');
  assert.equal(redactor.redact('{"accessToken": "0123456789abcdefgh"}'), '{"accessToken": "[redacted]"}');
  const plain = '{"nextPageToken": "0123456789abcdefgh", "csrf-token": "0123456789abcdefgh"} 100% &amp; größer';
  assert.equal(redactor.redact(plain), plain);
});

test('the known start of a credential does not let a guess test the next character', () => {
  const redactor = redactorOf(`user-ada-lovelace.${TOKEN}`);
  assert.equal(redactor.redact('a-lovelace.kX9'), 'a-lovelace.kX9');
});

test('present credentials outlast any number of earlier ones', () => {
  const redactor = new Redactor();
  const values = Array.from({ length: 400 }, () => randomBytes(768).toString('base64'));
  for (const value of values) redactor.learn([TOKEN, value]);
  assert.equal(redactor.redact(`${TOKEN} and ${values.at(-50)}`).replaceAll('=', ''), '[redacted] and [redacted]');
});

test('cookies and storage yield their credentials, but no address, setting or CSRF token', () => {
  const cookie = (name, value, httpOnly) => ({ name, value, httpOnly, domain: 'shop.example', path: '/', expires: -1 });
  const cookies = [
    cookie('sid', 'short123', true),
    cookie('visible', 'cookie-0123456789'),
    cookie('json', encodeURIComponent('{"name":"Ada Lovelace","key":"inner-0123456789"}'), true),
    cookie('callback', encodeURIComponent('https://shop.example/orders/1'), true),
    cookie('csrftoken', 'csrf-0123456789abc', true),
    cookie('theme', 'dark-contrast'),
  ];
  const localStorage = [
    { name: 'auth', value: '{"access":"access-0123456789","order":"order-0123456789abc"}' },
    { name: 'x', value: 'stored-0123456789' },
    { name: 'mail', value: 'ada.1815@shop.example' },
  ];
  assert.deepEqual(
    new Set(secretsOf({ cookies, origins: [{ origin: 'https://shop.example', localStorage }] })),
    new Set(['short123', 'cookie-0123456789', 'inner-0123456789', 'access-0123456789', 'stored-0123456789']),
  );
});
