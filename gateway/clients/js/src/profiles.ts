// Reads `client.toml`, the profiles that `pspd profile` and `psp-edge auth` write.

import { existsSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
// @ts-expect-error -- The package has a CommonJS build, but declares its types only as a module.
import { TomlError, parse } from 'smol-toml';
import { invalid } from './errors.js';
import { readText } from './text-files.js';

/** The fields of a profile that the packages use. `pspd` has more, and refuses a file with unknown ones. */
export interface Profile {
  endpoint?: string;
  key_file?: string;
}

/** The content of the file. */
export interface Profiles {
  default?: string;
  profiles: Map<string, Profile>;
}

/** An environment variable. An empty one counts as not set. */
export function variable(name: string): string | undefined {
  return process.env[name] === '' ? undefined : process.env[name];
}

/** The path of the file. */
export function profilesFile(): string {
  return resolve(variable('PSP_CLIENT_CONFIG') ??
    join(variable('XDG_CONFIG_HOME') ?? join(homedir(), '.config'), 'pspd/client.toml'));
}

/** Resolves a path of a profile, which begins at the file's folder, or with `~` at the home folder. */
export function profilePath(path: string): string {
  return path.startsWith('~/') ? join(homedir(), path.slice(2)) : resolve(dirname(profilesFile()), path);
}

const isText = (value: unknown) => value === undefined || typeof value === 'string';
const isTable = (value: unknown): value is Record<string, unknown> =>
  Object.prototype.toString.call(value) === '[object Object]';
const isProfile = (value: unknown) => isTable(value) && isText(value.endpoint) && isText(value.key_file);

/** Reads the file, with the fields that only `pspd` knows. Without a file, there are no profiles. */
export function readProfiles(): Profiles {
  const file = profilesFile();
  let content: Record<string, unknown> = {};
  try {
    if (existsSync(file)) content = parse(readText(file));
  } catch (error) {
    // The parser's message quotes the line, which may have a key that does not belong there.
    const why = error instanceof TomlError ? `invalid TOML in line ${error.line}` : (error as { code?: string }).code;
    throw invalid(`Cannot read ${file} (${why}): correct or remove it.`);
  }
  const { profiles = {} } = content;
  if (!isText(content.default) || !isTable(profiles) || !Object.values(profiles).every(isProfile)) {
    throw invalid(`Cannot read ${file}: profiles must be tables, and their fields and \`default\` strings.`);
  }
  return { ...content, profiles: new Map(Object.entries(profiles as Record<string, Profile>)) };
}
