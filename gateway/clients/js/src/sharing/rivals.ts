// Notices that jobs which each run their own copy of an app at one local address keep replacing each other's login.
//
// One failed login proves nothing, since a new run may start a new app. The sign is that a login has just worked in
// this process, and that another writer has since replaced it with one that does not work here.

import type { StorageState } from '../types.js';
import { credentialsOf } from './credentials.js';
import type { Parts } from './logins.js';
import type { WorkingCopy } from './protocol/copy.js';
import { hostOf } from './states.js';

/** After this time, the site may simply have ended the other writer's login. */
const MEMORY_MS = 600_000;
/** Loopback and private addresses, and names that each machine or network resolves by itself. */
const LOCAL_HOSTS = [
  /^(0|10|127|192\.168|172\.(1[6-9]|2\d|3[01]))(\.\d+)+$/,
  /^[^.]+$/,
  /\.(localhost|local|internal|test)$/,
];

/** The last test that has begun with each login. Its copy follows the rotations of the test's context. */
const lastTests = new Map<string, { copy: WorkingCopy; begunAt: number }>();

/** Notes that a test begins with a login. */
export function noteWorking({ api, copy, settings }: Parts): void {
  if (!settings.isTest) return;
  const now = performance.now();
  for (const [name, { begunAt }] of lastTests) if (now - begunAt > MEMORY_MS) lastTests.delete(name);
  lastTests.set(api.name, { copy, begunAt: now });
}

/** Call it before `login` replaces a stored state that has failed. */
export function warnOfRival({ api, settings }: Parts, failed: StorageState): void {
  const last = lastTests.get(api.name);
  if (!settings.isTest || !last || performance.now() - last.begunAt > MEMORY_MS) return;
  const host = hostOf(settings.url ?? '');
  if (!LOCAL_HOSTS.some((pattern) => pattern.test(host))) return;
  const own = new Set(credentialsOf(last.copy.base).map(({ value }) => value));
  const stored = credentialsOf(failed);
  if (own.size === 0 || stored.length === 0 || stored.some(({ value }) => own.has(value))) return;
  api.warn(
    `Another process has replaced a login that worked at ${host} with one that does not work here. If several jobs ` +
      "each run their own app at this address, they keep replacing each other's login: " +
      'give each job a name of its own. Within one job, the cause can be a test that signs out: ' +
      'start that test as a guest.',
  );
}
