// The save at the end of an agent's work. It takes only sites that have changed and whose tokens are current.

import { besideOthers } from '../identity.js';
import type { StorageState } from '../types.js';
import type { Logins, Parts } from './logins.js';
import { ADVICE } from './reasons.js';
import { isProlonged, isSame, sitesIn } from './states.js';
import { keepsLogin, losesLogin, losesSecret, mayLoseLogin, rotates } from './tokens.js';

const ROTATION = 'If the site rotates its tokens, pass a `refresh` that matches its request, or `exclusive`.';

/** The sites that the work has changed and may save, with their groups. */
export function changedSites({ copy }: Parts, logins: Logins, state: StorageState): string[] {
  const found = [...sitesIn(state, copy.known), ...sitesIn(copy.baseline, copy.known)];
  // For a free name, only the server knows which hosts the wanted sites have.
  if (!copy.sites.body.id) return found.length > 0 ? (logins.wanted ?? found) : [];
  return copy.sites.withGroups((logins.wanted ?? found).filter((site) => {
    const [present, earlier] = [copy.part(state, site), copy.part(copy.baseline, site)];
    return !isSame(present, earlier) || isProlonged(present, earlier);
  }));
}

/**
 * Saves what has changed, except the groups of `unsafe` sites. It takes the lock: otherwise a refresh could be
 * interrupted just before the save, and the server would take this state, with its spent token, for a new login.
 */
export async function saveChanges(parts: Parts, logins: Logins, state: StorageState, unsafe: string[]): Promise<void> {
  const { api, lock, copy, settings } = parts;
  if (changedSites(parts, logins, state).length === 0) return;
  // They come last, because the user may turn a warning into an error.
  const warnings: string[] = [];
  await lock.hold(async ({ token }) => {
    const stored = await logins.load();
    const byBase = new Map<string | undefined, string[]>();
    const kept: string[] = [];
    const loggedOut: string[] = [];
    const seen = new Set<string>();
    for (const site of changedSites(parts, logins, state)) {
      if (seen.has(site)) continue;
      const group = copy.groupOf(site);
      for (const member of group) seen.add(member);
      const [ours, theirs] = [copy.part(state, site), copy.part(stored.state, site)];
      if (stored.sites.body.id && isSame(ours, theirs) && !isProlonged(ours, theirs)) continue;
      const earlier = copy.part(copy.baseline, site);
      if (!settings.hasCheck && group.some((it) => copy.replayed.has(it)) && losesSecret(earlier, ours)) {
        const fact = `A page of ${site} lost credentials after a shared refresh, so it was not saved.`;
        warnings.push(`${fact} Pass \`check\`.`);
        continue;
      }
      if (unsafe.includes(site) && mayLoseLogin(earlier, ours)) {
        warnings.push(`A page of ${site} lost its credentials, so its changes were not saved. It may need a login.`);
        continue;
      }
      if (!settings.isExclusive && !group.some((it) => copy.matched.has(it)) && rotates(earlier, ours)) {
        warnings.push(`A refresh token of ${site} has changed, but no pattern matched a request. ${ROTATION}`);
      }
      if (!settings.hasCheck && losesLogin(earlier, ours)) loggedOut.push(...group);
      const isStale = copy.sites.anyInGroup(site, (status, member) =>
        unsafe.includes(member) ||
        status.generation !== copy.generation(member) ||
        copy.history(member).hasSpent(ours));
      if (isStale || copy.isBlocked(site)) {
        kept.push(...group);
        continue;
      }
      // Any change by an exclusive agent may be a rotation. A save without a base raises the generation.
      const base = settings.isExclusive ? undefined : copy.base(site);
      byBase.set(base, [...(byBase.get(base) ?? []), ...group]);
    }
    for (const [base, sites] of byBase) {
      const merge = base === undefined ? {} : { base, generations: copy.claims(sites), keepsOnConflict: true };
      const isFirst = !stored.sites.body.id;
      const group = isFirst && settings.group.length > 1 ? settings.group : [];
      const refresh = isFirst || settings.sites ? settings.refresh : undefined;
      const whole = besideOthers(state, stored.state);
      warnings.push(...whole.warnings);
      const saved = await api.save(token, whole.state, { sites: [...sites, ...group], refresh, group, ...merge });
      kept.push(...saved.kept);
      copy.rebase(sites.filter((it) => !saved.kept.includes(it)), state, saved.version);
    }
    // These sites were not saved. With other credentials, the stored token may be spent, so the note must stay.
    for (const site of changedSites(parts, logins, state)) {
      const [ours, theirs] = [copy.part(state, site), copy.part(stored.state, site)];
      const isTurnedAway = copy.doubtful.has(site) && mayLoseLogin(theirs, ours);
      if (!isTurnedAway && !keepsLogin(theirs, ours)) copy.noted.delete(site);
    }
    for (const site of loggedOut.filter((it) => !kept.includes(it))) {
      warnings.push(`A logout of ${site} was saved, so it needs a new login, or a \`rollback\`.`);
      await logins.report('needs_login', (await copy.inspect()).body.version, site);
    }
    if (kept.length > 0) {
      const why = 'another agent or a refresh has changed the login';
      const advice = logins.patterns.length > 0 ? `Repeat them. ${ADVICE.keepAll}` : ROTATION;
      warnings.push(`The changes to ${kept.join(', ')} were not saved: ${why}. ${advice}`);
    }
  });
  for (const warning of warnings) api.warn(warning);
}
