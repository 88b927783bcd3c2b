// One agent's part of a hosted browser: its tabs and its connections.

import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Page } from 'playwright-core';
import { WebSocket } from 'ws';
import { GET_PROTOCOL } from '../../cli/cdp-files.js';
import { SOCKET_OPTIONS, relayCdp } from '../../cli/cdp-relay.js';
import type { Keeper } from '../../cli/kept-login.js';
import { TabFilter } from '../../cli/tab-filter.js';
import { type Message, type TabGroup, type TabGroups, openWindow } from '../../cli/tab-groups.js';
import { members } from '../../errors.js';
import { Queue } from '../../sharing/queue.js';
import { bounded, ignore } from '../../tabs.js';
import { type Call, HttpError } from '../http.js';
import { serveView } from '../view/index.js';
import { watchCommands } from './activity.js';
import { type IdleTimer, accept, closeOf, dismiss } from './clients.js';
import { DownloadEvents } from './download-events.js';
import type { Download, Downloads, Owner } from './downloads.js';
import type { Launched } from './launcher.js';
import { notify } from './outside.js';
import { refusalOf } from './paths.js';
import { uploads } from './uploads.js';

const TAB_WAIT_MS = 30_000;
const POLL_MS = 20;
/** How long a client that closes the browser waits for the save. */
const CLOSE_WAIT_MS = 10_000;

/** What the groups of a browser share. */
export interface Browser {
  launched: Launched;
  keeper: Keeper;
  tabGroups: TabGroups;
  downloads: Downloads;
}

/** Logs a failed save that no request waits for. The next save includes its changes. */
export const warnOfUnsaved = () => notify({ type: 'unsaved' });

const targets = new WeakMap<Page, string>();

/** The id of a page's target. It is empty if the page has closed, or the browser has not responded in time. */
async function targetOf(page: Page): Promise<string> {
  const lookUp = async () => {
    const session = await page.context().newCDPSession(page);
    const { targetInfo } = await session.send('Target.getTargetInfo');
    session.detach().catch(ignore);
    targets.set(page, targetInfo.targetId);
  };
  if (!targets.has(page)) await bounded(lookUp()).catch(ignore);
  return targets.get(page) ?? '';
}

async function protocolOf({ address }: Launched): Promise<object> {
  return members(await bounded(fetch(`http://${address.host}/json/protocol`).then((response) => response.text())));
}

/** The tabs outlive each connection. */
export class Group implements Owner {
  readonly tabs: TabGroup;
  readonly openedAt = performance.now();
  /** Each connection. A viewer's gets no download events. */
  readonly #clients = new Map<WebSocket, DownloadEvents | undefined>();
  readonly #queue = new Queue();
  #opened?: Promise<void>;
  #isClosed = false;

  constructor(
    private readonly browser: Browser,
    /** Counts towards the idle limit. */
    readonly inactivity: IdleTimer,
  ) {
    this.tabs = browser.tabGroups.create();
  }

  /** Opens the first tab, once. A page that fails to load is no error: the client sees it, and can retry. */
  open(url: string | undefined, timeout: number): Promise<void> {
    return (this.#opened ??= this.#ensureTab().then(async () => {
      if (url) await (await this.#emptyPage()).goto(url, { timeout, waitUntil: 'domcontentloaded' }).catch(ignore);
    }));
  }

  /** The group's tabs, as far as Playwright lists them yet. */
  async pages(): Promise<Page[]> {
    const pages = this.browser.launched.context.pages();
    const ids = await Promise.all(pages.map(targetOf));
    return pages.filter((_, index) => this.tabs.has(ids[index] ?? ''));
  }

  /** Opens a further empty tab. */
  async addPage(): Promise<Page> {
    const tab = await this.#queue.run(() => this.#addTab());
    return this.#emptyPage((target) => target === tab);
  }

  /** Closes one tab, as soon as that loses no rotation. */
  async closePage(page: Page): Promise<void> {
    const [{ keeper, launched }, targetId] = [this.browser, await targetOf(page)];
    await keeper.closeTabs([targetId], async () => {
      await Promise.all([page.waitForEvent('close'), launched.session.send('Target.closeTarget', { targetId })]);
    });
  }

  /** Serves a CDP client until it disconnects. `onCommand` sees each command before the browser does. */
  async serveCdp(call: Call, onCommand: (message: Buffer) => void): Promise<void> {
    const {
      launched,
      keeper: { save, settle },
      tabGroups,
    } = this.browser;
    const upstream = new WebSocket(launched.address, SOCKET_OPTIONS).on('error', ignore);
    try {
      await bounded(once(upstream, 'open'));
      await this.#ensureTab();
      const client = accept(call, 'cdp');
      watchCommands(client, upstream, this.inactivity);
      client.on('message', onCommand);
      const filter = new TabFilter(upstream, client, tabGroups, this.tabs);
      // A client of the stable address gets no `browserId`, with which it could fetch a file.
      const events = new DownloadEvents(client, filter, { canFetch: call.request.url !== '/cdp' });
      relayCdp(client, upstream, {
        filter,
        settle,
        replace: (command) => this.#replace(command, events),
        onClose: () => bounded(save(), CLOSE_WAIT_MS).catch(warnOfUnsaved),
      });
      await this.#track(client, events);
    } finally {
      upstream.close();
    }
  }

  /** Serves a viewer until it disconnects. */
  async serveView(call: Call): Promise<void> {
    const viewer = accept(call, 'view');
    await Promise.all([serveView(viewer, this.browser.launched, (id) => this.tabs.has(id)), this.#track(viewer)]);
  }

  /** Passes a download event to the clients. */
  tell(event: Message, download: Download): void {
    this.inactivity.restart();
    for (const events of this.#clients.values()) events?.tell(event, download);
  }

  /** Disconnects the clients, saves, and removes the tabs and uploads. Returns the sites that the save left out. */
  async close(reason = 'The browser was closed.'): Promise<string[]> {
    this.inactivity.restart(Infinity);
    await this.#queue.run(() => (this.#isClosed = true));
    await dismiss(reason, [...this.#clients.keys()]);
    const { keeper, tabGroups } = this.browser;
    return keeper
      .save()
      .finally(() => keeper.closeTabs([...this.tabs], () => tabGroups.close(this.tabs)))
      .finally(() => uploads.removeOf(this));
  }

  async #track(client: WebSocket, events?: DownloadEvents): Promise<void> {
    this.#clients.set(client, events);
    await closeOf(client);
    this.#clients.delete(client);
  }

  #replace(command: Message, events: DownloadEvents): Promise<unknown> | undefined {
    const { method, params } = command;
    const { downloads, launched } = this.browser;
    const refusal = refusalOf(command, downloads);
    if (refusal) return Promise.reject(new Error(refusal));
    if (method === GET_PROTOCOL) return protocolOf(launched);
    events.note(command);
    if (method !== 'Browser.setDownloadBehavior' && method !== 'Page.setDownloadBehavior') return undefined;
    return downloads.enable(params?.browserContextId).catch(ignore);
  }

  #ensureTab(): Promise<void> {
    return this.#queue.run(async () => {
      if (this.#isClosed || this.tabs.size === 0) await this.#addTab();
    });
  }

  /** Call it only in the queue, so that `close` misses no tab. */
  async #addTab(): Promise<string> {
    if (this.#isClosed) throw new HttpError(404, 'The browser was closed.');
    const { launched } = this.browser;
    const { spareTab, session } = launched;
    launched.spareTab = undefined;
    const tab = spareTab ?? (await bounded(openWindow(session), TAB_WAIT_MS));
    this.tabs.add(tab);
    return tab;
  }

  /** Playwright lists a new tab some time after Chromium has made it. */
  async #emptyPage(isWanted = (target: string) => this.tabs.has(target)): Promise<Page> {
    for (const end = performance.now() + TAB_WAIT_MS; performance.now() < end; await sleep(POLL_MS)) {
      for (const page of this.browser.launched.context.pages().toReversed()) {
        if (page.url() === 'about:blank' && isWanted(await targetOf(page))) return page;
      }
    }
    throw new Error(`The browser did not open a tab within ${TAB_WAIT_MS / 1000} s.`);
  }
}
