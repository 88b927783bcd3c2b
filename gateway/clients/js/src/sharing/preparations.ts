// Compares an agent's options and browser with the stored login, before its work begins.

import { invalid } from '../errors.js';
import type { Snapshot } from './api.js';
import { hasRefreshToken, seemsLoggedOut } from './credentials.js';
import type { Logins, Parts } from './logins.js';
import { boundOrigins } from './portability.js';
import { familyName } from './protocol/families.js';
import { ADVICE, NOT_PORTABLE } from './reasons.js';
import { hasRotatingCookie } from './treatments.js';

/** A login as the agent has loaded it. Unless it `isStored`, the work begins without one. */
interface Opened {
  snapshot: Snapshot;
  isStored: boolean;
}

/** Refuses a refresh pattern outside Chromium. */
export function checkBrowserType({ api, driver, settings }: Parts, logins: Logins): void {
  const { browserType } = driver.adapter;
  const [pattern] = logins.patterns;
  if (pattern === undefined || browserType === 'chromium' || settings.isExclusive) return;
  throw invalid(
    `Session "${api.name}" cannot share the refresh "${pattern}" in ${browserType}: ` +
      'that browser could send a spent token. Use Chromium, or pass `exclusive`.',
  );
}

/** Warns of what may keep the work from being logged in. */
export function warnAbout(
  { api, copy, driver, settings }: Parts,
  logins: Logins,
  { snapshot, isStored }: Opened,
): void {
  const { state, sites, warnings } = snapshot;
  const { browserType } = driver.adapter;
  if (isStored && settings.isUnverified && !settings.isVisit && seemsLoggedOut(state)) {
    api.warn(`No stored cookie looks like a credential, so the work may begin logged out. ${ADVICE.verify}`);
  }
  for (const host of sites.body.id ? (settings.sites ?? []) : []) {
    if (sites.anyInGroup(copy.siteOf(host), ({ stored }) => stored)) continue;
    api.warn(`\`sites\` has ${host}, but the session has nothing of that site. Check its spelling.`);
  }
  if (isStored && !settings.isVisit && boundOrigins(state).length > 0) api.warn(NOT_PORTABLE);
  const cookieNames = new Set(state.cookies.flatMap((cookie) => [cookie.name, familyName(cookie)]));
  for (const option of isStored ? (['separate', 'rotating'] as const) : []) {
    for (const name of settings[option].filter((it) => !cookieNames.has(it))) {
      const withoutValue = name.replace(/=.*/s, '=...');
      api.warn(`\`${option}\` has "${withoutValue}", but the login has no such cookie. Check its spelling.`);
    }
  }
  const rotates = hasRefreshToken(state) || sites.names.some((site) => hasRotatingCookie(sites.status(site)));
  if (rotates && browserType !== 'chromium' && !settings.isExclusive) {
    api.warn(`Rotations are not shared in ${browserType}. Use Chromium, or \`exclusive\` in every agent.`);
  }
  const failures = isStored && !settings.hasCheck && !settings.isVisit ? logins.failures : [];
  for (const warning of [...failures, ...warnings]) api.warn(warning);
}

/** Stores the given pattern, group and cookies, so that they also hold for agents that name none. */
export async function storeOptions({ api, copy, lessons, settings }: Parts, { home }: Logins): Promise<void> {
  const { refresh, group } = settings;
  if (!copy.sites.body.id) return;
  await lessons.tellOptions(settings);
  if (refresh !== undefined && home !== undefined && !copy.sites.status(home).refresh.includes(refresh)) {
    copy.sites = await api.configure(home, { refresh: [refresh] });
  }
  const [first, ...others] = group.map((host) => copy.siteOf(host));
  if (first !== undefined && !others.every((site) => copy.groupOf(first).includes(site))) {
    copy.sites = await api.configure(first, { group });
  }
}
