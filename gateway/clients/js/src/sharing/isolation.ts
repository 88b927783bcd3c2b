// Tells a test's author which changes of a credential were not saved.

import { unfolded } from '../session-storage.js';
import { ignore } from '../tabs.js';
import type { Cookie } from '../types.js';
import { entryCredentials } from './credentials.js';
import type { Parts } from './logins.js';
import { familyName, isFollowed } from './protocol/families.js';
import { type Entry, entriesOf } from './states.js';

/** It reads only the cookies and the open tabs, since the test may have left its context offline. */
export async function warnOfDropped({ api, updates }: Parts): Promise<void> {
  const { copy, cookies: followed, tokens, jar } = updates;
  if (!jar) return;
  const dropped = await updates
    .alone(async () => {
      const { base } = copy;
      const origins = base.origins.map(({ origin }) => origin);
      const [cookies, shown] = await Promise.all([jar.cookies(), origins.length > 0 ? jar.storage(origins) : []]);
      const present = entriesOf({ cookies, origins: shown.map(unfolded) });
      const isChanged = (old: Entry, entry = present.get(old.place)) => {
        if (old.kind === 'cookies') {
          const cookie = old.item as Cookie;
          // A separate cookie changes in any test, and its stored value still works unless the test has signed out.
          const isExpected = followed.isSeparate(cookie) && copy.signedIn.size === 0;
          return isFollowed(cookie) && !isExpected && entry?.text !== old.text;
        }
        const isRead = old.kind !== 'indexedDB' && shown.some(({ origin }) => origin === old.origin);
        return (
          isRead &&
          entryCredentials(old).length > 0 &&
          (!entry || entryCredentials(entry).some(({ value }) => !tokens.isOfLogin(value)))
        );
      };
      return [...entriesOf(base).values()].filter((old) => isChanged(old));
    })
    .catch(ignore);
  if (!dropped?.length) return;
  const names = dropped.map(({ kind, item, host }) =>
    kind === 'cookies' ? `the cookie "${familyName(item as Cookie)}" of ${host}` : `a token of ${host}`,
  );
  const advice =
    copy.signedIn.size > 0
      ? 'It has signed in or out, which `rotating` does not cover. The site may have ended the login for all ' +
        'workers: give such a test an empty storage state, or an account of its own.'
      : 'If the site rotates a cookie, name it in the option `rotating`. To save all changes, set `save` to "all".';
  api.warn(`The test has changed ${[...new Set(names)].join(' and ')}, which was not saved. ${advice}`);
}
