// Says why an agent is not logged in, and what the user can do.

import { NotLoggedInError } from '../errors.js';

export const REASONS = {
  missing: 'no login is stored',
  check: '`check` returned false',
  turnedAway: 'the site was out of reach for a refresh, or answered it with status 429',
  reported: 'an agent has reported that the login no longer works, or a logout was saved',
  end: 'its cookies and tokens have expired',
  interrupted: 'a refresh ended without a stored answer, so its token may be spent',
  unsaved: 'the stored login lacks the newest answer to a refresh, so its token is spent',
  repeated: 'a page repeats a hidden `token` that a refresh may have spent, so it cannot be sent. ' +
    'If that token never changes, omit `refresh`, and clear the stored pattern ' +
    'by PATCH /api/v2/sessions/{id}/sites with `"refresh": []`',
  unanswered: 'the site did not answer the refresh request, so its token may be spent',
  refused: (status: number) => `the site answered the refresh request with status ${status}`,
  loginFailed: '`check` returned false after `login`, so nothing was saved',
  loginEmpty: '`login` left no cookies or storage for these sites, so nothing was saved',
  loginSpent: 'the new state has credentials that an earlier refresh has spent, so it was not saved',
  notRestored: 'the login does not work after a restore',
};

export const ADVICE = {
  logIn: 'Pass `login` for this site, or log in and save the session again.',
  wait: 'Pass `login` for this site, or log in and save the session again. `waitForLogin` waits for that.',
  create: 'If the work logs in itself, pass `create`.',
  verify: 'Pass `login` or `check` to prevent that.',
  takeTurns: 'To be safe, use `exclusive` in every agent.',
  keepAll: 'To keep the changes of all agents, use `exclusive` in each.',
  goBack: 'If it was deleted, `undelete` it before a new login takes its name. ' +
    'After a logged-out save, `rollback` to `last-good`.',
  mendLogin: 'Make `login` wait until the site has logged in, and check the credentials, `url` and `sites`.',
  mendSites: 'Add all sites of the sign-on to `sites`. A login that a page keeps in memory cannot be shared.',
};

/** A URL for a message. Its user, parameters and fragment may be secret. */
export function redacted(url: string): string {
  return url.replace(/(?<=\/\/)[^/?#]*@/, '').replace(/[;?#].*/s, '');
}

/** The warning for a refresh that found no connection. The page sees only that its request has failed. */
export function notSent(url: string, cause: string): string {
  return `A refresh was not sent: Playwright cannot reach ${redacted(url)} (${cause}). If the browser can, give ` +
    'Playwright the same `proxy`, hosts or NODE_EXTRA_CA_CERTS, or use `exclusive` without `refresh`.';
}

/** Where `check` was false, and what to try. */
export function checkedAt(url: string): string {
  return `(at ${redacted(url)}; if that is the wrong page, set \`url\`; if it renders late, make \`check\` wait)`;
}

export function notLoggedIn(name: string, site: string | undefined, reason: string, advice: string): NotLoggedInError {
  const ways = reason === REASONS.missing ? `${ADVICE.goBack} Otherwise: ${advice}` : advice;
  const message = `Session "${name}" is not logged in${site ? ` to ${site}` : ''}: ${reason}. ${ways}`;
  return new NotLoggedInError(message, { code: 'needs_login' });
}
