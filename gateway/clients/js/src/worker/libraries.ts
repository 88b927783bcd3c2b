// The shared libraries of this Node.js. One from conda, Homebrew or Nix has them outside the system's folders.

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

/** The libraries that this process has loaded, by the paths at which the dynamic linker has found them. */
export function loadedLibraries(): string[] {
  const { sharedObjects = [] } = process.report.getReport() as { sharedObjects?: string[] };
  // The kernel's vDSO is listed without a folder.
  return sharedObjects.filter((path) => path.includes('/')).map((path) => resolve(path)).filter(existsSync);
}

/** The worker's `LD_LIBRARY_PATH`, for a process in another working folder. */
export function libraryPath(): string | undefined {
  const folders = process.env.LD_LIBRARY_PATH;
  return folders ? folders.split(':').map((folder) => resolve(folder)).join(':') : undefined;
}
