// Sends an agent's reports of health, with its name and what it has seen.

import { debug, masked } from '../debug.js';
import { ignore } from '../tabs.js';
import type { Evidence, SessionApi } from './api.js';
import type { Check } from './explain.js';
import { missingHeaders } from './gates.js';
import { pageToLearn } from './pages.js';
import type { WorkingCopy } from './protocol/copy.js';
import { recordOf } from './protocol/hosts.js';
import { isSignInPage } from './protocol/requests.js';
import { hostOf } from './states.js';
import type { Report } from './types.js';

/** Each report is a replicated write, so a login that works is reported at most this often. */
const OK_INTERVAL_MS = 60_000;

/** Whether an agent has just reported that the present login works at a host. */
export function isFresh(copy: WorkingCopy, site: string, host: string): boolean {
  const { reported, hosts, health } = copy.sites.status(site);
  const record = recordOf(copy, host);
  const time = host && hosts.length > 0 ? reported && record?.worked?.time : reported;
  const isSpared = health === 'unknown' && record?.failing === false && !hosts.some((it) => it.failing && !it.host);
  return (['ok', 'ends_soon'].includes(health) || isSpared) && Date.now() - Date.parse(time ?? '') < OK_INTERVAL_MS;
}

/** What one agent tells the cluster about a login's health and its own page. */
export class Reports {
  constructor(
    private readonly api: SessionApi,
    private readonly copy: WorkingCopy,
    private readonly agent: string,
  ) {}

  /** Without a version, the report is about the last one that the agent has loaded. */
  async send(report: Report & Evidence): Promise<void> {
    const { api, copy, agent } = this;
    debug?.(`"${api.name}": reports ${report.site} as ${report.status}${report.cause ? ` (${report.cause})` : ''}`);
    const url = report.url?.startsWith('http') ? this.#reportedPage(report.url) : undefined;
    copy.sites = await api.report({ version: copy.stored.version, ...report, url, agent });
  }

  /** Stores a page as the login's own, unless its host has one. `headers` names those that the agent has added. */
  async offerPage(site: string, page: string, headers?: string[]): Promise<void> {
    const host = hostOf(page);
    if (!page.startsWith('http') || isSignInPage(page) || recordOf(this.copy, host)?.check) return;
    await this.#storeUnless(
      site,
      { url: this.#atKnownHost(pageToLearn(page)), headers },
      (stored) => stored !== undefined,
    );
  }

  /** The login has worked at a host with only these added headers, so no gate needs the others. */
  async dropHeaders(host: string, added: string[] = []): Promise<void> {
    const { site, check } = recordOf(this.copy, host) ?? {};
    if (!site || !check || missingHeaders(check, added).length === 0) return;
    const headers = check.headers?.filter((name) => added.includes(name));
    const hasChanged = (stored?: Check) => stored?.url !== check.url || stored.until !== check.until;
    await this.#storeUnless(site, { ...check, headers }, hasChanged);
  }

  /** A check makes no version, so this agent may not know of one that a person has stored since it began. */
  async #storeUnless(site: string, check: Check, isKept: (stored?: Check) => boolean): Promise<void> {
    const { api, copy } = this;
    const sites = await api.inspect().catch(ignore);
    if (!sites) return;
    copy.sites = sites;
    if (isKept(recordOf({ sites }, hostOf(check.url))?.check)) return;
    copy.sites = (await api.storeCheck(site, check).catch(ignore)) ?? copy.sites;
  }

  /** A path may hold a secret. */
  #reportedPage(page: string): string {
    return page === recordOf(this.copy, hostOf(page))?.check?.url ? page : this.#atKnownHost(masked(page));
  }

  /** A page under the host's known name, so that `www` does not make a second record. */
  #atKnownHost(page: string): string {
    const url = new URL(page);
    url.hostname = recordOf(this.copy, url.hostname)?.host ?? url.hostname;
    return url.href;
  }
}
