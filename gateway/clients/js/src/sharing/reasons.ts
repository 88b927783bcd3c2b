// Says why an agent is not logged in, and what the user can do.

import { masked } from '../debug.js';
import { NotLoggedInError } from '../errors.js';
import { PROGRAM } from '../program.js';
import { loginCommand } from './explain.js';

const MAX_NAMED_SITES = 10;
const MAX_NAMED_ENTRIES = 5;

export const REASONS = {
  missing: 'no login is stored',
  gone: 'nothing of the login is left',
  probe: 'its own page is logged out',
  check: '`check` returned false',
  turnedAway: 'the site was out of reach for a refresh, or could not serve it',
  reported: 'an agent has reported that the login no longer works, or a logout was saved',
  end: 'its cookies and tokens have expired',
  interrupted: 'a refresh ended without a stored answer, so its token may be spent',
  unsaved: 'the stored login lacks the newest answer to a refresh, so its token is spent',
  failedTwice: 'the refresh callback has failed again, so its token may be spent. The next call tries once more',
  notPortable: 'the login is not portable, because its tokens are bound to a key that cannot be exported (DPoP)',
  refused: (status: number) => `the site answered the refresh request with status ${status}`,
  loginFailed: '`check` returned false after `login`, so nothing was saved',
  otherFailed: 'the `login` of another agent has just failed, so it was not tried again',
  loginEmpty: '`login` left no cookies or storage for these sites, so nothing was saved',
  loginSpent: 'the new state has credentials that an earlier refresh has spent, so it was not saved',
  notRestored: 'the login does not work after a restore',
};

export const ADVICE = {
  logIn: 'Pass `login` for this site, or log in and save the session again.',
  wait: 'Pass `login` for this site, or log in and save the session again. `waitForLogin` waits for that.',
  create: 'If the work logs in itself, pass `create`.',
  verify: 'Pass `login` or `check` to prevent that.',
  ownLogin: 'Each agent must log in by itself, outside `use`.',
  keepAll: 'To keep the storage of all agents, use `exclusive` in each.',
  goBack: 'If it was deleted, `undelete` it before a new login takes its name. ' +
    'After a logged-out save, `rollback` to `last-good`.',
  stays: 'The stored login stays as it was.',
  undo: 'Replaced cookies were saved already. If the work has logged out, `rollback` to `last-good` with `force`.',
  mendLogin: 'Make `login` wait until the site has logged in, and check the credentials, `url` and `sites`.',
  mendSites: 'Add all sites of the sign-on to `sites`. A login that a page keeps in memory cannot be shared.',
};

/** The warning for a login with DPoP. */
export const NOT_PORTABLE = `${REASONS.notPortable}. ${ADVICE.ownLogin}`;

/** A URL for a message. Its user, parameters and fragment may be secret. */
export function redacted(url: string): string {
  return url.replace(/(?<=\/\/)[^/?#]*@/, '').replace(/[;?#].*/s, '');
}

/** The warning for a request that a restore has ended. */
export function notSent({ method, url }: { method: string; url: string }): string {
  return `The request ${method} ${masked(url)} was not sent: another agent has replaced the login, so its tab was ` +
    'loaded again with the new one. Repeat that step.';
}

/** Says which entries a warning is about, and that the site itself has lost nothing. */
export function onlyStorage(entries: { kind: string; name: string }[]): string {
  const all = entries.map(({ kind, name }) => `${kind === 'cookies' ? 'cookie' : kind} ${JSON.stringify(name)}`);
  const rest = all.length - MAX_NAMED_ENTRIES;
  const names = all.slice(0, MAX_NAMED_ENTRIES).join(', ') + (rest > 0 ? ` and ${rest} more` : '');
  return `This concerns only browser storage${names && ` (${names})`}. What the work did at the site still holds, ` +
    `so do not repeat it. ${ADVICE.keepAll}`;
}

/** The first of some sites, and the number of the others. */
export function listed(sites: string[]): string {
  const rest = sites.length - MAX_NAMED_SITES;
  return sites.slice(0, MAX_NAMED_SITES).join(', ') + (rest > 0 ? ` and ${rest} more` : '');
}

/** The warning for a cookie that has turned out to work only once. */
export function nowShared(login: string, { site, name }: { site: string; name: string }): string {
  return `${site} has refused a value of the cookie "${name}" that it had replaced for another agent, so agents ` +
    'share that cookie from now on. The site may need one new login. If each agent must keep its own, run ' +
    `\`${PROGRAM} forget ${login} ${name}\`, or name the cookie in \`separate\`.`;
}

/** The warning for a token in another site's frame that was not saved. */
export function inFrame(origin: string): string {
  return `A frame of ${origin} has a token that was not saved. If the login needs it, it is not portable: add that ` +
    'site to `sites`, and log in with a browser that Playwright has launched.';
}

/** How a person logs in again. */
export function fixFor(name: string, address: string): string {
  return `To log in again, run \`${loginCommand({ name, program: PROGRAM }, address)}\`.`;
}

/** Where `check` was false, and what to try. */
export function checkedAt(url: string): string {
  return `(at ${redacted(url)}; if that is the wrong page, set \`url\`; if it renders late, make \`check\` wait)`;
}

export function notLoggedIn(name: string, site: string | undefined, reason: string, advice: string): NotLoggedInError {
  const ways = reason === REASONS.missing ? `${advice} ${ADVICE.goBack}` : advice;
  const message = `Session "${name}" is not logged in${site ? ` to ${site}` : ''}: ${reason}. ${ways}`;
  return new NotLoggedInError(message, { code: 'needs_login' });
}
