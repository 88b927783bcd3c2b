// Finds out without a `check` whether the login has worked, and tells the cluster. A doubt is settled by a probe: one
// visit to the login's own page.

import { setTimeout as sleep } from 'node:timers/promises';
import { debug, masked } from '../debug.js';
import { hasCode } from '../errors.js';
import { ignore } from '../tabs.js';
import { losesLogin } from './credentials.js';
import { type Check, causeOf } from './explain.js';
import type { Follower } from './follower.js';
import type { Parts } from './logins.js';
import { isFollowed } from './protocol/families.js';
import { isElsewhere, isUnproven, recordOf } from './protocol/hosts.js';
import { type Background, type Verdict, type Visit, isSamePage, verdictOf } from './protocol/witness.js';
import { fixFor } from './reasons.js';
import { isFresh } from './reports.js';
import { cookieKey, isLive } from './states.js';

/** How long a probe's page must have had no request: if it works, if it does not, and if it may render late. */
const QUIET_MS = { ok: 300, other: 1_500, late: 5_000 };
const [POLL_MS, MAX_PROBE_MS] = [150, 15_000];
/** The most probes after one work. */
const MAX_PROBES = 3;

/** What an agent has found at one host. */
export interface Finding {
  visit: Visit;
  verdict?: Verdict;
  /** The page that has shown it. */
  url: string;
  /** Whether a page has seemed logged out at a host where the login is not known to work. */
  isAbroad?: boolean;
}

export class Health {
  readonly #parts: Parts;
  readonly #follower: Follower;
  /** The failures that were stored when the work began. What the work has seen may be older than any other one. */
  #knownFailures: (string | undefined)[] = [];

  constructor(parts: Parts, follower: Follower) {
    [this.#parts, this.#follower] = [parts, follower];
  }

  begin(): void {
    const { sites } = this.#parts.copy;
    this.#knownFailures = sites.names.flatMap((site) => sites.status(site).hosts.map(({ failed }) => failed?.time));
  }

  /** Notes what the tabs show. */
  async look(): Promise<void> {
    const { witness, jar } = this.#parts.updates;
    await Promise.all([...witness.visits.values()].map(async ({ last }) => {
      if (last.tab && !last.isProbe) last.sight = (await jar?.sight(last.tab)) ?? last.sight;
    }));
  }

  /** Judges each visited host, and marks the sites that must not be saved. With `beforeProbe`, it may open tabs. */
  async judge(beforeProbe?: (site: string) => unknown): Promise<Finding[]> {
    const { copy, witness } = this.#parts.updates;
    await this.look();
    const visits = [...witness.visits.values()].filter((visit) => !this.#isWorksOwn(visit));
    const findings = await Promise.all(visits.map((visit) => this.#find(visit)));
    for (const set of [copy.excused, copy.ended]) set.clear();
    for (const { visit: { site, last }, isAbroad } of findings) {
      if (isAbroad || (last.hasOutage && !last.refusal)) copy.excused.add(site);
      if (findings.every((it) => it.visit.site !== site || it.isAbroad)) copy.ended.add(site);
    }
    const unsettled = findings.filter((finding) => beforeProbe && this.#probeFor(finding)).slice(0, MAX_PROBES);
    for (const finding of unsettled) {
      const [check, { visit, verdict: doubt }] = [this.#probeFor(finding), finding];
      const wasSentAway = doubt?.cause !== undefined && visit.last.refusal?.cause === 'sign_in_page';
      await beforeProbe?.(visit.site);
      const probed = check && (await this.probe(check));
      if (!probed) continue;
      // A page without a verdict may be open to all. If it has lost its signs of the login, the doubt was right.
      const offersSignIn = probed.visit.last.sight?.hasSignIn && !probed.visit.last.hasOutage;
      if (probed.verdict || !doubt?.cause || !(offersSignIn || wasSentAway)) {
        Object.assign(finding, { verdict: undefined }, probed);
      } else if (offersSignIn && isSamePage(probed.url, recordOf(copy, visit.host)?.worked?.url)) {
        finding.verdict = { ...doubt, status: 'needs_login' };
      }
    }
    for (const { visit, verdict } of findings) visit.cause = verdict?.cause;
    const sitesWith = (status: string) =>
      findings.flatMap((it) => (it.verdict?.status === status ? it.visit.site : []));
    for (const site of [...sitesWith('needs_login'), ...(beforeProbe ? [] : sitesWith('unknown'))]) {
      if (!sitesWith('ok').includes(site)) copy.ended.add(site);
    }
    return findings;
  }

  /** The check that can settle a doubt, or end an inferred failure. */
  #probeFor({ visit, verdict, isAbroad }: Finding): Check | undefined {
    const { copy } = this.#parts;
    const [{ last, host, site }, url] = [visit, this.#pageOf(visit)];
    if (last.isProbe || visit.refusedGeneration !== undefined) return undefined;
    if (isAbroad) {
      const isShared = copy.base.cookies.filter(isFollowed)
        .some(({ domain }) => domain.startsWith('.') && `.${host}`.endsWith(domain));
      return isShared ? copy.sites.status(site).hosts.find(({ check }) => check)?.check : undefined;
    }
    const { check, failing } = recordOf(copy, host) ?? {};
    const mayMend = failing && !last.hasOutage && check?.until;
    return url !== undefined && (verdict ? verdict.status === 'unknown' : mayMend) ? { ...check, url } : undefined;
  }

  /** Opens a page in a new tab, and waits until it shows whether the login works. */
  async probe({ url, until }: Check): Promise<Finding | undefined> {
    const { driver: { adapter, context }, updates: { witness, jar } } = this.#parts;
    const visit = witness.visit(url);
    if (!visit || !jar) return undefined;
    const tab = await adapter.newTab(context);
    try {
      const status = await adapter.goto(tab, url, true);
      const [start, { last }] = [performance.now(), visit];
      // A script that redirects can interrupt the navigation.
      if (status === undefined && last.status === undefined) last.hasOutage = true;
      for (;;) {
        await sleep(POLL_MS);
        const hasUntil = until ? await adapter.shows(tab, until).catch(ignore) : undefined;
        const sight = visit.last.tab ? await jar.sight(visit.last.tab) : undefined;
        Object.assign(visit.last, { url, until, isProbe: true, sight: sight && { ...sight, hasUntil } });
        const finding = await this.#find(visit);
        const [elapsedMs, { quietMs }] = [performance.now() - start, this.#follower];
        const isLate = sight?.isBlank || (hasUntil === false && !sight?.hasForm);
        if (finding.verdict?.status === 'ok' && !isLate) {
          // A page that polls never rests.
          if (Math.min(elapsedMs, quietMs) >= QUIET_MS.ok || elapsedMs > QUIET_MS.other) return finding;
        } else if (Math.min(elapsedMs, quietMs) >= QUIET_MS[isLate ? 'late' : 'other'] || elapsedMs > MAX_PROBE_MS) {
          // The site's API may hang, or its script may have failed to load.
          visit.last.hasOutage ||= isLate && hasUntil === false && (quietMs === 0 || sight?.isBlank);
          return await this.#find(visit);
        }
      }
    } finally {
      await this.#follower.settled();
      await adapter.close(tab).catch(ignore);
    }
  }

  /** Reports findings, and stores the page of a host that has none. A failure of that does not fail the work. */
  async tell(findings: Finding[]): Promise<void> {
    const ended = findings.filter(({ verdict }) => verdict?.status === 'needs_login');
    await this.#parts.lessons.conclude(ended.map(({ visit }) => visit.site));
    for (const finding of findings) {
      await this.#tell(finding).catch((error: Error) => {
        if (!hasCode(error, 'forbidden')) this.#parts.api.warn(`The login's health was not reported. ${error.message}`);
      });
    }
  }

  async #tell({ visit, verdict, url }: Finding): Promise<void> {
    const { api, copy, reports, settings, updates } = this.#parts;
    const { host, site, last, served } = visit;
    debug?.(`"${api.name}": ${masked(url)} shows ${Object.values(verdict ?? ['nothing']).join(', ')}`);
    const record = recordOf(copy, host);
    if (verdict && verdict.status !== 'ok') {
      // A person has tried another page than the login's own.
      if (settings.isVisit && record?.check && !isSamePage(url, record.check.url)) return;
      await updates.sync();
      const isOutdated = visit.refusedGeneration === undefined
        ? copy.isOutdated(site)
        : visit.refusedGeneration !== updates.witness.generationOf(site);
      if (isOutdated) return;
      const [isClear, seen] = [verdict.status === 'needs_login', { cause: verdict.cause, url }];
      const fix = isClear ? ` ${fixFor(api.name, record?.check?.url ?? masked(url))}` : '';
      const text = causeOf({ ...seen, url: masked(url) });
      if (!settings.isVisit) api.warn(`The login ${isClear ? 'has' : 'may have'} ended: ${text}.${fix}`);
      return reports.send({ site, status: verdict.status, ...seen, inferred: true });
    }
    if (copy.isIn(copy.superseded, site) || copy.isIsolated) return;
    const isQuiet = last.sight?.hasSignIn === false && !last.refusal && !last.hasOutage &&
      !isElsewhere(copy, site, [...visit.contacted]);
    if (served && (verdict ?? isQuiet)) await reports.offerPage(site, served);
    const isNews = record?.failing ? this.#knownFailures.includes(record.failed?.time) : !isFresh(copy, site, host);
    if (verdict && (isNews || settings.isVisit)) {
      await reports.send({ site, status: 'ok', url, inferred: !settings.isVisit });
    }
  }

  /** Whether the work has signed in or out, so that its pages say nothing about the stored login. */
  #isWorksOwn({ site, isReaction }: Visit): boolean {
    const { copy, settings } = this.#parts;
    return !settings.isVisit && !isReaction && (copy.isIn(copy.own, site) || copy.isIn(copy.signedIn, site));
  }

  #pageOf({ host, served, first, last }: Visit): string | undefined {
    return last.isProbe ? last.url : (recordOf(this.#parts.copy, host)?.check?.url ?? served ?? first);
  }

  async #find(visit: Visit): Promise<Finding> {
    const { copy } = this.#parts;
    const [{ site, last }, record, page] = [visit, recordOf(copy, visit.host), this.#pageOf(visit)];
    // The page has got new tokens from its identity provider.
    if (copy.isIn(copy.granted, site)) visit.refusedGeneration = undefined;
    const isStored = isSamePage(last.url, record?.check?.url);
    // A selector that is not stored yet may be misspelt.
    if (last.sight?.hasUntil === false && last.until !== record?.check?.until) last.sight.hasUntil = undefined;
    const verdict = verdictOf(visit, { page, isStored, cleared: await this.#cleared(site) });
    if (!verdict || verdict.status === 'ok') return { visit, url: last.url, verdict };
    // A test can mock anything that a page shows or a script gets.
    const isMockable = copy.isIsolated && !(isStored && last.refusal?.url === last.url && last.refusal.hasCredential);
    const isExcused = visit.refusedGeneration === undefined && (isMockable || copy.isIn(copy.doubtful, site));
    const isAbroad = isUnproven(copy, site, [...visit.contacted]);
    return { visit, url: last.url, isAbroad, verdict: isExcused || isAbroad ? undefined : verdict };
  }

  async #cleared(site: string): Promise<Background['cleared']> {
    const { copy, jar } = this.#parts.updates;
    const base = copy.part(copy.base, site);
    const secret = base.cookies.filter((it) => it.httpOnly && isLive(it) && isFollowed(it));
    const cookies = secret.length > 0 ? await jar?.cookies().catch(ignore) : undefined;
    const present = new Set(cookies?.filter(({ value }) => value).map(cookieKey));
    if (!cookies || secret.every((it) => present.has(cookieKey(it)))) return 'none';
    return losesLogin(base, copy.part({ ...base, cookies }, site)) ? 'all' : 'some';
  }
}
