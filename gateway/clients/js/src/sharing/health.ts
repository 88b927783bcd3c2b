// Finds out without a `check` whether the login has worked, and tells the cluster. A doubt is settled by a probe: one
// visit to the login's own page. `protocol/verdicts.ts` makes the decisions.

import { setTimeout as sleep } from 'node:timers/promises';
import { debug, masked } from '../debug.js';
import { hasCode } from '../errors.js';
import { ignore } from '../tabs.js';
import type { Handle } from './adapter.js';
import { credentialsOf } from './credentials.js';
import { type Check, causeOf } from './explain.js';
import type { Follower } from './follower.js';
import type { Parts } from './logins.js';
import { frontPageOf, isSamePage, pageToLearn, topFolderOf } from './pages.js';
import { boundOrigins } from './portability.js';
import { clearedOf } from './protocol/cleared.js';
import { onlySite } from './protocol/copy.js';
import { isFollowed } from './protocol/families.js';
import { isElsewhere, isUnproven, recordOf } from './protocol/hosts.js';
import * as verdicts from './protocol/verdicts.js';
import type { Background, Verdict } from './protocol/verdicts.js';
import type { Visit } from './protocol/witness.js';
import { fixFor, redacted } from './reasons.js';
import { isFresh } from './reports.js';

/** How long a probe's page must have had no request: if it works, if it does not, and if it may render late. */
const QUIET_MS = { ok: 300, other: 1_500, late: 5_000 };
const POLL_MS = 150;
const MAX_PROBE_MS = 15_000;
/** The most hosts that get a probe after one work. */
const MAX_PROBES = 3;

/** What an agent has found at one host. */
export interface Finding {
  visit: Visit;
  verdict?: Verdict;
  /** The page that has shown it. */
  url: string;
  /** Whether that page has any sign of a logout. */
  hasSigns?: boolean;
  /** Whether a page has seemed logged out at a host where the login is not known to work. */
  isAbroad?: boolean;
  /** Whether it is about a new login that the site has not proved by serving a page that it had refused. */
  isTentative?: boolean;
}

/** The health that one context shows. */
export class Health {
  readonly #parts: Parts;
  readonly #follower: Follower;
  /** The failures that were stored when the work began. What the work has seen may be older than any other one. */
  #knownFailures: (string | undefined)[] = [];

  constructor(parts: Parts, follower: Follower) {
    this.#parts = parts;
    this.#follower = follower;
  }

  /** Notes that the work begins. */
  begin(): void {
    const { sites } = this.#parts.copy;
    this.#knownFailures = sites.names.flatMap((site) => sites.status(site).hosts.map(({ failed }) => failed?.time));
  }

  /** Notes what the tabs show. */
  async look(): Promise<void> {
    const { witness, jar } = this.#parts.updates;
    const lookAt = async (visit: Visit) => {
      const { last } = visit;
      const sight = last.tab && !last.isProbe ? await jar?.sight(last.tab) : undefined;
      if (!sight) return;
      last.sight = sight;
      await this.#trySelector(visit, sight).catch(ignore);
    };
    await Promise.all([...witness.visits.values()].map(lookAt));
  }

  /** A test can mock any page, so its selectors would prove nothing. */
  async #trySelector({ host, last }: Visit, sight: verdicts.Sight): Promise<void> {
    const { copy, driver } = this.#parts;
    const check = recordOf(copy, host)?.check;
    const tab = check?.until && !copy.isIsolated ? await driver.tabAt(sight.url) : undefined;
    if (!check?.until || tab === undefined) return;
    // The work may have left the page's first view, so a missing selector only calls for a probe.
    last.sharesUntil = await driver.adapter.shows(tab, check.until);
    if (last.sharesUntil && isSamePage(last.url, check.url)) sight.hasUntil = true;
  }

  /** Judges each visited host, and marks the sites that must not be saved. With `beforeProbe`, it may open tabs. */
  async judge(beforeProbe?: (site: string) => unknown): Promise<Finding[]> {
    const { copy, settings, updates } = this.#parts;
    const { witness } = updates;
    await this.look();
    const visits = [...witness.visits.values()].filter((it) => settings.isVisit || !witness.isWorksOwn(it.site, it));
    const all = await Promise.all(visits.map((visit) => this.#find(visit)));
    const hasSignedIn = await Promise.all(all.map((finding) => this.#hasSignedIn(finding)));
    const findings = all.filter((_, index) => !hasSignedIn[index]);
    for (const set of [copy.excused, copy.ended, copy.doubted]) set.clear();
    for (const { visit, isAbroad, verdict } of findings) {
      const { site, last } = visit;
      const isKeptOut = last.isGated === true && verdict?.status !== 'ok';
      if (isAbroad || isKeptOut || (last.hasOutage && !last.refusal)) copy.excused.add(site);
      if (findings.every((it) => it.visit.site !== site || it.isAbroad)) copy.ended.add(site);
    }
    for (const visit of witness.visits.values()) {
      if (!copy.isIn(copy.cleared, visit.site)) continue;
      // A sign-in has failed, has not been tried, or is not over.
      if (visit.last.sight?.hasForm || verdicts.asksForSecondFactor(visit.last)) copy.ended.add(visit.site);
      // No request of a magic link looks like a sign-in.
      else if (this.#showsNewLogin(visit)) copy.signedIn.add(visit.site);
    }
    if (beforeProbe) {
      const unsettled = findings.filter((finding) => this.#needsProbe(finding));
      for (const finding of unsettled.slice(0, MAX_PROBES)) await this.#settle(finding, beforeProbe);
    }
    for (const { visit, verdict } of findings) visit.cause = verdict?.cause;

    const sitesWith = (status: string) =>
      findings.flatMap((it) => (it.verdict?.status === status ? it.visit.site : []));
    const isUnconfirmed = (site: string) => !sitesWith('ok').includes(site);
    for (const site of sitesWith('needs_login').filter(isUnconfirmed)) copy.ended.add(site);
    // A later save, which may probe, decides what becomes of a doubt.
    for (const site of sitesWith('unknown').filter(isUnconfirmed)) (beforeProbe ? copy.doubted : copy.ended).add(site);
    return settings.isHosted ? this.#withNewLogins(findings) : findings;
  }

  /** Adds the hosts that show a login which was made in this context. No `check` follows to confirm it. */
  #withNewLogins(findings: Finding[]): Finding[] {
    const { witness } = this.#parts.updates;
    const isJudged = (visit: Visit) => findings.some((it) => it.visit === visit && (it.verdict ?? it.isAbroad));
    const renewed = [...witness.visits.values()].filter((visit) => !isJudged(visit) && this.#showsNewLogin(visit));
    const added = renewed.map((visit): Finding => {
      return { visit, url: visit.last.url, verdict: { status: 'ok' }, isTentative: visit.recovered !== 'page' };
    });
    const isUnfinished = ({ visit, verdict }: Finding) =>
      verdict?.status === 'ok' && !visit.last.sight?.hasUntil && verdicts.asksForSecondFactor(visit.last);
    return [...findings.filter((it) => !renewed.includes(it.visit) && !isUnfinished(it)), ...added];
  }

  #showsNewLogin({ site, last, recovered }: Visit): boolean {
    const { copy } = this.#parts;
    if (last.sight?.hasSignIn || verdicts.isAtSignIn(last) || verdicts.asksForSecondFactor(last)) return false;
    if (recovered === 'page') return true;
    // A page can keep its control for signing out, and a site can accept a token for a while.
    if (copy.isIn(copy.signedOut, site)) return false;
    return recovered === 'token' || (last.sight?.hasSignOut === true && !last.isOutdated);
  }

  /** Whether a request without a secret, as for a passkey, has changed the user. Earlier signs are then outdated. */
  async #hasSignedIn(finding: Finding): Promise<boolean> {
    const { copy, driver, settings, updates } = this.#parts;
    const { site, last, userChange } = finding.visit;
    if (settings.isVisit || userChange !== 'named') return false;
    // Nothing speaks against either user, so the context need not be read.
    if (!finding.verdict?.cause && !finding.hasSigns && !this.#needsProbe(finding)) return true;
    if (last.sight?.hasSignIn || verdicts.isAtSignIn(last)) return false;
    const present = await updates.alone(() => driver.read(copy.within(copy.groupOf(site))));
    const given = new Set(credentialsOf(copy.base).map(({ value }) => value));
    return credentialsOf(copy.part(present, site)).some(({ value }) => !given.has(value));
  }

  #needsProbe({ visit, verdict, hasSigns = false, isAbroad }: Finding): boolean {
    const { copy } = this.#parts;
    const { last, host, site } = visit;
    if (last.isProbe || visit.refusedGeneration !== undefined || verdict?.cause === 'not_portable') return false;
    if (isAbroad) return this.#checkAtHome(visit) !== undefined;
    const { check, failing = false } = recordOf(copy, host) ?? {};
    const canTryUntil = check?.until !== undefined && !last.hasOutage && !last.isGated;
    return verdicts.needsProbe({
      verdict,
      hasSigns,
      lacksUntil: canTryUntil && !last.sharesUntil,
      mayMend: canTryUntil && failing,
      isFresh: isFresh(copy, site, host),
    });
  }

  /** For a host at which the login is not known to work: the check of another host that has the same cookies. */
  #checkAtHome({ host, site }: Visit): Check | undefined {
    const { copy } = this.#parts;
    const domains = copy.base.cookies.filter(isFollowed).map(({ domain }) => domain);
    const isShared = domains.some((domain) => domain.startsWith('.') && `.${host}`.endsWith(domain));
    return isShared ? copy.sites.status(site).hosts.find(({ check }) => check)?.check : undefined;
  }

  /** Probes the login's own page. Without one, it tries a page that has worked, or else the top of the application. */
  async #settle(finding: Finding, beforeProbe: (site: string) => unknown): Promise<void> {
    const { copy } = this.#parts;
    const { visit, verdict: earlier } = finding;
    const { last } = visit;
    const record = recordOf(copy, visit.host);
    const served = await visit.served;
    const other = served && !isSamePage(served, last.url) ? { url: pageToLearn(served) } : undefined;
    const known = finding.isAbroad ? this.#checkAtHome(visit) : (record?.check ?? other);
    await beforeProbe(visit.site);
    const probed = known ? await this.probe(known) : await this.#probeTop(last.url);
    if (!probed) return;
    const verdict = verdicts.settle(earlier, probed.verdict, {
      wasSentAway: last.refusal?.cause === 'sign_in_page' || (verdicts.isMoved(last) && last.sight?.hasForm === true),
      isGuessed: known === undefined || [400, 404].includes(probed.visit.last.status ?? 0),
      hasWorkedThere: isSamePage(redacted(probed.url), record?.worked?.url),
    });
    Object.assign(finding, verdict === probed.verdict ? probed : {}, { verdict });
  }

  async #probeTop(url: string): Promise<Finding | undefined> {
    const front = await this.probe({ url: frontPageOf(url) });
    const folder = topFolderOf(url);
    return front?.visit.last.status === 404 && folder ? this.probe({ url: folder }) : front;
  }

  /** Opens a page in a new tab, and waits until it shows whether the login works. */
  async probe(check: Check): Promise<Finding | undefined> {
    const { driver, updates } = this.#parts;
    const visit = updates.witness.visit(check.url);
    if (!visit || !updates.jar) return undefined;
    visit.served = undefined;
    const tab = await driver.adapter.newTab(driver.context);
    try {
      const status = await driver.adapter.goto(tab, check.url, true);
      // A script that redirects can interrupt the navigation.
      if (status === undefined && visit.last.status === undefined) visit.last.hasOutage = true;
      return await this.#awaitVerdict(visit, tab, check);
    } finally {
      await this.#follower.settled();
      await driver.adapter.close(tab).catch(ignore);
    }
  }

  async #awaitVerdict(visit: Visit, tab: Handle, { url, until }: Check): Promise<Finding> {
    const { driver, updates } = this.#parts;
    const start = performance.now();
    for (;;) {
      await sleep(POLL_MS);
      const hasUntil = until ? await driver.adapter.shows(tab, until).catch(ignore) : undefined;
      const sight = visit.last.tab ? await updates.jar?.sight(visit.last.tab) : undefined;
      Object.assign(visit.last, { url, until, isProbe: true, sight: sight && { ...sight, hasUntil } });
      const finding = await this.#find(visit);
      const elapsedMs = performance.now() - start;
      // A tab that does not respond is not at rest, although it sends no request.
      const isBusy = visit.last.tab !== undefined && sight === undefined;
      const quietMs = isBusy ? 0 : Math.min(elapsedMs, this.#follower.quietMs);
      const isErrorPage = (visit.last.status ?? 0) >= 400;
      const isLate = !isErrorPage && (sight?.isBlank || (hasUntil === false && !sight?.hasForm));
      if (finding.verdict?.status === 'ok' && !isLate) {
        // A page that polls never rests.
        if (quietMs >= QUIET_MS.ok || elapsedMs > QUIET_MS.other) return finding;
      } else if (quietMs >= QUIET_MS[isLate ? 'late' : 'other'] || elapsedMs > MAX_PROBE_MS) {
        // The site's API may hang, or its script may have failed to load.
        visit.last.hasOutage ||= isLate && hasUntil === false && (quietMs === 0 || sight?.isBlank);
        return this.#find(visit);
      }
    }
  }

  /**
   * Reports findings, and stores the page of a host that has none. A failure of that does not fail the work. The last
   * save has stored no login of the `unsaved` sites, so what works there in a hosted browser is not what is stored.
   */
  async tell(all: Finding[], unsaved: string[] = []): Promise<void> {
    const { api, copy, lessons, settings } = this.#parts;
    const unproved = settings.isHosted ? copy.sites.withGroups(unsaved) : [];
    const findings = all.filter(({ visit, verdict }) => verdict?.status !== 'ok' || !unproved.includes(visit.site));
    const ended = findings.filter(({ verdict }) => verdict?.status === 'needs_login');
    await lessons.conclude(ended.map(({ visit }) => visit.site));
    for (const finding of findings) {
      const { verdict, url } = finding;
      debug?.(`"${api.name}": ${masked(url)} shows ${Object.values(verdict ?? ['nothing']).join(', ')}`);
      const telling = verdict?.cause ? this.#tellFailure(finding, verdict) : this.#tellOther(finding);
      await telling.catch((error: Error) => {
        if (!hasCode(error, 'forbidden')) api.warn(`The login's health was not reported. ${error.message}`);
      });
    }
  }

  async #tellFailure({ visit, url }: Finding, { status, cause }: Verdict): Promise<void> {
    const { api, copy, reports, settings, updates } = this.#parts;
    const { host, site, refusedGeneration } = visit;
    const check = recordOf(copy, host)?.check;
    // A person has tried another page than the login's own.
    if (settings.isVisit && check && !isSamePage(url, check.url)) return;
    await updates.sync();
    const generation = updates.witness.generationOf(site);
    if (refusedGeneration === undefined ? copy.isOutdated(site) : refusedGeneration !== generation) return;
    const isClear = status === 'needs_login';
    const fix = isClear ? ` ${fixFor(api.name, check?.url ?? masked(url))}` : '';
    const text = causeOf({ cause, url: masked(url) });
    if (!settings.isVisit) api.warn(`The login ${isClear ? 'has' : 'may have'} ended: ${text}.${fix}`);
    await reports.send({ site, status, cause, url, inferred: true });
    // Whatever a hosted browser shows from now on is newer than its own report.
    if (settings.isHosted) this.#knownFailures.push(recordOf(copy, host)?.failed?.time);
  }

  async #tellOther({ visit, verdict, url, isTentative }: Finding): Promise<void> {
    const { copy, reports, settings } = this.#parts;
    const { host, site, last } = visit;
    if (copy.isIn(copy.superseded, site) || copy.isIn(copy.cleared, site) || copy.isIsolated) return;
    const record = recordOf(copy, host);
    const isQuiet = last.sight?.hasSignIn === false && !last.refusal && !last.hasOutage && last.status === 200;
    const isAtHome = isQuiet && !isElsewhere(copy, site, [...visit.contacted]);
    const served = settings.isVisit ? undefined : await visit.served;
    if (served && (verdict ?? isAtHome)) await reports.offerPage(site, served, last.headers);
    // A gate's own page can be quiet too. That matters only where it would fail a selector.
    if (verdict ?? (isQuiet && !record?.check?.until)) await reports.dropHeaders(host, last.headers);
    if (!verdict) return;
    const isNews = record?.failing ? this.#knownFailures.includes(record.failed?.time) : !isFresh(copy, site, host);
    // Like a check, a hosted browser marks the version as good, so that its many saves do not evict that.
    const isProved = settings.isHosted && !isTentative && copy.sites.status(site).health !== 'needs_login';
    const marksGood = settings.isVisit || isProved;
    if (isNews || settings.isVisit) await reports.send({ site, status: 'ok', url, inferred: !marksGood });
  }

  async #find(visit: Visit): Promise<Finding> {
    const { copy } = this.#parts;
    const { site, last } = visit;
    const check = recordOf(copy, visit.host)?.check;
    // The page has got new tokens from its identity provider.
    if (copy.isIn(copy.granted, site)) visit.refusedGeneration = undefined;
    // A selector that is not stored for this page may be misspelt, or be meant for another.
    const isProven = last.until === check?.until && isSamePage(last.url, check?.url);
    if (last.sight?.hasUntil === false && !isProven) last.sight.hasUntil = undefined;
    const known = await this.#backgroundOf(visit, check);
    const finding = { visit, url: last.url };
    const verdict = verdicts.verdictOf(last, known);
    // Such a page may still show the user that it has stored.
    if (!last.isAccepted && !copy.isIsolated && boundOrigins(copy.part(copy.base, site)).length > 0) {
      const status = verdict?.status === 'needs_login' ? verdict.status : 'unknown';
      return { ...finding, verdict: { status, cause: 'not_portable' } };
    }
    const hasSigns = verdicts.signsOf(last, known).length > 0;
    if (verdict?.status === 'ok' || !(verdict ?? hasSigns)) return { ...finding, verdict };
    // A test can mock anything that a page shows or a script gets.
    const isMockable = copy.isIsolated && !(known.isStored && last.refusal?.isOfPage && last.refusal.credential);
    const isExcused = !known.isRefreshRefused && (isMockable || copy.isIn(copy.doubtful, site));
    const isAbroad = isUnproven(copy, site, [...visit.contacted]);
    if (isAbroad) return { ...finding, isAbroad: verdict !== undefined };
    return isExcused ? finding : { ...finding, verdict, hasSigns };
  }

  async #backgroundOf({ site, last, refusedGeneration }: Visit, check?: Check): Promise<Background> {
    const { copy, settings, updates } = this.#parts;
    const base = copy.part(copy.base, site);
    const cookies = base.cookies.some(({ httpOnly }) => httpOnly)
      ? await updates.jar?.cookies().catch(ignore)
      : undefined;
    const hasCredentials = credentialsOf(base).length > 0;
    return {
      isOwnPage: last.isProbe === true || isSamePage(last.url, check?.url ?? frontPageOf(last.url)),
      isStored: isSamePage(last.url, check?.url),
      isHome: check !== undefined || (copy.groupOf(site).includes(onlySite(copy.stored) ?? '') && hasCredentials),
      isRefreshRefused: refusedGeneration !== undefined,
      isBare: settings.isVisit,
      cleared: cookies ? clearedOf(base, copy.part({ ...base, cookies }, site)) : 'none',
    };
  }
}
