// Starts a Django project that is one file of `sites`.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { installed } from './install.mjs';
import { PASSWORD, USER } from './site.mjs';

const pathOf = (relative) => fileURLToPath(new URL(relative, import.meta.url));

/** The project serves `page` at `/`, and the set of npm packages `scripts` at `/lib`. */
export function startDjango(site, file, { lifetime, page = '', scripts }) {
  writeFileSync(join(site.folder, 'index.html'), page);
  site.logOut = () => fetch(`${site.url}/end-sessions`);
  return site.spawn((address) => [installed('django', 'venv/bin/python'), pathOf(`../sites/${file}`), address], {
    ACCOUNT: `${USER}:${PASSWORD}`,
    IDLE: site.idleSeconds ?? '',
    LIFETIME: lifetime,
    PYTHONPATH: pathOf('.'),
    SCRIPTS: scripts ? installed(scripts, 'node_modules') : '',
  });
}
