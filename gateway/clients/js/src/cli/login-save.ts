// Saves a person's login. It cost a second factor, so it is not given up easily.

import { mkdtemp, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { PSP } from '../client.js';
import { PSPError, hasCode } from '../errors.js';
import { besideOthers } from '../identity.js';
import { PROGRAM } from '../program.js';
import type { SessionApi, SiteSave } from '../sharing/api.js';
import { ignore } from '../tabs.js';
import { REASONS } from '../sharing/reasons.js';
import { isSame, withUnvisited } from '../sharing/states.js';
import type { StorageState } from '../types.js';
import { exitCodeOf } from './exit-codes.js';
import { stillWorking } from './login-verdict.js';
import { cancelled } from './signals.js';

/** Longer than the longest lock of a dead holder. */
const PATIENCE_MS = 900_000;
const PAUSE_MS = 1_000;
/** Each wait keeps its place among the agents that want the lock. The first is short, to say early why it waits. */
const LOCK_WAIT_SECONDS = { first: 1, later: 300 };

/** A login on its way to the cluster. */
export interface Pending {
  state: StorageState;
  save: SiteSave;
  /** The hosts that the login is for, beside those in its state. The stored login of other hosts stays. */
  visited: string[];
  /** The sites whose stored login may be replaced even if it works. */
  replaces: string[];
  signal?: AbortSignal;
  tell: (text: string) => void;
}

/** The error for a login that only the person can judge. */
export function inDoubt(doubt: string): PSPError {
  const advice = 'Name a sign of the login, as in --until "text=Sign out", or run `login` in a terminal.';
  return new PSPError(`Nothing was saved: ${doubt}. ${advice}`, { code: 'login_unfinished' });
}

async function write(api: SessionApi, token: string, pending: Pending): Promise<string> {
  const [stored, { save, visited, replaces, signal }] = [await api.load(), pending];
  const state = withUnvisited(pending.state, stored.state, visited);
  // This runs under the lock, because its last holder may have logged in.
  const working = stillWorking(save.sites, stored).filter((site) => !replaces.includes(site)).join(', ');
  if (working) throw inDoubt(`the stored login of ${working} may still work, and the new one is unconfirmed`);
  // The earlier login's `ok` must not pass to this one. Only a new window ends `needs_login` with the same credentials.
  const isNewLogin = save.isNewLogin || save.sites.every((site) => stored.sites.status(site).health !== 'needs_login');
  const hasOthers = !isSame(state, pending.state) ||
    stored.sites.names.some((site) => stored.sites.status(site).stored && !save.sites.includes(site));
  const sent = hasOthers ? besideOthers(state, stored.state) : { state, warnings: [] };
  if (signal?.aborted) throw cancelled();
  const { version, kept } = await api.save(token, sent.state, { ...save, isNewLogin });
  if (kept.length > 0) {
    throw new PSPError(`At ${kept.join(', ')}, ${REASONS.loginSpent}. Log in again.`, { code: 'spent_token' });
  }
  for (const warning of sent.warnings) api.warn(warning);
  return version;
}

function mayPass(error: unknown): boolean {
  const isAway = [4, 5].includes(exitCodeOf(error)) && !hasCode(error, 'daily_limit');
  return isAway || hasCode(error, 'locked', 'lock_lost');
}

/** Writes the login to a file that only this user can read, and adds to the error how to save it from there. */
export async function rescue(name: string, { state, save }: Pending, error: Error): Promise<void> {
  const when = hasCode(error, 'login_unfinished') ? 'If you did log in' : 'When the cause is mended';
  const file = join(await mkdtemp(join(tmpdir(), 'psp-edge-unsaved-')), 'login.json');
  await writeFile(file, JSON.stringify(state), { mode: 0o600 });
  const refresh = save.refresh ? ` --refresh "${save.refresh}"` : '';
  error.message += `\nThe state is kept in a file. ${when}, run this, and delete the file:\n` +
    `  ${PROGRAM} login ${name} --sites ${save.sites.join()}${refresh} --from-file "${file}"`;
}

/** Returns the new version. It waits for a lock's holder, and for a cluster that is away. */
export async function savePatiently(psp: PSP, api: SessionApi, pending: Pending, rescues: boolean): Promise<string> {
  const end = performance.now() + PATIENCE_MS;
  for (let attempt = 1; ; attempt++) {
    let version: string | undefined;
    try {
      const waitSeconds = attempt === 1 ? LOCK_WAIT_SECONDS.first : LOCK_WAIT_SECONDS.later;
      return await psp.lock(api.name, { waitSeconds }, async ({ token }) =>
        (version = await write(api, token, pending)));
    } catch (error) {
      // Only the release has failed.
      if (version !== undefined) return version;
      if (pending.signal?.aborted || hasCode(error, 'spent_token')) throw error;
      if (!mayPass(error) || performance.now() > end) {
        if (rescues) await rescue(api.name, pending, error as Error).catch(ignore);
        throw error;
      }
      const holder = /held by ".*"/.exec(String(error))?.[0] ?? 'held by another agent';
      const why = hasCode(error, 'locked') ? `the lock is ${holder}` : 'the cluster does not serve now';
      if (attempt === 1) pending.tell(`Not saved yet: ${why}. Trying for 15 minutes.`);
      await sleep(PAUSE_MS);
    }
  }
}
