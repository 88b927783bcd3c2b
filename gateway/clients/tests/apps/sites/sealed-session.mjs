// Each response encrypts the session anew, in no framework's format. Every earlier value keeps working.

import { createCipheriv, createDecipheriv, randomBytes } from 'node:crypto';
import { CONCURRENT_STEPS } from '../support/concurrency.mjs';
import { cookieSite } from '../support/cookie-site.mjs';

const CIPHER = 'aes-256-gcm';
const IV_BYTES = 12;
const TAG_BYTES = 16;
const key = randomBytes(32);
/** Gives the session the size of one with an id and a CSRF secret. */
const padding = randomBytes(48).toString('hex');

function seal(session) {
  const iv = randomBytes(IV_BYTES);
  const cipher = createCipheriv(CIPHER, key, iv);
  const encrypted = Buffer.concat([cipher.update(JSON.stringify({ ...session, padding })), cipher.final()]);
  return Buffer.concat([iv, encrypted, cipher.getAuthTag()]).toString('base64url');
}

function unseal(value) {
  try {
    const bytes = Buffer.from(value, 'base64url');
    const decipher = createDecipheriv(CIPHER, key, bytes.subarray(0, IV_BYTES));
    decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
    return JSON.parse(Buffer.concat([decipher.update(bytes.subarray(IV_BYTES, -TAG_BYTES)), decipher.final()]));
  } catch {
    // The cookie is missing or damaged.
    return undefined;
  }
}

export default {
  kind: 'a cookie that each response encrypts anew',
  renewsCookie: true,
  ...cookieSite({
    encode: (session) => ({ notes_session: seal(session) }),
    decode: (cookies) => unseal(cookies.notes_session),
  }),
  steps: CONCURRENT_STEPS,
};
