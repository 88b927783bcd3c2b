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
import { isFollowed } from './protocol/cookies.js';
import { isElsewhere, recordOf } from './protocol/hosts.js';
import { type Background, type Verdict, type Visit, isSamePage, verdictOf } from './protocol/witness.js';
import { fixFor } from './reasons.js';
import { isFresh } from './reports.js';
import { cookieKey, isLive } from './states.js';

/** How long a probe's page must have had no request: if it works, if it does not, and if it lacks its selector. */
const QUIET_MS = { ok: 300, other: 1_500, until: 5_000 };
const [POLL_MS, MAX_PROBE_MS] = [150, 15_000];
/** The most probes after one work. */
const MAX_PROBES = 3;

/** What an agent has found at one host. */
export interface Finding {
  visit: Visit;
  verdict?: Verdict;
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

  /** Marks the sites at which a page may log out although the stored login works. */
  excuse(): void {
    const { copy, witness } = this.#parts.updates;
    for (const { site, last, contacted } of witness.visits.values()) {
      const isExcused = last.refusal
        ? !this.#parts.settings.hasCheck && isElsewhere(copy, site, [...contacted])
        : last.hasOutage;
      if (isExcused && !this.#isWorksOwn(site)) copy.doubtful.add(site);
    }
  }

  /** Judges each visited host. With `beforeProbe`, it may open tabs. */
  async judge(beforeProbe?: (site: string) => unknown): Promise<Finding[]> {
    const { copy, witness } = this.#parts.updates;
    await this.look();
    this.excuse();
    const findings = await Promise.all([...witness.visits.values()].filter(({ site }) => !this.#isWorksOwn(site))
      .map((visit) => this.#find(visit)));
    const unsettled = findings.filter(({ visit, verdict }) =>
      !visit.last.isProbe && visit.refusedGeneration === undefined &&
      (verdict ? verdict.status === 'unknown' : recordOf(copy, visit.host)?.failing && !visit.last.hasOutage));
    for (const finding of beforeProbe ? unsettled.slice(0, MAX_PROBES) : []) {
      const [{ visit, verdict: doubt }, url] = [finding, this.#pageOf(finding.visit)];
      if (url === undefined) continue;
      const record = recordOf(copy, visit.host);
      await beforeProbe?.(visit.site);
      Object.assign(finding, await this.probe({ ...record?.check, url }));
      // The login's page may be open to all. If it offers to sign in, the work's own page was right.
      if (doubt?.cause && !finding.verdict && finding.visit.last.sight?.hasSignIn && !finding.visit.last.hasOutage) {
        finding.verdict = { ...doubt, status: isSamePage(url, record?.worked?.url) ? 'needs_login' : 'unknown' };
      }
    }
    for (const { visit, verdict } of findings) if (verdict?.status === 'needs_login') copy.ended.add(visit.site);
    return findings;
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
        const isLate = hasUntil === false && !sight?.hasForm;
        const kind = isLate ? 'until' : finding.verdict?.status === 'ok' ? 'ok' : 'other';
        const elapsedMs = performance.now() - start;
        if (Math.min(elapsedMs, this.#follower.quietMs) >= QUIET_MS[kind] || elapsedMs > MAX_PROBE_MS) return finding;
      }
    } finally {
      await this.#follower.settled();
      await adapter.close(tab).catch(ignore);
    }
  }

  /** Reports findings, and stores the page of a host that has none. A failure of that does not fail the work. */
  async tell(findings: Finding[]): Promise<void> {
    for (const finding of findings) {
      await this.#tell(finding).catch((error: Error) => {
        if (!hasCode(error, 'forbidden')) this.#parts.api.warn(`The login's health was not reported. ${error.message}`);
      });
    }
  }

  async #tell({ visit, verdict }: Finding): Promise<void> {
    const { api, copy, reports, settings, updates } = this.#parts;
    const { host, site, last, served } = visit;
    debug?.(`"${api.name}": ${masked(last.url)} shows ${Object.values(verdict ?? ['nothing']).join(', ')}`);
    const record = recordOf(copy, host);
    if (verdict && verdict.status !== 'ok') {
      await updates.sync();
      const isOutdated = visit.refusedGeneration === undefined
        ? copy.isOutdated(site)
        : visit.refusedGeneration !== updates.witness.generationOf(site);
      if (isOutdated) return;
      const [isClear, seen] = [verdict.status === 'needs_login', { cause: verdict.cause, url: last.url }];
      const fix = isClear ? ` ${fixFor(api.name, record?.check?.url ?? new URL(last.url).origin)}` : '';
      const text = causeOf({ ...seen, url: masked(last.url) });
      if (!settings.isVisit) api.warn(`The login ${isClear ? 'has' : 'may have'} ended: ${text}.${fix}`);
      return reports.send({ site, status: verdict.status, ...seen, inferred: true });
    }
    if (copy.isIn(copy.superseded, site) || copy.isIsolated) return;
    const isQuiet = last.sight?.hasSignIn === false && !last.refusal && !isElsewhere(copy, site, [...visit.contacted]);
    if (served && (verdict ?? isQuiet)) await reports.offerPage(site, served);
    const isNews = record?.failing ? this.#knownFailures.includes(record.failed?.time) : !isFresh(copy, site, host);
    if (verdict && (isNews || settings.isVisit)) {
      await reports.send({ site, status: 'ok', url: last.url, inferred: !settings.isVisit });
    }
  }

  /** Whether the work has signed in or out, so that its pages say nothing about the stored login. */
  #isWorksOwn(site: string): boolean {
    const { copy } = this.#parts;
    return copy.isIn(copy.own, site) || copy.isIn(copy.signedIn, site);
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
    if (!verdict) {
      // This page has shown a logout before, and now shows none.
      const isMended = last.isProbe && last.status === 200 && !last.hasOutage && last.sight?.hasSignIn === false &&
        !last.refusal && record?.failed?.inferred && isSamePage(last.url, record.failed.url);
      return { visit, verdict: isMended ? { status: 'ok' } : undefined };
    }
    // A test can mock anything that a page shows or a script gets.
    const isMockable = copy.isIsolated && visit.refusedGeneration === undefined &&
      !(isStored && last.refusal?.url === last.url);
    const isExcused = isMockable || copy.isIn(copy.doubtful, site) || isElsewhere(copy, site, [...visit.contacted]);
    return { visit, verdict: verdict.status !== 'ok' && isExcused ? undefined : verdict };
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
