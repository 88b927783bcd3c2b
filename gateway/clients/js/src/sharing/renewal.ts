// A refresh without a browser. It stores no answer, so its save replaces the login, and browsers restore that.

import { invalid } from '../errors.js';
import type { StorageState } from '../types.js';
import type { SessionApi, Sites, Snapshot } from './api.js';
import { onlySite } from './copy.js';
import type { Lock } from './lock.js';
import { ADVICE, REASONS, notLoggedIn } from './reasons.js';
import { isEmpty, isProlonged, isSame, partOf, sitesIn, within } from './states.js';
import { hasRefreshToken } from './tokens.js';
import type { RefreshOptions, Renew } from './types.js';

function checked(state: StorageState | undefined): StorageState {
  if (Array.isArray(state?.cookies) && Array.isArray(state.origins)) return state;
  throw invalid('The callback must return a storage state, with the lists `cookies` and `origins`.');
}

/** Why the stored token must not be sent. The caller holds the lock, so no other refresh is running. */
function problemOf(sites: Sites, site: string): string | undefined {
  if (!sites.anyInGroup(site, ({ stored }) => stored)) return REASONS.missing;
  if (sites.anyInGroup(site, ({ refreshState }) => refreshState !== 'idle')) return REASONS.interrupted;
  return sites.anyInGroup(site, (status) => status.savedGeneration < status.generation) ? REASONS.unsaved : undefined;
}

async function chooseSite(api: SessionApi, stored: Snapshot, host?: string): Promise<string | undefined> {
  if (host !== undefined) return !stored.sites.body.id || stored.sites.names.includes(host) ? host : api.siteOf(host);
  const site = onlySite(stored);
  if (site !== undefined || isEmpty(stored.state)) return site;
  throw invalid(`Session "${api.name}" has several sites: pass one of ${stored.sites.names.join(', ')} as \`site\`.`);
}

/** One call of `refresh` that has got the lock. */
interface Turn {
  token: string;
  renew: Renew;
  options: RefreshOptions;
  /** The sites at the call, and when it got the lock. Their difference is the work of other callers. */
  atCall: Sites;
  atTurn: Sites;
}

/** Returns a state that is newer than the one that was stored at the call, unless `renew` changes nothing. */
export async function refresh(api: SessionApi, lock: Lock, renew: Renew, options: RefreshOptions) {
  const atCall = await api.inspect();
  return lock.hold(async ({ token }) => {
    const stored = await api.load();
    const turn = { token, renew, options, atCall, atTurn: stored.sites };
    const { handOver } = lock;
    if (!handOver) return renewStored(api, stored, turn);
    return handOver(await chooseSite(api, stored, options.site), async () => renewStored(api, await api.load(), turn));
  });
}

async function renewStored(api: SessionApi, stored: Snapshot, turn: Turn): Promise<StorageState> {
  const { token, renew, options, atCall, atTurn } = turn;
  const { sites } = stored;
  api.id = sites.body.id;
  const site = await chooseSite(api, stored, options.site);
  const part = (state: StorageState, of: string) => partOf(state, within(sites.withGroups([of]), sites.names));
  const save = async (state: StorageState, { isNewLogin = false } = {}) => {
    const changed = sitesIn(state, sites.names).filter((it) => !isSame(part(state, it), part(stored.state, it)));
    if (isEmpty(site !== undefined && api.id ? part(state, site) : state)) {
      throw notLoggedIn(api.name, site, 'the callback returned no login, so nothing was saved', ADVICE.logIn);
    }
    const saved = sites.withGroups(site === undefined ? changed : [site, ...changed]);
    const { kept } = await api.save(token, state, { sites: saved, isNewLogin });
    if (kept.length > 0) throw notLoggedIn(api.name, site, REASONS.loginSpent, ADVICE.logIn);
  };

  const problem = site === undefined ? REASONS.missing : problemOf(sites, site);
  if (site === undefined || problem !== undefined) {
    const advice = problem === REASONS.unsaved ? `Open the site with \`use\`. Or: ${ADVICE.logIn}` : ADVICE.logIn;
    if (!options.login) throw notLoggedIn(api.name, site, problem ?? REASONS.missing, advice);
    await save(checked(await options.login()), { isNewLogin: true });
    return (await api.load()).state;
  }
  const hasRisen = atTurn.anyInGroup(site, (status, it) => status.generation !== atCall.status(it).savedGeneration);
  if (hasRisen || atTurn.body.id !== atCall.body.id) return stored.state;

  await api.beginRefresh(token, site, sites.status(site).generation);
  // After an error, the note stays: the site may have spent the token.
  const state = checked(await renew(structuredClone(stored.state)));
  if (hasRefreshToken(part(stored.state, site)) && !hasRefreshToken(part(state, site))) {
    throw notLoggedIn(api.name, site, 'the callback returned no refresh token, so nothing was saved', ADVICE.logIn);
  }
  if (!isSame(state, stored.state) || isProlonged(state, stored.state)) await save(state);
  if (isSame(part(state, site), part(stored.state, site))) await api.cancelRefresh(token, site);
  return state;
}
