// MediaWiki keeps its session on the server, and confirms each edit through a cookie of its own. Each agent filters the
// list of pages, and a write replaces the text of the first one.
/* global document, mw, window */

import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { CHOICES } from '../support/choices.mjs';
import { installed } from '../support/install.mjs';
import { textOf } from '../support/pages.mjs';
import { PASSWORD, USER } from '../support/site.mjs';

const ROOT = installed('mediawiki', 'usr/share/mediawiki');

async function start(site) {
  const env = {
    MW_CONFIG_FILE: installed('mediawiki', 'settings.php'),
    SECRET_KEY: randomBytes(32).toString('hex'),
    WIKI: site.folder,
  };
  function maintain(script, args, variables) {
    const options = { cwd: site.folder, env: { ...process.env, ...variables } };
    return promisify(execFile)('php', [join(ROOT, 'maintenance', script), ...args], options);
  }
  const database = ['--dbtype=sqlite', '--dbname=wiki', `--dbpath=${site.folder}`, `--confpath=${site.folder}`];
  await maintain('install.php', [...database, `--pass=${PASSWORD}`, 'Shop', USER]);
  const files = CHOICES.map((choice) => `Stock_of_${choice}.txt`);
  for (const file of files) writeFileSync(join(site.folder, file), 'None');
  await maintain('importTextFiles.php', files, env);
  site.logOut = () => maintain('invalidateUserSessions.php', [`--user=${USER}`], env);
  await site.spawn((address) => ['php', '-q', '-S', address, '-t', ROOT], env);
}

/** The page's title, and the message that its script shows after an edit. The message itself soon disappears. */
async function confirmation() {
  const title = document.querySelector('h1').textContent.trim();
  await new Promise((resolve) => window.RLQ.push([['mediawiki.base'], resolve]));
  if (!mw.config.get('wgPostEdit')) return 'no confirmation';
  const { message } = await new Promise((resolve) => mw.hook('postEdit').add(resolve));
  return `${title}: ${message.textContent ?? message}`;
}

export default {
  kind: 'a session on the server, and cookies for confirmations',
  needs: ['mediawiki'],
  // Nothing expires, so this only sets how long the agents work.
  lifetime: 4,
  laterSeconds: 0,
  rotates: false,
  slides: false,
  isTranslated: true,
  admitsGuests: true,
  steps: {
    login: [
      { goto: '/index.php?title=Special:UserLogin' },
      { fill: '#wpName1', value: USER },
      { fill: '#wpPassword1', value: PASSWORD },
      { click: '#wpLoginAttempt' },
      { wait: '#pt-logout' },
    ],
    visit: [
      { goto: '/index.php?title=Special:PrefixIndex&prefix=Stock_of_$CHOICE' },
      { expect: 'document.querySelector("#pt-logout") !== null || document.title' },
      { see: textOf('.mw-prefixindex-list a') },
    ],
    write: [
      { click: '.mw-prefixindex-list a' },
      { click: '#ca-edit a' },
      { fill: '#wpTextbox1', value: '$ID' },
      { click: '#wpSave' },
      { wait: '.action-view #footer' },
      { see: `(${confirmation})()` },
    ],
  },
  start,
};
