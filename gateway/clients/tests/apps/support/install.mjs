// Installs third-party code under .run/apps, from the lock files in `packages`.

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

const PACKAGES = fileURLToPath(new URL('../packages', import.meta.url));
const REPOSITORY = fileURLToPath(new URL('../../../../..', import.meta.url));
const INSTALLED = join(REPOSITORY, '.run/apps');
/** The variables of a script `install`. */
const TOOLS = { DEBIAN: fileURLToPath(new URL('debian', import.meta.url)), REPOSITORY };

/** The path of a file in an installed set of packages. */
export const installed = (set, ...path) => join(INSTALLED, set, ...path);

/** Imports a module of an installed set of npm packages. */
export async function importFrom(set, name) {
  return (await import(pathToFileURL(installed(set, 'import.mjs')))).default(name);
}

/** Installs one folder of `packages`, unless that was done with the same files. */
export function install(set) {
  const [source, cwd, stamp] = [join(PACKAGES, set), installed(set), installed(set, 'installed')];
  const files = readdirSync(source).sort();
  const hash = files.reduce((sum, file) => sum.update(readFileSync(join(source, file))), createHash('sha256'));
  const digest = hash.digest('hex');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === digest) return;

  console.log(`apps: installing ${set} in ${cwd}`);
  rmSync(cwd, { recursive: true, force: true });
  cpSync(source, cwd, { recursive: true });
  const env = { ...process.env, ...TOOLS };
  const run = (program, ...args) => execFileSync(program, args, { cwd, env, stdio: 'inherit' });
  if (files.includes('package-lock.json')) {
    run('npm', 'ci', '--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error');
    // Node.js resolves a package's name from the folder of the importing module.
    writeFileSync(join(cwd, 'import.mjs'), 'export default (name) => import(name);\n');
  } else if (files.includes('requirements.txt')) {
    run('uv', 'venv', '--quiet', '--no-project', '--python', 'python3', 'venv');
    run('uv', 'pip', 'install', '--quiet', '--python', './venv', '--requirements', 'requirements.txt');
  } else {
    run('./install');
  }
  writeFileSync(stamp, digest);
}
