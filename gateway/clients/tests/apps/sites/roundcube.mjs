// Roundcube replaces its second cookie every minute, and destroys the session if a request has one that is older than
// the last three. Its clock runs faster here. A write adds a contact.
/* global rcmail, URLSearchParams */

import { execFileSync } from 'node:child_process';
import { copyFileSync, readdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { installed } from '../support/install.mjs';
import { formSteps } from '../support/pages.mjs';

const CLOCK_RATE = 10;
/** The shortest session that Roundcube allows. */
const SESSION_SECONDS = 120;

/** An IMAP server without mail, which accepts every command. Roundcube logs in by logging in there. */
function serveImap(socket) {
  socket.write('* OK [CAPABILITY IMAP4rev1] ready\r\n');
  createInterface({ input: socket })
    .on('line', (line) => socket.write(`${line.split(' ')[0]} OK done\r\n`))
    .on('error', () => {});
}

async function start(site) {
  const root = installed('roundcube', 'usr/share/roundcube/');
  // SQLite keeps the real time, so a slower clock would not make a session last longer.
  const seconds = Math.max(SESSION_SECONDS, site.idleSeconds ?? 0);
  const config = {
    db_dsnw: `sqlite:///${join(site.folder, 'db.sqlite')}`,
    des_key: 'twenty-four-letters-long',
    imap_host: `127.0.0.1:${await site.listen(createServer(serveImap))}`,
    language: site.language === 'de' ? 'de_DE' : 'en_US',
    log_dir: site.folder,
    plugins: ['counts'],
    session_lifetime: seconds / 60,
    temp_dir: site.folder,
  };
  const defaults = installed('roundcube', 'etc/roundcube');
  for (const file of readdirSync(defaults).filter((name) => name.endsWith('.php'))) {
    copyFileSync(join(defaults, file), join(site.folder, file));
  }
  writeFileSync(join(site.folder, 'config.inc.php'), `<?php $config = json_decode('${JSON.stringify(config)}', true);`);
  writeFileSync(join(site.folder, 'prepend.php'), `<?php define('INSTALL_PATH', '${root}');`);
  const settings = {
    auto_prepend_file: join(site.folder, 'prepend.php'),
    include_path: installed('roundcube', 'usr/share/php'),
  };
  const options = Object.entries(settings).flatMap(([name, value]) => ['-d', `${name}=${value}`]);
  const purge = "(new PDO('sqlite:db.sqlite'))->exec('DELETE FROM session');";
  site.logOut = () => execFileSync('php', ['-r', purge], { cwd: site.folder });
  await site.spawn((address) => ['php', ...options, '-q', '-S', address, '-t', root], {
    FAKETIME: `+0 x${site.idleSeconds ? seconds / site.idleSeconds : CLOCK_RATE}`,
    FAKETIME_DONT_FAKE_MONOTONIC: '1',
    LD_PRELOAD: installed('roundcube', 'libfaketime.so.1'),
    ROUNDCUBE_CONFIG_DIR: site.folder,
  });
}

async function addContact(name) {
  const body = new URLSearchParams({ _token: rcmail.env.request_token, _source: '0', _name: name });
  const response = await fetch('/?_task=addressbook&_action=save&_framed=1', { method: 'POST', body });
  return (await response.text()).includes('Successfully saved') || `not saved, with status ${response.status}`;
}

export default {
  kind: 'an old cookie destroys the session',
  needs: ['roundcube'],
  lifetime: SESSION_SECONDS / CLOCK_RATE,
  laterSeconds: 0,
  isTranslated: true,
  steps: {
    login: [{ goto: '/?_task=addressbook' }, ...formSteps('[name=_user]', '[name=_pass]'), { wait: 'a.logout' }],
    visit: [{ goto: '/?_task=addressbook' }, { expect: 'rcmail.env.task === "addressbook" || document.title' }],
    write: [{ expect: `(${addContact})("$ID")` }],
    leave: [],
  },
  start,
};
