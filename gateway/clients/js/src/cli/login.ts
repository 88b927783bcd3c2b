// `psp-edge login`: a person logs in, and the chosen sites are saved.

import { readFile } from 'node:fs/promises';
import type { PSP } from '../client.js';
import { PSPError, invalid, members } from '../errors.js';
import { lostOnCapture } from '../losses.js';
import { keepingUnseen } from '../session-storage.js';
import { checkUseOptions } from '../sharing/options.js';
import { ignore } from '../tabs.js';
import { hasRefreshToken } from '../sharing/credentials.js';
import { noteRedeemed } from '../sharing/lessons.js';
import { hostOf } from '../sharing/states.js';
import type { StorageState } from '../types.js';
import { launchOptions } from './chromium.js';
import { remember, storedPage, storedSelector } from './login-check.js';
import {
  askForSites, askToReplace, groupProblem, notPortable, only, savable, serves, storedProviders, withNeeded,
} from './login-choice.js';
import { type RemotePerson, confirmGuess, fromRemote } from './login-remote.js';
import { inDoubt, rescue, savePatiently } from './login-save.js';
import { doubtOf, stillWorking } from './login-verdict.js';
import { type Found, type Sign, fromRunning, fromWindow } from './login-window.js';
import { fromOwnBrowser } from './own-browser/login.js';
import type { Person } from './own-browser/switch.js';
import { writableSession } from './session.js';
import { aborted, interruption, unlessCancelled } from './signals.js';
import { parseSites, parseUrl, siteAt, sitesOf } from './sites.js';
import { connect, hasTerminal, say } from './terminal.js';

/** The settings of `logInByHand`. */
export interface LoginOptions {
  /** The sites to save. Default: that of the URL, with the others of its stored group. */
  sites?: string[];
  /** Whether a renewal also saves the stored sites through which it has led. Default: only without `sites`. */
  renewProviders?: boolean;
  /** A selector that shows that the person is logged in. Default: the stored one. Without any, it is a guess. */
  until?: string;
  /** A glob for the URL of the refresh request. It is stored with the sites. */
  refresh?: string;
  /** The path of the browser. */
  browser?: string;
  /** The person's running browser, in which a private window opens: its name, or its user data folder. */
  in?: string;
  /** With `in`, the sites whose cookies are lent to that window without a question. */
  lend?: string[];
  /** The address of a running browser, in the place of a new window. */
  fromCdp?: string;
  /** The file that a failed save has left, in the place of a new window. */
  fromFile?: string;
  /** A person with a live view, in the place of a new window and the terminal. */
  remote?: RemotePerson;
  /** Closes the window, and saves nothing. */
  signal?: AbortSignal;
  /** Whether it may ask on the terminal. Default: false. */
  isInteractive?: boolean;
  /** Takes each line for the person, which may name unchosen sites. Default: standard error. */
  tell?: (text: string) => void;
}

/** The result of `logInByHand`. It has no stored value, and names no unchosen site. */
export interface LoggedIn {
  /** The sites that were saved. */
  sites: string[];
  /** The chosen sites that were not: they are empty, or bound to the device. */
  unsaved: string[];
  version: string;
  warnings: string[];
}

async function fromFile(path: string): Promise<Found> {
  const state = members(await readFile(path, 'utf8').catch(() => ''));
  if (!Array.isArray(state.cookies) || !Array.isArray(state.origins)) {
    throw invalid(`Cannot read a storage state from "${path}": give the file that a failed login has named.`);
  }
  return { state: state as unknown as StorageState, seen: [], warnings: [], bound: [] };
}

/** A running browser does not list its origins. So these are read: the given, the stored and the usual ones. */
async function copyRunning(
  address: string, given: string[], stored: StorageState, options: Sign & Person,
): Promise<Found> {
  const sites = given.map(siteAt);
  const usual = sites.filter((site) => /\.[a-z]+$/.test(site)).map((site) => `https://www.${site}`);
  const known = only(stored, sites).origins.map(({ origin }) => origin);
  const origins = [...given, ...usual, ...known].map((it) => new URL(parseUrl(it)).origin);
  const found = await fromRunning(address, origins, options);
  // Stored sessionStorage alone would pass for a login of this browser.
  return { ...found, ...keepingUnseen(found, only(stored, sitesOf(found.state))) };
}

function warningsOf(found: Found, chosen: string[], unsaved: string[]): string[] {
  const bound = chosen.filter((site) => found.bound.includes(site));
  const empty = unsaved.filter((site) => !sitesOf(found.state).includes(site));
  return [
    ...found.warnings.filter((warning) => chosen.includes(siteAt(/https?:[^\s,]+/.exec(warning)?.[0] ?? ''))),
    ...lostOnCapture(JSON.stringify(only(found.state, chosen))),
    ...(bound.length > 0 ? [notPortable(bound)] : []),
    ...empty.map((site) => `The browser has nothing of ${site}, so that site stays as it was.`),
  ];
}

/** Lets a person log in, and saves the chosen sites. The name's other sites stay. `psp` is the environment's client. */
export async function logInByHand(
  psp: PSP,
  name: string,
  url: string | undefined,
  options: LoginOptions = {},
): Promise<LoggedIn> {
  const { refresh, remote, signal, isInteractive = false, tell = say } = options;
  const isFile = options.fromFile !== undefined;
  const opensWindow = options.fromCdp === undefined && !isFile;
  if (url === undefined && !opensWindow && !options.sites) throw invalid('Give --sites, or a URL.');
  if (name.includes('/')) throw invalid('The name looks like a URL. The name comes first: `login NAME URL`.');
  let start = url === undefined ? '' : parseUrl(url);
  const named = options.sites && parseSites(options.sites);
  checkUseOptions({ refresh });
  if (options.lend && options.in === undefined) throw invalid('--lend needs --in, as in `--in chrome`.');
  const allowed = options.lend ? parseSites(options.lend) : [];
  const startsBrowser = opensWindow && !remote && options.in === undefined;
  const launch = startsBrowser ? launchOptions({ browser: options.browser, headless: false }) : {};
  const warnings: string[] = [];
  const api = await unlessCancelled(writableSession(psp, name, (warning) => warnings.push(warning)), signal);
  const stored = await unlessCancelled(api.load(), signal);
  if (!start && opensWindow) {
    start = parseUrl(storedPage(name, stored.sites));
    tell(`Opening ${start}, the stored page of "${name}".`);
  }
  const home = start || parseUrl(options.sites?.[0] ?? '');
  const until = options.until ?? (isFile ? undefined : storedSelector(stored.sites, home));
  const sign = { until, isStored: until !== options.until };
  const wanted = named ?? (opensWindow ? stored.sites.withGroups([siteAt(start)]) : [siteAt(start)]);
  const problem = groupProblem(wanted, stored.sites);
  if (problem) throw invalid(problem);
  const renewsProviders = options.renewProviders ?? !named;
  const renewable = stored.sites.names.filter((site) => renewsProviders && stored.sites.status(site).stored);
  const saved = [siteAt(home), ...wanted, ...renewable];
  const unlendable = allowed.find((site) => saved.includes(site));
  if (unlendable) throw invalid(`${unlendable} cannot be lent, because this login saves it. Remove it from --lend.`);

  // Another login may be saved while the window is open.
  const latest = () => unlessCancelled(api.load().catch(() => stored), signal);
  const window = { launch, stored: latest, ...sign, isInteractive, signal, tell };
  let found: Found;
  if (options.fromFile !== undefined) found = await fromFile(options.fromFile);
  else if (options.fromCdp !== undefined) {
    const given = [start, ...(options.sites ?? [])].filter(Boolean);
    if (sign.isStored) tell(`Looking for the stored selector ${until}.`);
    found = await unlessCancelled(copyRunning(options.fromCdp, given, stored.state, window), signal);
  } else if (options.in !== undefined) {
    const needs = (it: Found) => (named ? [] : withNeeded(it, wanted, stored.sites).joined);
    found = await fromOwnBrowser(start, { ...window, browser: options.in, saved, allowed, needs });
  } else if (remote) found = await fromRemote(start, { state: stored.state, sites: wanted }, { ...window, remote });
  else found = await fromWindow(start, window);

  if (sign.isStored && !found.isConfirmed) {
    tell(`The stored selector ${until} did not confirm the login. If the site has changed, give a new --until.`);
  }
  const needs = named ? undefined : withNeeded(found, wanted, stored.sites);
  const renewed = renewsProviders ? storedProviders(found, siteAt(home), stored.sites) : [];
  const joined = needs?.joined.filter((site) => !renewed.includes(site)) ?? [];
  if (needs?.note && !renewed.includes(needs.provider ?? '')) tell(needs.note);
  let chosen = [...new Set([...(needs?.chosen ?? wanted), ...renewed])];
  const present = sitesOf(found.state);
  const doubt = doubtOf(found, chosen);
  const hasChosen = chosen.some((site) => present.includes(site));
  const isSettled = (named || found.isConfirmed) && !doubt && hasChosen;
  const asks = isInteractive && (opensWindow || doubt) && !isSettled && present.length > 0;
  if (asks) chosen = await askForSites({ ...found, doubt }, { suggested: chosen, stored: stored.sites, signal });
  else if (doubt && !hasChosen) throw inDoubt(doubt);
  const others = present.filter((site) => !chosen.includes(site));
  if (opensWindow && others.length > 0) tell(`Left out: ${others.join(', ')}. If the login needs one, use --sites.`);
  for (const { origin } of (found.framed ?? []).filter((it) => !chosen.includes(siteAt(it.origin)))) {
    tell(`A frame of ${origin} has a token. If the login needs it, it is not portable without that site.`);
  }

  const sites = savable(found, chosen, stored.sites);
  const state = only(found.state, sites);
  const group = joined.some((site) => sites.includes(site)) && sites.length > 1 ? sites : undefined;
  // A running browser may have the very token that an interrupted refresh has spent.
  const save = { sites, refresh, group, isNewLogin: opensWindow };
  // The command with the file is the person's answer to a refusal.
  const visited = found.requested ?? [start, ...(options.sites ?? [])].map(hostOf);
  // The name may have a login of its own at a provider that the person has not chosen.
  const hasOwnLogin = (site: string) =>
    joined.includes(site) && !wanted.includes(site) && !serves(stored.sites, site, siteAt(home));
  const replaces = found.isConfirmed || isFile ? sites.filter((site) => !hasOwnLogin(site)) : [];
  const pending = { state, save, visited, signal, tell, replaces };
  if (doubt && !asks && !remote) {
    const error = inDoubt(doubt);
    await rescue(name, pending, error).catch(ignore);
    throw error;
  }
  if ((isInteractive || remote) && replaces.length < sites.length) {
    const working = stillWorking(sites.filter((site) => !replaces.includes(site)), await latest());
    if (remote) await unlessCancelled(confirmGuess(remote, doubt, working), signal);
    else if (working.length > 0) await askToReplace(working, signal);
    replaces.push(...working);
  }
  const version = await Promise.race([
    savePatiently(psp, api, pending, !isFile && !remote),
    aborted(signal).then(() => {
      throw new PSPError('Cancelled before the cluster confirmed the save.', { code: 'cancelled' });
    }),
  ]);
  await noteRedeemed(api, state, found.redeemers ?? []);
  await remember(api, { found, start: home, until, sites, version, before: stored.sites });
  // In a hosted browser, the worker reports them from outside the sandbox.
  if (found.contacted && !remote) await api.reportHosts(found.contacted).catch(ignore);
  if (!found.isConfirmed) warnings.push('The login is unconfirmed, so try it. Only --until confirms a login.');
  // The page has shown that it needs no state of its own.
  const isStateless = (site: string) =>
    found.isConfirmed && site === siteAt(found.ending?.url ?? '') && !present.includes(site);
  const unsaved = chosen.filter((site) => !sites.includes(site) && !isStateless(site));
  warnings.push(...warningsOf(found, chosen, unsaved));
  if (hasRefreshToken(state) && options.fromCdp !== undefined) {
    warnings.push('The browser keeps the same refresh token. If that works only once, close the site there for good.');
  }
  return { sites, unsaved, version, warnings };
}

/** Runs the command. */
export async function login(name: string, url: string | undefined, options: LoginOptions): Promise<void> {
  const settings = { ...options, signal: interruption(), isInteractive: hasTerminal() };
  const { sites, unsaved, version, warnings } = await logInByHand(connect(), name, url, settings);
  for (const warning of warnings) say(`warning: ${warning}`);
  say(`Saved ${sites.join(', ')} as "${name}" (version ${version}).`);
  if (unsaved.length > 0) throw new PSPError(`Not saved: ${unsaved.join(', ')}.`, { code: 'login_unfinished' });
}
