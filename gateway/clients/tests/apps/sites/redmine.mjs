// Redmine, whose Rails encrypts the whole session into its cookie on each page. The session holds the filter of the
// issue list, and each confirmation. A write adds a note to the first issue of the list.

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { cpSync } from 'node:fs';
import { join, relative } from 'node:path';
import { CHOICES } from '../support/choices.mjs';
import { installed } from '../support/install.mjs';
import { textOf } from '../support/pages.mjs';
import { PASSWORD, USER } from '../support/site.mjs';

const ISSUES = '/projects/shop/issues';

async function start(site) {
  const root = installed('redmine', 'usr/share/redmine');
  cpSync(join(root, 'instances/default'), site.folder, { recursive: true });
  const purge = "SQLite3::Database.new('db.sqlite').execute('DELETE FROM tokens')";
  site.logOut = () => execFileSync('ruby', ['-rsqlite3', '-e', purge], { cwd: site.folder });
  await site.spawn((address) => ['ruby', join(root, 'server.rb'), address], {
    ACCOUNT: `${USER}:${PASSWORD}`,
    BUNDLE_GEMFILE: join(root, 'Gemfile'),
    RAILS_ENV: 'production',
    // Debian's Redmine keeps its data in the folder of this name below `instances`.
    REDMINE_INSTANCE: relative(join(root, 'instances'), site.folder),
    SECRET_KEY_BASE: randomBytes(64).toString('hex'),
    SUBJECTS: CHOICES.join(' '),
  });
}

export default {
  kind: 'an encrypted session in a cookie',
  needs: ['redmine'],
  // Nothing expires, so this only sets how long the agents work.
  lifetime: 4,
  laterSeconds: 0,
  rotates: false,
  slides: false,
  isTranslated: true,
  admitsGuests: true,
  renewsCookie: true,
  steps: {
    login: [
      { goto: `/login?back_url=${ISSUES}` },
      { fill: '#username', value: USER },
      { fill: '#password', value: PASSWORD },
      { click: '#login-submit' },
      { wait: '#loggedas' },
    ],
    choose: [{ goto: `${ISSUES}?set_filter=1&f[]=subject&op[subject]=~&v[subject][]=$CHOICE` }],
    visit: [
      { goto: ISSUES },
      { expect: 'document.querySelector("#loggedas") !== null || document.title' },
      { see: textOf('td.subject') },
    ],
    write: [
      { click: 'td.subject a' },
      { click: '#content > .contextual .icon-edit' },
      { fill: '#issue_notes', value: '$ID' },
      { click: '#issue-form [name=commit]' },
      { wait: '.journal :text-is("$ID")' },
      { see: textOf('#flash_notice', '.subject h3') },
    ],
  },
  start,
};
