// The hosts that a sign-in has contacted. The console proposes them as the login's allowed hosts.

import type { BrowserContext, Request } from 'playwright-core';
import { frameOf } from '../sharing/playwright/requests.js';
import { hostOf } from '../sharing/states.js';
import { siteAt } from './sites.js';

/** As many as a login keeps. */
const MAX_HOSTS = 64;
const NETWORK_URL = /^(http|ws)s?:/;

/** Collects the hosts of a login window's requests, by the site whose page has sent them. */
export class ContactedHosts {
  readonly #bySite = new Map<string, Set<string>>();

  /** Follows a context that has no tab yet. It sees nothing of the browser's other contexts. */
  constructor(context: BrowserContext) {
    context.on('request', (request) => this.#noteRequest(request));
    context.on('page', (tab) => tab.on('websocket', (socket) => this.#note(tab.url(), socket.url())));
  }

  /** The hosts that pages of these sites have contacted. If they are too many, the sites' own hosts stay. */
  from(sites: string[]): string[] {
    const hosts = sites.flatMap((site) => [...(this.#bySite.get(site) ?? [])]);
    const own = hosts.filter((host) => sites.includes(siteAt(host)));
    return [...new Set([...own, ...hosts])].slice(0, MAX_HOSTS);
  }

  #noteRequest(request: Request): void {
    const frame = frameOf(request);
    if (!request.isNavigationRequest() || frame?.parentFrame()) {
      const sender = frame?.page() ?? request.serviceWorker();
      if (sender) this.#note(sender.url(), request.url());
      return;
    }
    // A popup is known only by the page at which its first redirects end.
    for (let step: Request | null = request; step; step = step.redirectedFrom()) this.#note(request.url(), step.url());
  }

  #note(pageUrl: string, url: string): void {
    if (!NETWORK_URL.test(pageUrl) || !NETWORK_URL.test(url)) return;
    const site = siteAt(pageUrl);
    const hosts = this.#bySite.get(site) ?? new Set();
    this.#bySite.set(site, hosts.add(hostOf(url)));
  }
}
