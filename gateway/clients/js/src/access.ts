// Chooses a client's cluster and key: from its options, then from variables, then from a profile.
//
// A profile's key goes only to the profile's addresses. A client that has an address and a key reads no file.

import { baseOf, parseNodes } from './endpoints.js';
import { invalid } from './errors.js';
import { type Profile, profilePath, profilesFile, readProfiles, variable } from './profiles.js';
import { PROGRAM } from './program.js';
import { readText } from './text-files.js';
import type { Options } from './types.js';

/** A cluster and the key for it. */
export interface Access {
  endpoint: string[];
  apiKey: string;
  /** The profile that has supplied the key. */
  profile?: string;
}

const KEY = /^[!-~]+$/;

let pinned: { access?: Access } | undefined;

/** Gives all clients without options the access of the first, so that a new profile cannot split a command's work. */
export function pinAccess(): void {
  pinned = {};
}

/** Whether all these addresses are the profile's. */
export function hasNodes({ endpoint }: Profile, nodes: string[]): boolean {
  const own = endpoint?.split(',').map((entry) => baseOf(entry.trim())) ?? [];
  return nodes.every((node) => own.includes(node));
}

function chosenProfile(): (Profile & { name: string }) | undefined {
  const named = variable('PSP_PROFILE');
  // As for `pspd`, these name a cluster, which need not be the default one.
  if (!named && (variable('PSP_ADMIN') ?? variable('PSP_DATA'))) return undefined;
  const all = readProfiles();
  const name = named ?? all.default;
  if (name === undefined) return undefined;
  const profile = all.profiles.get(name);
  if (profile) return { ...profile, name };
  throw invalid(`${profilesFile()} has no profile "${name}": check PSP_PROFILE, or run \`${PROGRAM} auth URL\`.`);
}

function readKey(name: string, file: string): string {
  let why: string | undefined;
  try {
    const key = readText(profilePath(file)).trim();
    if (KEY.test(key)) return key;
    why = key ? 'it has several lines, or characters that no key has' : 'it is empty';
  } catch (error) {
    why = (error as NodeJS.ErrnoException).code;
  }
  throw invalid(`Cannot read the key file of the profile "${name}" (${why}): correct it, or run \`${PROGRAM} auth\`.`);
}

function checked(key = ''): string {
  if (KEY.test(key.trim())) return key.trim();
  const advice = `run \`${PROGRAM} auth\`, or set PSP_API_KEY`;
  throw invalid(`The API key is missing, or has characters that no key has: ${advice}.`);
}

/** The access that these options and the environment give now. */
export function readAccess(options: Options = {}): Access {
  const [given, key] = [options.endpoint ?? variable('PSP_ENDPOINT'), options.apiKey ?? variable('PSP_API_KEY')];
  const profile = given === undefined || key === undefined ? chosenProfile() : undefined;
  const endpoint = given === undefined && profile?.endpoint
    ? parseNodes(profile.endpoint, `the profile "${profile.name}"`)
    : parseNodes(given ?? '');
  if (key !== undefined || !profile?.key_file) return { endpoint, apiKey: checked(key) };
  if (!hasNodes(profile, endpoint)) {
    throw invalid(`The API key is missing, and the profile "${profile.name}" is for another endpoint: ` +
      `run \`${PROGRAM} auth\`, or set PSP_PROFILE or PSP_API_KEY.`);
  }
  return { endpoint, apiKey: readKey(profile.name, profile.key_file), profile: profile.name };
}

/** The access of a new client. */
export function accessFor(options: Options): Access {
  if (!pinned || options.endpoint !== undefined || options.apiKey !== undefined) return readAccess(options);
  return (pinned.access ??= readAccess());
}
