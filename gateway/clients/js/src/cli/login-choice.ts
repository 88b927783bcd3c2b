// Decides which sites of a browser are saved.

import { PSPError } from '../errors.js';
import type { Sites } from '../sharing/api.js';
import { credentialNames, isOpaque, stateFields } from '../sharing/credentials.js';
import { partOf, sitesIn } from '../sharing/states.js';
import type { StorageState } from '../types.js';
import type { Found } from './login-window.js';
import { cancelled } from './signals.js';
import { siteAt, sitesOf } from './sites.js';
import { ask, say } from './terminal.js';

/** These identify a visitor, and are never a login. */
const ANALYTICS = /^(_ga|_gid|_gcl|_fbp|_hj|_pk_|_cl[cs]k|_uet|__cf|_cf|ajs_|amp_|mp_|optanon)/i;

/** What a state has of some sites. */
export function only(state: StorageState, sites: string[]): StorageState {
  return { ...partOf(state, (host) => sites.includes(siteAt(host))), browserContext: state.browserContext };
}

/** Whether a stored site is known to have the login for a page of `home`. */
export function serves(stored: Sites, site: string, home: string): boolean {
  return stored.status(site).hosts.some(({ host = '' }) => siteAt(host) === home);
}

/** The stored sites through which a renewal has led. One that works as the login for something else stays as it is. */
export function storedProviders({ state, passed = [] }: Found, home: string, stored: Sites): string[] {
  if (!stored.status(home).stored && !stored.names.some((site) => serves(stored, site, home))) return [];
  return passed.filter((site) => {
    const { stored: isStored, group, hosts, health } = stored.status(site);
    return isStored && group.length === 0 && (hosts.length === 0 || health === 'needs_login') &&
      sitesOf(state).includes(site);
  });
}

/** The sites that a login needs. */
export interface Needs {
  chosen: string[];
  /** Those of them that the person has not chosen. They form a group with the others. */
  joined: string[];
  /** An identity provider that may have the login, and what to tell the person about it. */
  provider?: string;
  note?: string;
}

/** Adds the sites of frames with a token, and the identity provider if the login can be nowhere else. */
export function withNeeded(found: Found, given: string[], stored: Sites): Needs {
  const { state, isConfirmed, framed = [], passed = [] } = found;
  const present = given.filter((site) => sitesOf(state).includes(site));
  // A confirmed login may be wholly in a frame. Otherwise the frame could be an advertisement on a logged-out page.
  if (!isConfirmed && present.length === 0) return { chosen: given, joined: [] };
  // A site that only a frame has shown cannot have another login of the person.
  const joined = framed.filter(({ wasShown }) => !wasShown).map(({ origin }) => siteAt(origin))
    .filter((site) => !stored.status(site).stored);
  const hasCredential = (...sites: string[]) => credentialNames(only(state, sites)).length > 0;
  // The last site has sent the person back. An earlier one, such as a social login behind it, is not asked again.
  const provider = hasCredential(...given, ...joined) ? undefined : passed.find((site) => hasCredential(site));
  // A provider's cookies open the person's other accounts, so a mere suspicion does not save them.
  const isUnclear = stateFields(only(state, given)).some(({ name, value }) => isOpaque(value) && !ANALYTICS.test(name));
  const note = provider && `No credential was found at ${given.join(', ')}. ` + (isUnclear
    ? `If agents are logged out, log in again with --sites ${[...given, provider].join()}.`
    : `The login is at ${provider}, so agents get that site.`);
  if (provider && !isUnclear) joined.push(provider);
  const chosen = [...new Set([...(isConfirmed && joined.length > 0 ? present : given), ...joined])];
  return { chosen, joined, provider, note };
}

/** Why the server would refuse these sites: it saves a group only as a whole. */
export function groupProblem(sites: string[], stored: Sites): string | undefined {
  const missing = stored.withGroups(sites).filter((site) => !sites.includes(site));
  return missing.length > 0 ? `This login's sign-on includes ${missing.join(', ')}: choose that, too.` : undefined;
}

/** What to say of sites whose login is bound to the device. */
export function notPortable(sites: string[]): string {
  return `Not portable: ${sites.join(', ')}. The session is bound to this device, so a copy would soon end. ` +
    'Agents must log in there themselves.';
}

function describe({ state, bound }: Found, site: string): string {
  const part = only(state, [site]);
  const { length } = part.cookies;
  const facts = [
    length > 0 && `${length} ${length === 1 ? 'cookie' : 'cookies'}`,
    part.origins.length > 0 && 'storage',
    ...sitesIn(part, []).filter((host) => host !== site),
    bound.includes(site) && 'not portable',
  ];
  return `${site} (${facts.filter(Boolean).join(', ')})`;
}

/** Shows the sites, and asks until the answer is valid. Enter takes `suggested`. */
export async function askForSites(
  found: Found,
  { suggested, stored, signal }: { suggested: string[]; stored: Sites; signal?: AbortSignal },
): Promise<string[]> {
  const present = sitesOf(found.state).sort();
  const offered = suggested.filter((site) => present.includes(site));
  const listed = [...new Set([...offered, ...present])];
  say(`The browser has:\n${listed.map((site, index) => `  ${index + 1}  ${describe(found, site)}`).join('\n')}`);
  const absent = suggested.filter((site) => !present.includes(site));
  if (absent.length > 0) say(`It has nothing of ${absent.join(', ')}.`);
  if (found.doubt) say(`The login is in doubt: ${found.doubt}.`);
  const preset = found.doubt || offered.length === 0 ? [] : suggested;
  const question = `Save which sites? Type numbers or names, or none${preset.length ? ` [${preset.join()}]` : ''}: `;
  for (;;) {
    const answer = await ask(question, signal);
    if (answer === undefined || /^(n|no|none)$/i.test(answer)) throw cancelled();
    const words = /^(|y|yes)$/i.test(answer) ? preset : answer.split(/[,\s]+/).filter(Boolean);
    const sites = words.map((word) => (/^\d+$/.test(word) ? (listed[Number(word) - 1] ?? word) : siteAt(word)));
    const unknown = sites.findIndex((site) => !stored.withGroups([...listed, ...preset]).includes(site));
    const problem = unknown >= 0 ? `"${words[unknown]}" is not in the list.` : groupProblem(sites, stored);
    if (problem) say(problem);
    else if (sites.length > 0) return [...new Set(sites)];
  }
}

/** Asks whether a guess may replace stored logins. Either answer gives up a login, so Enter alone is none. */
export async function askToReplace(sites: string[], signal?: AbortSignal): Promise<void> {
  say(`The stored login of ${sites.join(', ')} may still work. This program cannot tell whether the new one does.`);
  for (;;) {
    const answer = await ask('Were you logged in, and do you want to replace it? Type yes or no: ', signal);
    if (answer === undefined || /^no?$/i.test(answer)) throw cancelled();
    if (/^y(es)?$/i.test(answer)) return;
  }
}

/** The chosen sites that can be saved. Any other one would replace a stored login by one that does not work. */
export function savable({ state, bound }: Found, chosen: string[], stored: Sites): string[] {
  const present = sitesOf(state);
  const blocked = stored.withGroups(bound);
  const sites = stored.withGroups(chosen.filter((site) => present.includes(site) && !blocked.includes(site)));
  if (sites.length > 0) return sites;
  const fixed = chosen.filter((site) => bound.includes(site));
  if (fixed.length > 0) throw new PSPError(`${notPortable(fixed)} Nothing was saved.`, { code: 'not_portable' });
  const message = `The browser has nothing of ${chosen.join(', ')}, so nothing was saved. ` +
    'Log in there, or name the site that keeps the login with --sites.';
  throw new PSPError(message, { code: 'login_unfinished' });
}
