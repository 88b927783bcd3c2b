// Finds the files that a sandbox needs: Node.js and this package with their dependencies, Playwright and the browser.
// Each is mounted by itself, because the folder around it may be a project with secrets.

import { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';
import { findCommand, launchOptions } from '../cli/chromium.js';
import { PSPError, invalid, members } from '../errors.js';
import { newest } from '../playwright.js';
import type { WorkerOptions } from './command.js';
import { loadedLibraries } from './libraries.js';

/** What all sandboxes of a worker are made of. Paths are the same inside and outside. */
export interface Installation {
  bubblewrap: string;
  program: string;
  playwright: string;
  browser: string;
  /** The real path of each file or folder, by the path at which programs look for it. */
  paths: Map<string, string>;
  /** The additional certificate authorities, as DER in Base64. */
  authorities: string[];
  memoryBytes: number;
}

/** The error of a worker that must not start. */
export function cannotIsolate(why: string): PSPError {
  return new PSPError(`This worker cannot isolate browsers, so it does not start: ${why}`, { code: 'browser_missing' });
}

function addDependencies(folder: string, paths: Installation['paths']): void {
  const manifest = join(folder, 'package.json');
  for (const name of Object.keys(members(readFileSync(manifest, 'utf8')).dependencies ?? {})) {
    const found = createRequire(manifest).resolve.paths(name)?.map((it) => join(it, name)).find(existsSync);
    if (!found || paths.has(found)) continue;
    paths.set(found, realpathSync(found));
    addDependencies(realpathSync(found), paths);
  }
}

function readAuthorities(file: string, browser: string): string[] {
  if (/headless.shell/.test(browser)) throw invalid('The headless shell ignores --ca: give Chromium with --browser.');
  try {
    const blocks = readFileSync(file, 'utf8').match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g);
    if (!blocks) throw new Error('it has no certificate');
    return blocks.map((block) => new X509Certificate(block).raw.toString('base64'));
  } catch (error) {
    throw invalid(`Cannot read --ca ${file} (${(error as Error).message}): give a PEM file with certificates.`);
  }
}

/** Throws if a part is missing. */
export function findInstallation(options: WorkerOptions): Installation {
  if (process.platform !== 'linux') throw cannotIsolate("that needs Linux. Run the worker's container image.");
  const bubblewrap = findCommand('bwrap');
  if (!bubblewrap) throw cannotIsolate('`bwrap` is not on the PATH. Install the package bubblewrap.');
  const browser = realpathSync(launchOptions({ browser: options.browser, headless: true }).executablePath as string);
  const playwright = newest().folder();
  // The Python package carries the whole program in one file.
  const root = __filename.endsWith('.cjs') ? undefined : join(__dirname, '../..');
  const paths = new Map([
    process.execPath,
    ...loadedLibraries(),
    playwright,
    existsSync(join(dirname(browser), 'icudtl.dat')) ? dirname(browser) : browser,
    ...(root ? [join(root, 'dist'), join(root, 'package.json')] : [__filename]),
  ].map((path) => [path, realpathSync(path)]));
  for (const folder of [playwright, root ?? []].flat()) addDependencies(folder, paths);
  const program = root ? join(root, 'dist/cli/main.js') : __filename;
  const authorities = options.ca === undefined ? [] : readAuthorities(options.ca, browser);
  return { bubblewrap, program, playwright, browser, paths, authorities, memoryBytes: options.memory * 2 ** 20 };
}
