// The routes of a logged-in browser for agents, and the lifetimes of its groups.

import { randomBytes } from 'node:crypto';
import type { Keeper } from '../../cli/kept-login.js';
import { parseUrl, siteAt } from '../../cli/sites.js';
import { TabGroups } from '../../cli/tab-groups.js';
import { members } from '../../errors.js';
import { type Call, HttpError, readJson } from '../http.js';
import { ALL_TABS, LAST_GROUP_STATUS, MAX_GROUPS, MAX_WARNINGS } from '../messages.js';
import { serveView } from '../view/index.js';
import { capture, parseOrigins } from './capture.js';
import { IdleTimer, accept } from './clients.js';
import { Downloads } from './downloads.js';
import { type Browser, Group, warnOfUnsaved } from './group.js';
import type { Launched } from './launcher.js';
import { leasedSession, notify } from './outside.js';
import type { Warnings } from './warnings.js';

const EMPTY_PAGE = 'about:blank';
const GROUP_IDLE_MS = 300_000;
const PAGE_TIMEOUT_MS = { usual: 30_000, most: 90_000 };

const notSaved = (sites: string) => `The browser seems logged out of ${sites}, so its changes there were not saved.`;

interface Entry {
  group: Group;
  idle: IdleTimer;
}

/** The groups of one browser. `onExpiry` is called when an unused one has been closed. */
export class Groups {
  readonly browser: Browser;
  readonly #entries = new Map<string, Entry>();
  #isEnding = false;

  constructor(
    launched: Launched,
    keeper: Keeper,
    private readonly warnings: Warnings,
    private readonly onExpiry: () => void,
  ) {
    const { address, session } = launched;
    // The engine's tabs begin empty. A tab that a Ctrl-click has opened has no opener, but begins with its URL.
    const empty = new Set([launched.anchorTab]);
    session.on('Target.targetCreated', ({ targetInfo: tab }) => tab.url === EMPTY_PAGE && empty.add(tab.targetId));
    session.on('Target.targetDestroyed', ({ targetId }) => empty.delete(targetId));
    const tabGroups = new TabGroups(address, session, (tab) => tab.url !== EMPTY_PAGE && !empty.has(tab.targetId));
    const downloads = new Downloads(session, (frameId) => {
      // The id of an inner frame does not tell its tab.
      const owners = this.#all.filter(({ tabs }) => tabs.has(frameId));
      return owners.length > 0 ? owners : this.#all;
    });
    this.browser = { launched, keeper, tabGroups, downloads };
  }

  get count(): number {
    return this.#entries.size;
  }

  /** When the oldest of the present groups was opened. */
  get openedAt(): number | undefined {
    return this.#all[0]?.openedAt;
  }

  /** Serves a request. For a WebSocket, it returns when that has closed. */
  async handle(call: Call): Promise<object | void> {
    const { method, url = '' } = call.request;
    if (this.#isEnding) throw new HttpError(404, 'The browser was closed.');
    if (url === '/cdp') return this.#serveOnce(call);
    if (url === '/version') {
      return members(await (await fetch(`http://${this.browser.launched.address.host}/json/version`)).text());
    }
    const [, id = '', route = ''] = /^\/groups\/([0-9a-f]{16})(.*)$/.exec(url) ?? [];
    if (id === ALL_TABS) return this.#serve(route, call);
    if (id && method === 'PUT') return this.#open(id, await readJson(call.request));
    const entry = this.#entries.get(id);
    if (!entry) throw new HttpError(404, 'This browser was closed, or had no client for five minutes. Connect again.');
    if (method !== 'DELETE') return entry.idle.during(this.#serve(route, call, entry.group));
    this.#isEnding = this.count === 1;
    if (this.#isEnding) throw new HttpError(LAST_GROUP_STATUS, 'The last group ends the browser.');
    const unsaved = await this.#close(id);
    return { warnings: [...this.warnings.since(entry.group.openedAt), ...unsaved.map(notSaved)].slice(-MAX_WARNINGS) };
  }

  get #all(): Group[] {
    return [...this.#entries.values()].map(({ group }) => group);
  }

  /** Without a group, the request is for all tabs. */
  async #serve(route: string, call: Call, group?: Group): Promise<object | void> {
    const { launched, keeper, downloads } = this.browser;
    if (route === '/cdp' && group) {
      await group.serveCdp(call);
      return void (await keeper.save().catch(warnOfUnsaved));
    }
    if (route === '/view') {
      if (group) return group.serveView(call);
      return serveView(accept(call, 'view'), launched, (id) => this.#all.some(({ tabs }) => tabs.has(id)));
    }
    if (route === '/downloads') return { downloads: downloads.list(group) };
    if (route.startsWith('/downloads/')) return downloads.send(route.slice('/downloads/'.length), group, call.response);
    if (route !== '/capture') throw new HttpError(400, 'This browser has no such route.');
    const origins = parseOrigins((await readJson(call.request)).origins);
    const isWanted = (site: string) => origins.length === 0 || origins.some(({ href }) => siteAt(href) === site);
    const unsaved = (await keeper.save()).filter(isWanted);
    if (unsaved.length > 0) {
      throw new HttpError(400, `${notSaved(unsaved.join(', '))} ` +
        'Log in there and capture again, or name only other sites in `origins`.');
    }
    return capture(leasedSession(), origins);
  }

  async #open(id: string, { url, timeout }: Record<string, unknown>): Promise<object> {
    const page = typeof url === 'string' && !['', EMPTY_PAGE].includes(url) ? parseUrl(url) : undefined;
    const timeoutMs = Number(timeout) > 0 ? Math.min(Number(timeout), PAGE_TIMEOUT_MS.most) : PAGE_TIMEOUT_MS.usual;
    const { group, idle } = this.#entries.get(id) ?? this.#add(id);
    await idle.during(group.open(page, timeoutMs)).catch((error: unknown) => {
      this.#close(id).catch(warnOfUnsaved);
      throw error;
    });
    return {};
  }

  /** A group that lasts for one connection. */
  async #serveOnce(call: Call): Promise<void> {
    const id = randomBytes(8).toString('hex');
    const { group, idle } = this.#add(id);
    await idle.during(group.serveCdp(call)).finally(() => this.#close(id).catch(warnOfUnsaved));
  }

  #add(id: string): Entry {
    if (this.count >= MAX_GROUPS) {
      throw new HttpError(429, `This login's browser already has ${MAX_GROUPS} agents. Close those that are done.`);
    }
    const idle = new IdleTimer(GROUP_IDLE_MS, () => void this.#close(id).catch(warnOfUnsaved).then(this.onExpiry));
    const entry = { group: new Group(this.browser), idle };
    notify({ type: 'groups', groups: [...this.#entries.set(id, entry).keys()] });
    return entry;
  }

  async #close(id: string): Promise<string[]> {
    const entry = this.#entries.get(id);
    this.#entries.delete(id);
    notify({ type: 'groups', groups: [...this.#entries.keys()] });
    entry?.idle.restart(Infinity);
    return entry?.group.close() ?? [];
  }
}
