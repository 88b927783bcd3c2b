// A refresh without a browser. It stores no answer, so its save replaces the login, and browsers restore that.

import { invalid } from '../errors.js';
import type { StorageState } from '../types.js';
import type { SessionApi, Sites, Snapshot } from './api.js';
import { hasRefreshToken } from './credentials.js';
import { onlySite } from './protocol/copy.js';
import { ADVICE, REASONS, notLoggedIn } from './reasons.js';
import { isEmpty, isSame, partOf, prolonged, sitesIn, within } from './states.js';
import type { RefreshOptions, Renew } from './types.js';

/** Failures before a connection existed, so that the site has seen no token. */
const NOT_CONNECTED = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|E(HOST|NET)UNREACH|UND_ERR_CONNECT_TIMEOUT)$/;

function isUnsent(error: unknown): boolean {
  const { code, cause } = (error ?? {}) as { code?: string; cause?: { code?: string } };
  return NOT_CONNECTED.test(cause?.code ?? code ?? '');
}

function checked(state: StorageState | undefined): StorageState {
  if (Array.isArray(state?.cookies) && Array.isArray(state.origins)) return state;
  throw invalid('The callback must return a storage state, with the lists `cookies` and `origins`.');
}

/** Why the stored token cannot be sent. The caller holds the lock, so no other refresh is running. */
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
export interface Renewal {
  api: SessionApi;
  token: string;
  /** The sites at the call. Any later generation is the work of another caller. */
  atCall: Sites;
}

/** Returns a state that is newer than the one that was stored at the call, unless `renew` changes nothing. */
export async function refresh({ api, token, atCall }: Renewal, renew: Renew, options: RefreshOptions) {
  const stored = await api.load();
  let { sites } = stored;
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

  const logIn = async (login: NonNullable<RefreshOptions['login']>) => {
    await save(checked(await login()), { isNewLogin: true });
    return (await api.load()).state;
  };

  // A new login is the worst that can follow, so the token of an interrupted refresh gets one more try.
  const isRetry = site !== undefined && problemOf(sites, site) === REASONS.interrupted;
  if (isRetry) {
    await api.resume(token, site);
    sites = await api.inspect();
  }
  const problem = site === undefined ? REASONS.missing : problemOf(sites, site);
  if (site === undefined || problem !== undefined) {
    const advice = problem === REASONS.unsaved ? `Open the site with \`use\`. Or: ${ADVICE.logIn}` : ADVICE.logIn;
    if (!options.login) throw notLoggedIn(api.name, site, problem ?? REASONS.missing, advice);
    return logIn(options.login);
  }
  const hasRisen = sites.anyInGroup(site, (status, it) => status.generation !== atCall.status(it).savedGeneration);
  if (!isRetry && (hasRisen || sites.body.id !== atCall.body.id)) return stored.state;

  // After an error, this marker stays: the site may have spent the token.
  await api.beginRefresh(token, site, sites.status(site).generation);
  let state: StorageState;
  try {
    state = await renew(structuredClone(stored.state));
  } catch (error) {
    if (isUnsent(error)) await api.cancelRefresh(token, site);
    if (isUnsent(error) || !isRetry) throw error;
    if (options.login) return logIn(options.login);
    throw Object.assign(notLoggedIn(api.name, site, REASONS.failedTwice, ADVICE.logIn), { cause: error });
  }
  checked(state);
  if (hasRefreshToken(part(stored.state, site)) && !hasRefreshToken(part(state, site))) {
    throw notLoggedIn(api.name, site, 'the callback returned no refresh token, so nothing was saved', ADVICE.logIn);
  }
  if (!isSame(state, stored.state) || prolonged(state.cookies, stored.state.cookies).length > 0) await save(state);
  if (isSame(part(state, site), part(stored.state, site))) await api.cancelRefresh(token, site);
  return state;
}
