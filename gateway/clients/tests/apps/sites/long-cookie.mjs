// A ticket of 900 bytes that never changes, like one with many claims. A second cookie names the workspace.

import { randomBytes } from 'node:crypto';
import { CONCURRENT_STEPS } from '../support/concurrency.mjs';
import { cookieSite } from '../support/cookie-site.mjs';
import { USER } from '../support/site.mjs';

const TICKET_BYTES = 900;
const ticket = randomBytes(TICKET_BYTES).toString('base64url').slice(0, TICKET_BYTES);

export default {
  kind: 'a cookie of 900 bytes that never changes',
  ...cookieSite({
    encode: ({ workspace }) => ({ ticket, workspace }),
    decode: (cookies) => (cookies.ticket === ticket ? { user: USER, workspace: cookies.workspace } : undefined),
  }),
  steps: CONCURRENT_STEPS,
};
