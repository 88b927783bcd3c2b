// Gets an agent a login that works: it runs `login` under the lock, or reports and waits for another agent's.

import { debug } from '../debug.js';
import { PSPError, hasCode } from '../errors.js';
import { besideOthers } from '../identity.js';
import { PROGRAM } from '../program.js';
import { similarNames } from '../similar.js';
import { ignore } from '../tabs.js';
import type { Begun } from './adapter.js';
import type { Granted, SessionApi, Snapshot } from './api.js';
import { Callbacks, type NewLogin } from './callbacks.js';
import { changes } from './changes.js';
import { credentialsOf, framesWithoutToken, hasPortableKey } from './credentials.js';
import type { Driver } from './driver.js';
import { type Cause, type Check, explain } from './explain.js';
import { addedHeaders } from './gates.js';
import type { Held } from './lease.js';
import { type Lessons, noteRedeemed } from './lessons.js';
import type { Lock } from './lock.js';
import type { Settings } from './options.js';
import { matches } from './patterns.js';
import { type WorkingCopy, onlySite } from './protocol/copy.js';
import { isElsewhere, recordOf, reportFor } from './protocol/hosts.js';
import { isSignInPage } from './protocol/requests.js';
import type { Visit } from './protocol/witness.js';
import { ADVICE, REASONS, checkedAt, inFrame, notLoggedIn } from './reasons.js';
import { type Reports, isFresh } from './reports.js';
import { warnOfRival } from './rivals.js';
import {
  EMPTY_STATE, type HostFilter, addressesIn, hostOf, isEmpty, isSame, partOf, sitesIn, supersedes, withUnvisited,
} from './states.js';
import type { TurnLock } from './turn-lock.js';
import type { Updates } from './updates.js';

/** A failure seems later than it was, by the time that the server's response has taken. */
const FAILURE_MARGIN_MS = 250;
/** The server takes 512 bytes. */
const MAX_FAILURE_CHARACTERS = 400;

/** What the parts of one `use` share. */
export interface Parts {
  api: SessionApi;
  lock: Lock;
  /** The lock for the turns of the context's requests. */
  turnLock: TurnLock;
  updates: Updates;
  copy: WorkingCopy;
  driver: Driver;
  reports: Reports;
  lessons: Lessons;
  settings: Settings;
}

export class Logins {
  /** How often this agent has logged in. */
  count = 0;
  /** Whether the user's `login` is running. */
  isRunning = false;
  readonly #parts: Parts;
  readonly #callbacks: Callbacks;
  readonly #begunAt = performance.now();
  /** The `count` at the last report of a good version. */
  #checkedCount = 0;
  #namedHost?: string;
  #guessedSite?: string;
  /** The navigation after which `check` has run last. */
  #checked?: Begun;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#callbacks = new Callbacks(parts.driver.adapter, parts.driver, parts.settings);
    this.#namedHost = parts.settings.host ?? parts.settings.sites?.[0];
  }

  /** The site that `check` and `login` are about, if it is known. */
  get home(): string | undefined {
    const { copy } = this.#parts;
    const site = this.#namedHost === undefined ? this.#guessedSite : copy.siteOf(this.#namedHost);
    // The page's own site may have no part of the login.
    const candidates = [site ?? [], recordOf(copy, this.#namedHost ?? '')?.site ?? [], this.wanted ?? []].flat();
    return candidates.find((candidate) => copy.sites.status(candidate).stored) ?? site;
  }

  /** The sites that the agent may save, with their groups; undefined for all. */
  get wanted(): string[] | undefined {
    const { copy, settings: { sites, group } } = this.#parts;
    return sites && copy.sites.withGroups([...sites, ...group].map((host) => copy.siteOf(host)));
  }

  /** The hosts whose changes the agent saves. For a free name, only the server knows which hosts a site has. */
  get savedHosts(): HostFilter {
    const { copy, settings: { newSites } } = this.#parts;
    const { wanted } = this;
    if (!copy.sites.body.id) return () => true;
    if (wanted) return copy.within(wanted);
    const isStored = copy.within(copy.sites.withGroups(copy.sites.names));
    return (host) => !newSites || newSites.has(host) || isStored(host);
  }

  /** The login's own check at the agent's host. */
  get ownCheck(): Check | undefined {
    const { copy, settings: { url } } = this.#parts;
    const checks = copy.sites.status(this.home ?? '').hosts.flatMap(({ check }) => check ?? []);
    return url === undefined ? checks[0] : recordOf(copy, hostOf(url))?.check;
  }

  /** Why sites need a login, and what to do about it, as `psp-edge why` says it. */
  get failures(): string[] {
    const { api: { name }, copy: { stored: { sites, state } } } = this.#parts;
    return explain({ name, sites: sites.body.sites ?? {}, addresses: addressesIn(state), program: PROGRAM })
      .filter(({ health, site }) => health === 'needs_login' && (this.wanted?.includes(site) ?? true) &&
        (isEmpty(state) || sites.status(site).reason === 'reported'))
      .map(({ text, command }) => `${text} Run \`${command}\`.`);
  }

  /** The given pattern and the stored ones. */
  get patterns(): string[] {
    const { copy: { sites }, settings } = this.#parts;
    const stored = sites.names.flatMap((site) => sites.status(site).refresh);
    return [...new Set([...(settings.refresh === undefined ? [] : [settings.refresh]), ...stored])];
  }

  /** Loads the session, and learns the sites of the hosts in the options. */
  async load(granted?: Granted): Promise<Snapshot> {
    const { updates, settings } = this.#parts;
    const snapshot = await updates.sync(granted);
    for (const host of [this.#namedHost ?? '', ...(settings.sites ?? []), ...settings.group]) {
      await updates.resolve(host);
    }
    this.#guessedSite ??= onlySite(snapshot);
    return snapshot;
  }

  /** Loads the session. The token of a refresh that was interrupted gets one more try before a person is called. */
  async loadResumed(): Promise<Snapshot> {
    const { api, lock } = this.#parts;
    const interrupted = ({ sites }: Snapshot) =>
      sites.names.filter((it) => sites.status(it).refreshState === 'interrupted');
    const snapshot = await this.load();
    if (interrupted(snapshot).length === 0) return snapshot;
    return lock.hold(async ({ token }) => {
      for (const site of interrupted(await this.load())) await api.resume(token, site);
      return this.load();
    }).catch((error: unknown) => {
      if (hasCode(error, 'forbidden')) return snapshot;
      throw error;
    });
  }

  /** Why a snapshot is not worth a try. With `check`, the page decides over reports and expiry times. */
  problemOf({ state, sites }: Snapshot, site = this.home): string | undefined {
    const { copy, settings } = this.#parts;
    if (settings.isVisit) return isEmpty(state) ? REASONS.missing : undefined;
    if (isEmpty(site === undefined ? state : copy.part(state, site))) {
      return settings.hasCheck && !settings.sites && !isEmpty(state) ? undefined : REASONS.missing;
    }
    if (site === undefined) return undefined;
    if (sites.anyInGroup(site, ({ refreshState }) => refreshState === 'interrupted')) return REASONS.interrupted;
    const { health, reason } = sites.status(site);
    // An alarm that has outlasted the agent's own login is about another host, or about an expiry that does not count.
    if (settings.hasCheck || health !== 'needs_login' || this.count > 0) return undefined;
    if (reason === 'reported') {
      const report = reportFor(copy, site, settings.url ?? (settings.hasLogin ? '' : undefined));
      // An inference can be wrong, so it stops no agent that has no way to a new login.
      const hasWay = settings.hasLogin || (settings.waitForLogin > 0 && !settings.isLent);
      return report === 'certain' || (report === 'inferred' && hasWay) ? REASONS.reported : undefined;
    }
    return settings.hasLogin ? REASONS.end : undefined;
  }

  /** Runs `check`, if there is one. Returns the reason for the user if it is false. */
  async check(): Promise<string | undefined> {
    const { api, copy, settings } = this.#parts;
    if (!settings.hasCheck) return undefined;
    const start = performance.now();
    const { isLoggedIn, asked, url } = await this.#callbacks.check(this.#guessPage(copy.base));
    debug?.(`"${api.name}": \`check\` returned ${isLoggedIn}`);
    this.#namedHost ??= asked && hostOf(asked.url);
    this.#checked = asked;
    const seconds = Math.round((performance.now() - start) / 1000);
    return isLoggedIn ? undefined : `${REASONS.check} for ${seconds} s ${checkedAt(url)}`;
  }

  /** Whether `login` is for this site. */
  canLogIn(site: string): boolean {
    const { copy, settings } = this.#parts;
    const { home, wanted = [] } = this;
    return settings.hasLogin && (home === undefined || [...copy.groupOf(home), ...wanted].includes(site));
  }

  /** Runs `login`, and saves it in the place of the one that has failed. The caller holds the lock. */
  async logIn(held: Held, failed: Snapshot, site = this.home): Promise<void> {
    const { api } = this.#parts;
    // Many attempts with a wrong password could lock the account.
    if (held.failure && held.failure.at > this.#begunAt + FAILURE_MARGIN_MS) {
      throw notLoggedIn(api.name, site, `${REASONS.otherFailed}: ${held.failure.message}`, ADVICE.mendLogin);
    }
    warnOfRival(this.#parts, failed.state);
    debug?.(`"${api.name}": runs \`login\``);
    this.isRunning = true;
    try {
      await this.#logIn(held.token, failed, site);
    } catch (error) {
      // The message of the user's own error may quote a password.
      const text = error instanceof PSPError
        ? error.message.replace(/^Session "[^"]*"[^:]*: |\. .*/gs, '')
        : `\`login\` threw ${error instanceof Error ? error.name : 'an error'}`;
      if (!api.signal?.aborted) held.ownFailure = text.replace(/[^ -~]/g, '').slice(0, MAX_FAILURE_CHARACTERS);
      // The user needs the error of the login more than that of the report.
      await this.reportBroken('login_failed', failed.version, site).catch(ignore);
      throw error;
    } finally {
      this.isRunning = false;
    }
  }

  async #logIn(token: string, failed: Snapshot, site: string | undefined): Promise<void> {
    const { api, copy, settings } = this.#parts;
    const refuse = (reason: string) => notLoggedIn(api.name, site, reason, ADVICE.mendLogin);
    const login = await this.#callbacks.logIn(this.#guessPage(failed.state), failed.state);
    if ('failedAt' in login) throw refuse(`${REASONS.loginFailed} ${checkedAt(login.failedAt)}`);
    const { state, visited, requested } = login;
    if (login.usesProofs && !hasPortableKey(state)) {
      throw new PSPError(`Session "${api.name}": ${REASONS.notPortable}. ${ADVICE.ownLogin}`, { code: 'not_portable' });
    }
    this.#namedHost ??= this.#guessedSite ?? visited[0];
    const refreshed = requested.filter((url) => this.patterns.some((pattern) => matches(pattern, url))).map(hostOf);
    // A page without a credential of its own may have its login in another site's frame.
    const isBare = credentialsOf(copy.part(state, copy.siteOf(visited[0] ?? ''))).length === 0;
    const others = [...refreshed, ...(isBare ? framesWithoutToken(login.framed, EMPTY_STATE).map(hostOf) : [])];
    const joined = others.length > 0 ? [...others, ...visited.slice(0, 1)] : [];
    const group = [...new Set([...settings.group, ...joined].map((host) => copy.siteOf(host)))];
    const sites = copy.sites.withGroups([...this.#sitesOf(login, failed, site), ...group]);
    // For a free name, only the server knows that www.shop.example has the cookies of shop.example.
    const tailOf = (host: string) => host.split('.').slice(-2).join('.');
    if (!sitesIn(state, copy.known).some((it) => sites.map(tailOf).includes(tailOf(it)))) {
      throw refuse(REASONS.loginEmpty + (settings.sites ? ` (\`sites\` is ${settings.sites.join(', ')})` : ''));
    }
    const save = { sites, refresh: settings.refresh, group: group.length > 1 ? group : undefined, isNewLogin: true };
    const joint = withUnvisited(state, failed.state, requested.map(hostOf));
    const isAlone = sitesIn(failed.state, copy.known).every((it) => sites.includes(it)) && isSame(joint, state);
    const whole = isAlone ? { state, warnings: [] } : besideOthers(joint, failed.state);
    if ((await api.save(token, whole.state, save)).kept.length > 0) throw refuse(REASONS.loginSpent);
    await noteRedeemed(api, state, login.redeemers ?? []);
    for (const warning of whole.warnings) api.warn(warning);
    for (const origin of framesWithoutToken(login.framed, partOf(state, copy.within(sites)))) api.warn(inFrame(origin));
    const { page = '' } = login;
    const hint = isSignInPage(page) ? '`login` ended at a sign-in page, so the password may be wrong. ' : '';
    if (!settings.hasCheck) api.warn(hint + 'The result of `login` was saved unverified. Pass `check` to verify it.');
    this.count++;
    if (!sites.map(tailOf).includes(tailOf(hostOf(page)))) return;
    await this.#parts.reports.offerPage(hostOf(page), page, login.headers);
  }

  /** The page that the agent is concerned with at a site, and the hosts that it has contacted. */
  #placeAt(site: string): { url?: string; hosts: string[] } {
    const { settings, updates: { copy, witness } } = this.#parts;
    const visits = witness.at(site);
    const named = copy.groupOf(site).includes(this.home ?? site) ? (this.#checked?.url ?? settings.url) : undefined;
    const url = named ?? (visits.find(({ last }) => last.refusal) ?? visits[0])?.last.url;
    return { url, hosts: url ? [hostOf(url), ...(witness.visits.get(hostOf(url))?.contacted ?? [])] : [] };
  }

  /** Reports that a site needs a login, unless it had an outage or a gate, or the login is for another of its hosts. */
  async reportBroken(cause: Cause | undefined, version: string, site = this.home): Promise<void> {
    const { copy, reports, updates: { witness } } = this.#parts;
    if (site === undefined) return;
    const isKeptOut = ({ last }: Visit) => last.isGated || (last.hasOutage && !last.refusal);
    if (cause === 'check' && witness.at(site).some(isKeptOut)) return;
    const [{ stored, health, reason }, { url, hosts }] = [copy.sites.status(site), this.#placeAt(site)];
    const isKnown = health === 'needs_login' &&
      (!cause || (reason !== 'end' && reportFor(copy, site, url) === 'certain'));
    if (!stored || isKnown || isElsewhere(copy, site, hosts)) return;
    await reports.send({ site, status: 'needs_login', version, cause, url }).catch((error: unknown) => {
      // An agent with a reader's key must still learn that it is logged out.
      if (!hasCode(error, 'forbidden')) throw error;
    });
  }

  /** What the report of a logout in a site's group says. Call it before the save, which forgets the visits. */
  logoutAt(member: string) {
    const { copy, witness } = this.#parts.updates;
    const [visit] = witness.at(member);
    const isOwn = witness.isWorksOwn(member, visit);
    const cause: Cause = isOwn ? 'logout' : (visit?.cause ?? 'cleared');
    const isThirdParty = !visit && !isOwn && !copy.groupOf(member).includes(this.home ?? '');
    return { site: visit?.site ?? member, cause, url: visit?.last.url, isThirdParty };
  }

  /** Whether the agent has logged in since it last marked a version as good. */
  get isUnchecked(): boolean {
    return this.#parts.settings.hasCheck && this.count > this.#checkedCount;
  }

  /** Marks the version on which `check` has passed, for a rollback to `last-good`. A failure does not fail the work. */
  async reportGood(): Promise<void> {
    const { api, copy, settings } = this.#parts;
    if (!settings.hasCheck || this.home === undefined) return;
    this.#checkedCount = this.count;
    const [{ reports }, site, url] = [this.#parts, this.home, this.#checked?.url];
    const [version, { stored, isLastGood }] = [copy.versionOf(site), copy.sites.status(site)];
    const isKnown = isLastGood && version === copy.sites.body.version && isFresh(copy, site, hostOf(url ?? ''));
    if (!stored || isKnown) return;
    const headers = addedHeaders(this.#checked?.headers ?? {});
    if (url) await reports.offerPage(site, url, headers);
    if (url) await reports.dropHeaders(hostOf(url), headers);
    await reports.send({ site, status: 'ok', version, url }).catch((error: unknown) => {
      if (!(error instanceof PSPError)) throw error;
      // A key that may only read cannot report.
      if (error.code !== 'forbidden') api.warn(`Version ${version} was not marked as good. ${error.message}`);
    });
  }

  /** Waits until the session has another login than one that has failed. Throws when the signal aborts. */
  async awaitOther(failed: Snapshot, reason: string, signal: AbortSignal, site = this.home): Promise<void> {
    const { api, copy } = this.#parts;
    const isDown = () => site !== undefined && copy.sites.anyInGroup(site, ({ health }) => health === 'needs_login');
    const wasDown = isDown();
    const wait = changes(api, () => copy.sites, AbortSignal.any([signal, api.signal ?? signal]));
    try {
      while (!(await wait.next()).done) {
        const { id, version } = (await this.load()).sites.body;
        if (id !== failed.sites.body.id || version !== failed.version || (wasDown && !isDown())) return;
      }
    } finally {
      await wait.return();
    }
    const similar = failed.sites.body.id ? '' : await similarNames(api.connection.transport, api.name);
    const create = reason === REASONS.missing && this.#parts.settings.isUnverified ? ` ${ADVICE.create}` : '';
    const [why = ''] = [REASONS.missing, REASONS.reported].includes(reason) ? this.failures : [];
    const advice = `${similar}${why} ${ADVICE.wait}${create}`.trim();
    throw notLoggedIn(api.name, site, reason === REASONS.missing && why ? REASONS.gone : reason, advice);
  }

  /** The sites that a login replaces. One that it has not touched may have a login of its own. */
  #sitesOf({ state, visited }: NewLogin, failed: Snapshot, site: string | undefined): string[] {
    const { copy } = this.#parts;
    const shown = visited.map((host) => copy.siteOf(host));
    const isUntouched = (it: string) =>
      failed.sites.status(it).stored && !shown.includes(it) && isEmpty(copy.part(state, it));
    if (this.wanted) return this.wanted.filter((it) => !isUntouched(it));
    // A tracker's cookie must not replace another login.
    const found = sitesIn(state, copy.known).filter((it) =>
      shown.includes(it) || supersedes(copy.part(state, it), copy.part(failed.state, it)));
    return site !== undefined && shown.includes(site) ? [site, ...found] : found;
  }

  #guessPage({ origins }: Snapshot['state']): string | undefined {
    const { copy, settings } = this.#parts;
    const host = settings.sites?.[0] ?? this.#guessedSite;
    if (host === undefined) return undefined;
    const stored = origins.map(({ origin }) => origin).filter((it) => copy.within([host])(hostOf(it)));
    // An address or a local name says nothing of scheme and port.
    const isPublic = /\.[a-z][^.]*$/.test(host) && !host.endsWith('.localhost');
    return stored.sort((a, b) => a.length - b.length)[0] ?? (isPublic ? `https://${host}` : this.ownCheck?.url);
  }
}
