// Follows the tabs of a login window from site to site.

import type { BrowserContext, Page, Request } from 'playwright-core';
import { frameOf } from '../sharing/playwright/requests.js';
import { ignore } from '../tabs.js';
import { siteAt } from './sites.js';

function firstOf(request: Request): Request {
  const earlier = request.redirectedFrom();
  return earlier ? firstOf(earlier) : request;
}

/** The navigations of a context's tabs, with their redirects. */
export class Trail {
  readonly #visits: { tab: Page; url: string; isPost?: boolean }[] = [];
  readonly #openers = new Map<Page, Page>();
  /** The sites that the person has opened from the address bar, such as a mailbox with a code. */
  readonly #typed = new Set<string>();

  /** Follows a context that has no tab yet. `home` is the site at which the login begins. */
  constructor(context: BrowserContext, home: string) {
    context.on('page', (tab) => {
      // The first request of a popup has no frame.
      this.#visits.push({ tab, url: tab.url() });
      tab.on('popup', (popup) => this.#openers.set(popup, tab));
    });
    context.on('request', (request) => {
      const [frame, url] = [frameOf(request), request.url()];
      if (!request.isNavigationRequest() || frame?.parentFrame()) return;
      if (frame) this.#visits.push({ tab: frame.page(), url, isPost: request.method() === 'POST' });
      if (siteAt(firstOf(request).url()) === home) return;
      request.headerValue('sec-fetch-site').then((from) => from === 'none' && this.#typed.add(siteAt(url)), ignore);
    });
  }

  /** The sites through which the login has led a tab and its popups, the latest first. */
  sitesOf(page: Page): string[] {
    const visits = this.#visits.filter(({ tab }) => tab === page || this.#openers.get(tab) === page);
    return [...new Set(visits.map(({ url }) => siteAt(url)).reverse())].filter((site) => !this.#typed.has(site));
  }

  /** Whether a page was the response to a form. Its address alone does not open it again. */
  isPosted(url: string): boolean {
    return this.#visits.findLast((visit) => visit.url === url.split('#')[0])?.isPost ?? false;
  }
}
