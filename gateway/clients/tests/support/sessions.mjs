// Values of session cookies in the formats that sites use.

import { createCipheriv, createDecipheriv, randomBytes } from 'node:crypto';

const KEY = randomBytes(32);
const encoded = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
const decoded = (text) => JSON.parse(Buffer.from(text, 'base64url').toString());

/** Random text of a length. */
export const random = (length) => randomBytes(length).toString('hex').slice(0, length);

/** Each `write`s a session as a new value, and `read`s it back. */
export const FORMATS = {
  opaque: {
    write(session) {
      const nonce = randomBytes(16);
      const text = JSON.stringify({ ...session, padding: random(40) });
      return Buffer.concat([nonce, createCipheriv('aes-256-ctr', KEY, nonce).update(text)]).toString('hex');
    },
    read(value) {
      const bytes = Buffer.from(value, 'hex');
      return JSON.parse(createDecipheriv('aes-256-ctr', KEY, bytes.subarray(0, 16)).update(bytes.subarray(16)));
    },
  },
  framework: {
    write: (session) => `${encoded(session)}.${random(6)}.${random(27)}`,
    read: (value) => decoded(value.split('.')[0]),
  },
  jwt: {
    write: (session) => `${encoded({ alg: 'HS256' })}.${encoded(session)}.${random(43)}`,
    read: (value) => decoded(value.split('.')[1]),
  },
  sealed: {
    write: (session) => `Fe26.2*${FORMATS.opaque.write(session)}`,
    read: (value) => FORMATS.opaque.read(value.split('*')[1]),
  },
};

/** The values of a `Cookie` header by their names. */
export const cookiesIn = (header = '') => Object.fromEntries(header.split('; ').map((pair) => pair.split('=')));
