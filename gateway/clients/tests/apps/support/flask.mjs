// Starts a Flask project that is one file of `sites`.

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { installed } from './install.mjs';
import { PASSWORD, USER } from './site.mjs';

const pathOf = (relative) => fileURLToPath(new URL(relative, import.meta.url));

/** The project finds `page` in `index.html`. */
export function startFlask(site, file, { lifetime, page = '' }) {
  writeFileSync(join(site.folder, 'index.html'), page);
  return site.spawn((address) => [installed('flask', 'venv/bin/python'), pathOf(`../sites/${file}`), address], {
    ACCOUNT: `${USER}:${PASSWORD}`,
    LIFETIME: lifetime,
    PYTHONPATH: pathOf('.'),
  });
}
