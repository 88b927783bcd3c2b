// What page tools and `fetch` take for a credential, and in which forms they find it. These tests need no browser.

import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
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

/** Random-looking, but the same in each run. */
const noise = (seed, bytes, encoding) => createHash('shake256', { outputLength: bytes }).update(seed).digest(encoding);
const lettersOf = (text) =>
  decodeURIComponent(text)
    .toLowerCase()
    .replace(/[^a-z\d]/g, '');
const inBase64 = (json) => encoded(JSON.stringify(json), 'base64url');
const JWT_HEADER = inBase64({ alg: 'HS256', typ: 'JWT' });
const JWT_CLAIMS = inBase64({ sub: 'ada', sid: noise('sid', 16, 'hex') });
const JWT = `${JWT_HEADER}.${JWT_CLAIMS}.${noise('signature', 32, 'base64url')}`;
const LARAVEL = { iv: noise('iv', 16, 'base64'), value: noise('value', 96, 'base64'), mac: noise('mac', 32, 'hex') };
/** Cookies, each with a start that an agent can predict or has seen in a masked form. */
const PREDICTABLE = {
  'the claims of a JWT': [JWT, `${JWT_HEADER}.${JWT_CLAIMS.slice(0, 26)}`],
  'a JWT in Base64 JSON': [`base64-${inBase64({ access_token: JWT })}`, 'base64-eyJhY2Nlc3NfdG9rZW4iOiJ'],
  'a Laravel cookie': [encodeURIComponent(encoded(JSON.stringify(LARAVEL), 'base64')), inBase64(LARAVEL).slice(0, 11)],
  'a token with a fixed prefix': [
    `CfDJ8OneKeyIdForAllUsers${noise('key', 48, 'base64url')}`,
    'CfDJ8OneKeyIdForAllUsers',
  ],
};

function redactorOfCookie(value) {
  const cookie = { name: 'login', value, httpOnly: true, domain: 'shop.example', path: '/', expires: -1 };
  return redactorOf(...secretsOf({ cookies: [cookie], origins: [] }));
}

/** Appends letters to `known` for as long as the echo of exactly one guess is redacted. */
function extract(redactor, known) {
  const isRedacted = (guess) => redactor.finds(`["${guess}"]`);
  for (let length = 8; length <= 40; length++) {
    const hits = [...'abcdefghijklmnopqrstuvwxyz0123456789'].filter((next) => isRedacted(known.slice(-length) + next));
    if (hits.length === 1) return extract(redactor, known + hits[0]);
  }
  return known;
}

for (const [name, [value, start]] of Object.entries(PREDICTABLE)) {
  test(`an echo of guesses does not spell out ${name}`, () => {
    const known = lettersOf(start);
    const gained = extract(redactorOfCookie(value), known).slice(known.length);
    const unknown = lettersOf(value).slice(known.length);
    assert.ok(unknown.startsWith(gained));
    assert.ok(gained.length <= 1, `The agent has read ${gained.length} of ${unknown.length} letters: ${gained}`);
  });
}

test('a confirmed guess is no start for the next one, in any encoding', () => {
  const lettersPerGuess = { utf8: 16, base64url: 20, hex: 32 };
  for (const [name, [value]] of Object.entries(PREDICTABLE)) {
    const redactor = redactorOfCookie(value);
    for (const [encoding, minLetters] of Object.entries(lettersPerGuess)) {
      const letters = lettersOf(encoded(value, encoding));
      // Each round takes the part that is recognized first. It must not overlap the part before.
      let from = 0;
      let lastTo = 0;
      for (let to = 1; to <= letters.length; to++) {
        if (!redactor.finds(letters.slice(from, to))) continue;
        while (redactor.finds(letters.slice(from + 1, to))) from++;
        assert.ok(from >= lastTo && to - from >= minLetters, `${name} in ${encoding}: letters ${from} to ${to}`);
        lastTo = to;
        from++;
      }
    }
  }
});

test('the extent of a redaction confirms only whole blocks', () => {
  const value = noise('extent', 32, 'hex');
  const redactor = redactorOf(value);
  const echoOf = (guess) => redactor.redact(guess.padEnd(100, 'z')).replace(/[\da-f]/g, 'z');
  const lengths = Array.from(value, (_, index) => index + 1);
  const confirmed = lengths.filter((length) => echoOf(value.slice(0, length)) !== echoOf(value.slice(0, length - 1)));
  assert.deepEqual(confirmed, [16, 32, 48]);
});

test('a truncated credential is redacted without a remainder', () => {
  const long = noise('long', 55, 'hex');
  const redactor = redactorOf(TOKEN, long);
  const parts = [TOKEN.slice(0, 23)];
  for (let length = 16; length <= long.length; length++) parts.push(long.slice(0, length), long.slice(-length));
  for (let from = 0; from + 47 <= long.length; from++) parts.push(long.slice(from, from + 47));
  for (const part of parts) assert.equal(redactor.redact(`(${part}…)`), '([redacted]…)', part);
});

test('a cookie with a structure is redacted as a whole, and the text around it stays', () => {
  const others = [`s%3A${noise('id', 16, 'hex')}.short1`, encoded('ada:hunter2', 'base64'), encoded(TOKEN, 'hex')];
  for (const value of [...Object.values(PREDICTABLE).map(([cookie]) => cookie), ...others]) {
    const redactor = redactorOfCookie(value);
    for (const form of [value, decodeURIComponent(value), encoded(value, 'base64'), encoded(value, 'hex')]) {
      assert.match(redactor.redact(`Yours: ${form}, Ada`), /^Yours: \[redacted\].{0,6}, Ada$/, form);
    }
  }
});

test('present credentials outlast any number of earlier ones', () => {
  const redactor = new Redactor();
  const values = Array.from({ length: 400 }, () => randomBytes(768).toString('base64'));
  for (const value of values) redactor.learn([TOKEN, value]);
  assert.match(redactor.redact(`${TOKEN} and ${values.at(-50)}`), /^\[redacted] and [+/]*\[redacted][+/]*$/);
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
