// Saves what the work has changed, on top of what other agents have saved meanwhile.

import { debug } from '../debug.js';
import { PSPError } from '../errors.js';
import { besideOthers } from '../identity.js';
import type { StorageState } from '../types.js';
import { credentialsOf, mayLoseLogin } from './credentials.js';
import type { Held } from './lease.js';
import { noteRedeemed } from './lessons.js';
import type { Logins, Parts } from './logins.js';
import type { WorkingCopy } from './protocol/copy.js';
import { type Outcome, changedPlaces, merge } from './protocol/merge.js';
import { listed, onlyStorage } from './reasons.js';
import { type HostFilter, entriesOf, isEmpty, sitesIn, splice } from './states.js';

/** Each makes a version, and must not push all earlier ones out of the history. */
const MAX_SINGLE_SAVES = 8;
/** The browser has carried out a client's command within this time. */
const CLEARING_MS = 1_000;

/** One site of each group that the work has changed and may save. */
export function changedSites({ updates: { copy } }: Parts, logins: Logins, state: StorageState): string[] {
  const found = [...sitesIn(state, copy.known), ...sitesIn(copy.base, copy.known)];
  // For a free name, only the server knows which hosts the wanted sites have.
  if (!copy.sites.body.id) return found.length > 0 ? (logins.wanted ?? found) : [];
  const firsts = new Set((logins.wanted ?? found).map((site) => copy.groupOf(site).sort()[0] ?? site));
  const entries = new Map([...entriesOf(copy.base), ...entriesOf(state)]);
  const hosts = [...new Set(changedPlaces(state, copy.base).flatMap((place) => entries.get(place)?.host ?? []))];
  return [...firsts].filter((site) => hosts.some(copy.within(copy.groupOf(site))));
}

function warningOf(site: string, outcome: Outcome): string | undefined {
  if (outcome.kind === 'superseded') {
    return `The changes to ${site} were not saved: another agent has replaced the login. ${onlyStorage(outcome.lost)}`;
  }
  if (outcome.kind === 'changes' && outcome.lost.length > 0) {
    const reason = 'another agent has changed the same entries';
    return `Some changes to ${site} were not saved: ${reason}. ${onlyStorage(outcome.lost)}`;
  }
  if (outcome.kind === 'logout') return `A logout of ${site} was saved, so it needs a new login, or a \`rollback\`.`;
  if (outcome.kind === 'guest') return `The changes to ${site} were not saved: its page seemed logged out.`;
  if (outcome.kind !== 'doubtful') return undefined;
  return `A page of ${site} lost its credentials, so its changes were not saved. The stored login may still work.`;
}

/** How sure the caller is of the state. `unchecked` saves a logout, and `cautious` leaves it to a later save. */
export type Trust = 'checked' | 'unchecked' | 'cautious';

/** A state of the context, and its base as of the same moment. */
interface Moment {
  state: StorageState;
  base: StorageState;
}

/** A state in which only some hosts differ from the base. */
function only({ state, base }: Moment, has: HostFilter): Moment {
  return { state: { ...state, ...splice(base, state, has) }, base };
}

/** Whether the cluster has refused a save for its size, or for the number of its sites. */
function isTooMuch(error: unknown): error is PSPError {
  return error instanceof PSPError && (error.status === 413 || (error.status === 400 && /sites/.test(error.message)));
}

/** The first sites are saved one by one: those with a sign-in, a stored login or credentials. The rest go together. */
function batchesOf(sites: string[], state: StorageState, copy: WorkingCopy): string[][] {
  const rankOf = (site: string) => {
    const hasCredentials = credentialsOf(copy.part(state, site)).length > 0;
    const signs = [copy.isIn(copy.signedIn, site), copy.has(site), hasCredentials, true];
    return signs.indexOf(true);
  };
  const ranked = sites.map((site) => ({ site, rank: rankOf(site) })).sort((one, other) => one.rank - other.rank);
  const ordered = ranked.map(({ site }) => site);
  const singles = ordered.slice(0, MAX_SINGLE_SAVES).map((site) => [site]);
  return sites.length > MAX_SINGLE_SAVES ? [...singles, ordered.slice(MAX_SINGLE_SAVES)] : singles;
}

/** Saves the context's changes, and returns the sites that may be logged out. The caller is in the agent's queue. */
export async function saveChanges(parts: Parts, logins: Logins, trust: Trust): Promise<string[]> {
  const { api, copy, driver, settings, updates } = parts;
  const { savedHosts } = logins;
  const begunMs = performance.now();
  const read = await updates.alone(async () => ({ state: await driver.read(savedHosts), base: copy.base }));
  copy.noteIntact(read.state, begunMs - CLEARING_MS);
  const moment = only(read, savedHosts);
  const changed = changedSites(parts, logins, moment.state);
  if (changed.length === 0) return [];
  try {
    return await saveTogether(parts, logins, trust, moment);
  } catch (error) {
    // A browser that runs on must still be able to save later changes.
    if (!isTooMuch(error) || (changed.length === 1 && !settings.isHosted)) throw error;
  }
  const skipped = [];
  for (const sites of batchesOf(changed, moment.state, copy)) {
    try {
      skipped.push(
        ...(await saveTogether(parts, logins, trust, only(moment, copy.within(copy.sites.withGroups(sites))))),
      );
    } catch (error) {
      if (!isTooMuch(error)) throw error;
      api.warn(`The changes to ${listed(sites)} were not saved. ${error.message}`);
    }
  }
  return skipped;
}

async function saveTogether(parts: Parts, logins: Logins, trust: Trust, { state, base }: Moment): Promise<string[]> {
  const { api, lock, turnLock, settings, updates } = parts;
  const { copy, cookies, tokens } = updates;
  let skipped: string[] = [];
  // They come last, because the user may turn a warning into an error.
  const warnings: string[] = [];
  const isInsideLock = lock.token !== undefined;
  const saveUnder = async (held: Held) => {
    held.isKept = false;
    await logins.load(held);
    await updates.alone(async () => {
      const { stored } = copy;
      const ours = copy.withPulled(state, base);
      const refused = (sites: string[]) =>
        sites.flatMap((site) => {
          const own = entriesOf(copy.part(ours, site));
          const lost = changedPlaces(copy.part(ours, site), copy.part(base, site)).flatMap((it) => own.get(it) ?? []);
          return warningOf(site, { kind: 'superseded', lost }) ?? [];
        });
      const isExclusive = settings.isExclusive && trust !== 'cautious';
      const circumstances = { copy, cookies, tokens, isExclusive, isChecked: trust === 'checked' };
      const all = changedSites(parts, logins, ours).map((site) => ({ site, ...merge(site, ours, circumstances) }));
      skipped = all.filter(({ kind }) => ['logout', 'doubtful', 'guest'].includes(kind)).map(({ site }) => site);
      const outcomes = all.filter(({ site }) => trust !== 'cautious' || !skipped.includes(site));
      // A rollback does not undo what the site has ended, and the report of health has its own warning.
      const isBySite = (site: string) => !['logout', 'cleared'].includes(logins.logoutAt(site).cause);
      warnings.push(
        ...outcomes
          .filter(({ site, kind }) => kind !== 'logout' || !isBySite(site))
          .flatMap((it) => warningOf(it.site, it) ?? []),
      );
      for (const { site, kind } of outcomes) debug?.(`"${api.name}": the work's result at ${site}: ${kind}`);
      const isEmptied = (site: string) => isEmpty(copy.part(ours, site)) && mayLoseLogin(copy.part(base, site), ours);
      const logouts = outcomes
        .filter(({ site, kind }) => kind === 'logout' || (kind === 'changes' && isEmptied(site)))
        .map(({ site }) => logins.logoutAt(site));
      // This report stays with the last good version, so that a rollback to it does not end the alarm.
      for (const { site, cause, url } of logouts.filter((it) => isBySite(it.site))) {
        await parts.reports.send({ site, cause, url, status: 'needs_login' });
      }

      const merged = outcomes.flatMap((it) => (it.kind === 'changes' && it.places.length > 0 ? [it] : []));
      const replacing = outcomes.filter(({ kind }) => kind === 'login' || kind === 'logout');
      if (merged.length > 0) {
        const sites = copy.sites.withGroups(merged.map(({ site }) => site));
        const whole = { ...stored.state };
        for (const it of merged) Object.assign(whole, splice(whole, it.state, copy.within(copy.groupOf(it.site))));
        const releases = !isInsideLock && !held.isBorrowed && replacing.length + logouts.length === 0;
        const save = { sites, base: stored.version, releases };
        const { version, kept, isReleased } = await api.save(held.token, whole, save);
        held.isReleased = isReleased;
        warnings.push(...refused(kept));
        if (kept.length === 0) {
          copy.saved(whole, version, new Map());
          copy.rebase(
            entriesOf(ours),
            merged.flatMap(({ places }) => places),
          );
        }
      }

      if (replacing.length > 0) {
        const isFirst = !stored.sites.body.id;
        const group = isFirst && settings.group.length > 1 ? settings.group : [];
        const sites = copy.sites.withGroups([...replacing.map(({ site }) => site), ...group]);
        const whole = besideOthers(ours, stored.state);
        const refresh = isFirst || settings.sites ? settings.refresh : undefined;
        const save = { sites, refresh, group, isLogout: logouts.length > 0 };
        const { kept } = await api.save(held.token, whole.state, save);
        warnings.push(...whole.warnings, ...refused(kept));
        await noteRedeemed(api, whole.state, [...copy.redeemers]);
        await updates.load();
        const saved = [...sites, ...sitesIn(ours, copy.known).filter(() => isFirst)].map((site) => copy.siteOf(site));
        updates.restored(saved.filter((site) => !kept.includes(site)));
      }
      for (const { isThirdParty, ...logout } of logouts) {
        if (!isThirdParty || copy.has(logout.site)) await parts.reports.send({ ...logout, status: 'needs_login' });
      }
    });
  };
  const turn = { since: copy.stored.version, isWanted: () => true };
  if (turnLock.isKept) await turnLock.hold(saveUnder, turn);
  else await lock.hold(saveUnder, isInsideLock ? undefined : turn);
  for (const warning of warnings) api.warn(warning);
  return skipped;
}
