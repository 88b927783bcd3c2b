// The tabs in which one key's page tools work. They are those of its group, so it sees no other key's.

import { setTimeout as sleep } from 'node:timers/promises';
import type { Dialog, Page, Request } from 'playwright-core';
import { bounded, ignore } from '../../../tabs.js';
import type { Group } from '../group.js';
import { CallError } from './calls.js';

const MAX_TABS = 8;
const MAX_DIALOGS = 5;
/** Playwright lists a popup only when its first navigation has ended. */
const POPUP_WAIT_MS = 3_000;
const POLL_MS = 20;
/** The address of a tab whose navigation has failed. */
export const ERROR_PAGE = /^chrome-error:/;

/** The latest navigation of a tab. */
interface Visit {
  url?: string;
  request?: Request;
  status?: number;
}

/** The address in whose place a tab shows an error page. */
async function unreachableUrlOf(page: Page): Promise<string | undefined> {
  const session = await page.context().newCDPSession(page);
  const { frameTree } = await session.send('Page.getFrameTree');
  session.detach().catch(ignore);
  return frameTree.frame.unreachableUrl;
}

/** Numbers a group's tabs, and keeps dialogs from blocking them. */
export class Tabs {
  /** Whether a confirmation dialog is accepted now. */
  confirms = false;
  readonly #numbers = new Map<Page, number>();
  readonly #visits = new WeakMap<Page, Visit>();
  #dialogs: string[] = [];
  #lastNumber = 0;
  #current?: Page;

  constructor(private readonly group: Group) {}

  /** The tabs as of the last `list`. */
  get known(): Page[] {
    return [...this.#numbers.keys()];
  }

  /** The open tabs with their numbers, including new popups. */
  async list(): Promise<Map<Page, number>> {
    const pages = await this.group.pages();
    for (const page of this.known) if (page.isClosed()) this.#numbers.delete(page);
    for (const page of pages) this.#adopt(page);
    // A popup's first request comes before its listeners.
    for (const page of pages.filter((it) => ERROR_PAGE.test(it.url()) && !this.#visits.has(it))) {
      const url = await bounded(unreachableUrlOf(page)).catch(ignore);
      if (!this.#visits.has(page)) this.#visits.set(page, { url });
    }
    return this.#numbers;
  }

  /** Runs an action, and returns the tabs that pages have opened meanwhile. */
  async popupsOf(action: () => Promise<void>): Promise<Page[]> {
    const earlierPages = this.known;
    const earlierTargets = new Set(this.group.tabs);
    await action();
    for (const end = performance.now() + POPUP_WAIT_MS; ; await sleep(POLL_MS)) {
      const popups = [...(await this.list()).keys()].filter((page) => !earlierPages.includes(page));
      const targets = [...this.group.tabs].filter((target) => !earlierTargets.has(target));
      if (popups.length >= targets.length || performance.now() > end) return popups;
    }
  }

  /** The tab on which tools act. If that has closed, it is the newest other one, or a new one. */
  async current(): Promise<Page> {
    await this.list();
    if (this.#current?.isClosed() !== false) this.#current = this.known.at(-1);
    return this.#current ?? this.add();
  }

  /** Opens an empty tab, which becomes the current one. */
  async add(): Promise<Page> {
    if ((await this.list()).size >= MAX_TABS) {
      throw new CallError('invalid_request', `You already have ${MAX_TABS} tabs. Close one with the tool \`tabs\`.`);
    }
    const page = await this.group.addPage();
    this.#adopt(page);
    return (this.#current = page);
  }

  async select(number: number): Promise<void> {
    this.#current = await this.#find(number);
    await this.#current.bringToFront();
  }

  async close(number: number): Promise<void> {
    await this.group.closePage(await this.#find(number));
  }

  /** Where a tab has last navigated to, also if that has failed. */
  visitOf(page: Page): { url?: string; status?: number } {
    const visit = this.#visits.get(page);
    return { url: visit?.url, status: visit?.status };
  }

  /** Describes the dialogs since the last call. */
  takeDialogs(): string[] {
    return this.#dialogs.splice(0);
  }

  async #find(wanted: number): Promise<Page> {
    for (const [page, number] of await this.list()) if (number === wanted) return page;
    throw new CallError('invalid_request', `You have no tab ${wanted}. The tool \`tabs\` lists yours.`);
  }

  #adopt(page: Page): void {
    if (this.#numbers.has(page)) return;
    this.#numbers.set(page, ++this.#lastNumber);
    // A popup's first dialog would block its opener, too.
    page.on('popup', (popup) => this.#adopt(popup));
    page.on('dialog', (dialog) => this.#closeDialog(dialog));
    page.on('request', (request) => {
      const isVisit = request.isNavigationRequest() && request.frame() === page.mainFrame();
      if (isVisit) this.#visits.set(page, { url: request.url(), request });
    });
    page.on('response', (response) => {
      const visit = this.#visits.get(page);
      if (visit?.request === response.request()) visit.status = response.status();
    });
  }

  #closeDialog(dialog: Dialog): void {
    const isAccepted = this.confirms || ['alert', 'beforeunload'].includes(dialog.type());
    const text = `A dialog was ${isAccepted ? 'accepted' : 'dismissed'}: ${JSON.stringify(dialog.message())}`;
    this.#dialogs = [...this.#dialogs, text].slice(-MAX_DIALOGS);
    (isAccepted ? dialog.accept() : dialog.dismiss()).catch(ignore);
  }
}
