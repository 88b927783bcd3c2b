// Sends an agent's reports of health, with its name and what it has seen.

import { debug, masked } from '../debug.js';
import { ignore } from '../tabs.js';
import type { Evidence, SessionApi } from './api.js';
import type { WorkingCopy } from './protocol/copy.js';
import { recordOf } from './protocol/hosts.js';
import { isSignInPage } from './protocol/requests.js';
import { hostOf } from './states.js';
import type { Report } from './types.js';

/** Each report is a replicated write, so a login that works is reported at most this often. */
const OK_INTERVAL_MS = 60_000;

/** Whether an agent has just reported that the present login works at a host. */
export function isFresh(copy: WorkingCopy, site: string, host: string): boolean {
  const [{ reported, hosts, health }, record] = [copy.sites.status(site), recordOf(copy, host)];
  const time = host && hosts.length > 0 ? reported && record?.worked?.time : reported;
  const isSpared = health === 'unknown' && record?.failing === false && !hosts.some((it) => it.failing && !it.host);
  return (['ok', 'ends_soon'].includes(health) || isSpared) && Date.now() - Date.parse(time ?? '') < OK_INTERVAL_MS;
}

export class Reports {
  constructor(private readonly api: SessionApi, private readonly copy: WorkingCopy, private readonly agent: string) {}

  /** Without a version, the report is about the last one that the agent has loaded. */
  async send(report: Report & Evidence): Promise<void> {
    const { api, copy, agent } = this;
    debug?.(`"${api.name}": reports ${report.site} as ${report.status}${report.cause ? ` (${report.cause})` : ''}`);
    const url = report.url?.startsWith('http') ? this.#pageOf(report.url) : undefined;
    copy.sites = await api.report({ version: copy.stored.version, ...report, url, agent });
  }

  /** Stores a page as the login's own, unless its host has one. */
  async offerPage(site: string, page: string): Promise<void> {
    const { api, copy } = this;
    if (!page.startsWith('http') || isSignInPage(page) || recordOf(copy, hostOf(page))?.check) return;
    const url = masked(page).includes('*') ? `${new URL(page).origin}/` : this.#pageOf(page);
    copy.sites = (await api.storeCheck(site, { url }).catch(ignore)) ?? copy.sites;
  }

  /** A page under the host's known name, so that `www` does not make a second record. A path may hold a secret. */
  #pageOf(page: string): string {
    const [url, record] = [new URL(masked(page)), recordOf(this.copy, hostOf(page))];
    if (page === record?.check?.url) return page;
    url.hostname = record?.host ?? url.hostname;
    return url.href;
  }
}
