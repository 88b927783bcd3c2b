// One viewer of a browser: which tabs it sees, which one it shows, and where its messages go. It never gets CDP.

import type { BrowserContext, Page } from 'playwright-core';
import type { WebSocket } from 'ws';
import type { Started } from '../../cli/chromium.js';
import { ignore, isOwnTab, originOf } from '../../tabs.js';
import { Channel } from './channel.js';
import { Controls } from './controls.js';
import { closeDialog, dialogOf, watchDialogs } from './dialogs.js';
import type { LoginInput, LoginProgress, ViewerMessage } from './messages.js';
import { Screencast } from './screencast.js';
import { Tab } from './tab.js';

const MAX_VIEWERS = 8;
const MAX_TABS = 100;
/** The frames that a viewer has not acknowledged. */
const FRAME_WINDOW = 2;
const REFRESH_INTERVAL_MS = 250;
/** A page may move its focus this long after input. A viewer that only watches runs no script in the page. */
const FOCUS_WATCH_MS = 10_000;

const viewers = new WeakMap<BrowserContext, number>();

/** What a view shows. */
export interface ViewOptions {
  isVisible: (targetId: string) => boolean;
  login?: { progress: () => LoginProgress; receive: (input: LoginInput) => void };
}

/** Serves a viewer until its channel closes. */
export class View {
  readonly channel: Channel;
  #tabs: Tab[] = [];
  /** The tabs that it has shown, the current one last. When a popup closes, the view returns to the one before. */
  #history: Tab[] = [];
  #current?: { tab: Tab; screencast: Screencast; controls: Controls };
  #framesInFlight = 0;
  #inputAt = -Infinity;
  #titlesRead = 0;

  constructor(
    socket: WebSocket,
    context: BrowserContext,
    private readonly options: ViewOptions,
  ) {
    this.channel = new Channel(socket, (message) => this.#receive(message));
    watchDialogs(context);
    const add = (page: Page) => void this.#add([page]);
    context.on('page', add);
    void this.#add(context.pages());
    const timer = setInterval(() => {
      if (performance.now() - this.#inputAt < FOCUS_WATCH_MS) void this.#current?.controls.look();
      this.#readTitles();
      this.refresh();
    }, REFRESH_INTERVAL_MS);
    void this.channel.closed.then(() => {
      clearInterval(timer);
      context.off('page', add);
      this.#show(undefined);
      for (const tab of this.#tabs) tab.detach();
    });
  }

  /** Chooses the tab to show, and sends the state if it has changed. */
  refresh(): void {
    if (!this.channel.isOpen) return;
    this.#tabs = this.#tabs.filter(({ page }) => !page.isClosed());
    const tabs = this.#visibleTabs();
    this.#history = this.#history.filter((tab) => tabs.includes(tab));
    const popup = tabs.findLast(({ isDue }) => isDue);
    const chosen = popup ?? this.#history.at(-1) ?? tabs.findLast(({ page }) => originOf(page.url()).length > 0);
    if (chosen) this.#choose(chosen);
    const tab = chosen ?? tabs.at(-1);
    this.#show(tab);
    this.channel.publish({
      tabs: tabs.map(({ label }) => label),
      current: tab?.id,
      dialog: tab && dialogOf(tab.page),
      login: this.options.login?.progress(),
      ...this.#current?.controls.focus,
    });
  }

  #visibleTabs(): Tab[] {
    return this.#tabs.filter(({ id, page }) => !isOwnTab(page) && this.options.isVisible(id)).slice(-MAX_TABS);
  }

  /** The other tabs take turns, so the cost does not grow with their number. */
  #readTitles(): void {
    const tabs = this.#visibleTabs();
    void this.#current?.tab.readTitle();
    void tabs[this.#titlesRead++ % tabs.length]?.readTitle();
  }

  async #add(pages: Page[]): Promise<void> {
    const attach = async (page: Page) => {
      const tab = await Tab.attach(page);
      tab.isDue = (await page.opener()) === this.#current?.tab.page;
      return tab;
    };
    const tabs = (await Promise.all(pages.map((page) => attach(page).catch(() => [])))).flat();
    if (!this.channel.isOpen) return tabs.forEach((tab) => tab.detach());
    this.#tabs.push(...tabs);
    this.refresh();
  }

  #choose(tab: Tab): void {
    tab.isDue = false;
    this.#history = [...this.#history.filter((other) => other !== tab), tab];
  }

  #show(tab: Tab | undefined): void {
    if (tab === this.#current?.tab) return;
    this.#current?.screencast.stop();
    this.#current = undefined;
    if (!tab) return;
    tab.page.bringToFront().catch(ignore);
    const screencast = new Screencast(tab.page, (frame) => {
      // A frame must not arrive before its origin.
      this.refresh();
      if (this.#framesInFlight >= FRAME_WINDOW || tab !== this.#current?.tab) return false;
      this.#framesInFlight++;
      this.channel.send(frame);
      return true;
    });
    this.#current = { tab, screencast, controls: new Controls(tab.page, screencast, () => this.refresh()) };
    if (this.options.login) this.#inputAt = performance.now();
  }

  #receive(message: ViewerMessage): void {
    const page = this.#current?.tab.page;
    switch (message.type) {
      case 'ack':
        this.#framesInFlight = Math.max(0, this.#framesInFlight - 1);
        return this.#current?.screencast.resume();
      case 'resize':
      case 'finish':
      case 'confirm':
        return this.options.login?.receive(message);
      case 'tab':
        for (const tab of this.#tabs) if (tab.id === message.id) this.#choose(tab);
        return this.refresh();
      // These bypass the queue of input, which a dialog or a slow page blocks.
      case 'dialog':
        if (page) closeDialog(page, message);
        return this.refresh();
      case 'back':
        return void page?.goBack({ waitUntil: 'commit' }).catch(ignore);
      case 'reload':
        return void page?.reload({ waitUntil: 'commit' }).catch(ignore);
      case 'open':
        return void page?.goto(message.url, { waitUntil: 'commit' }).catch(ignore);
      default:
        this.#inputAt = performance.now();
        if (!this.#current || this.#current.controls.push(message)) return;
        this.#current.controls.clear();
        void this.channel.close('The page does not respond to input.');
    }
  }
}

/** Shows the tabs of an agents' browser for which `isVisible` holds, until the socket closes. */
export async function serveView(socket: WebSocket, { context }: Started, isVisible: ViewOptions['isVisible']) {
  const count = () => viewers.get(context) ?? 0;
  if (count() >= MAX_VIEWERS) {
    return new Channel(socket, ignore).close(`This browser already has ${MAX_VIEWERS} viewers. Close one of them.`);
  }
  viewers.set(context, count() + 1);
  await new View(socket, context, { isVisible }).channel.closed;
  viewers.set(context, count() - 1);
}
