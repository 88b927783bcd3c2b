// The routes of a logged-in browser for agents, and the lifetimes of its groups.

import { randomBytes } from 'node:crypto';
import { TabGroups } from '../../cli/tab-groups.js';
import { members } from '../../errors.js';
import { ignore } from '../../tabs.js';
import { type Call, HttpError, readJson } from '../http.js';
import { ALL_TABS, LAST_GROUP_STATUS, MAX_GROUPS, MAX_WARNINGS } from '../messages.js';
import { serveView } from '../view/index.js';
import { type Attendance, Inactivity } from './attendance.js';
import { IdleTimer, accept } from './clients.js';
import { Downloads } from './downloads.js';
import { serveFiles } from './files.js';
import { type Browser, Group, warnOfUnsaved } from './group.js';
import type { Launched } from './launcher.js';
import { EMPTY_PAGE, type GivenOptions, type GroupOptions, groupOptionsOf, unfollowed } from './options.js';
import { notify } from './outside.js';
import type { Saving } from './saving.js';
import type { Tools } from './tools/index.js';

const GROUP_IDLE_MS = 300_000;
const GONE = 'This browser was closed, reached its idle limit, or had no client for five minutes. Connect again.';

interface Entry {
  group: Group;
  idle: IdleTimer;
}

const optionsInHeader = ({ request }: Call) => groupOptionsOf(members(String(request.headers['psp-options'])));

/** The groups of one browser. `onExpiry` is called when an unused one has been closed. */
export class Groups {
  readonly browser: Browser;
  readonly #entries = new Map<string, Entry>();
  /** The running requests for all tabs. Each is activity of every group. */
  readonly #forAll = new Set<Promise<unknown>>();
  #tools?: Promise<Tools>;
  #isEnding = false;

  constructor(
    launched: Launched,
    private readonly saving: Saving,
    private readonly attendance: Attendance,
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
    this.browser = { launched, keeper: saving.keeper, tabGroups, downloads };
  }

  get count(): number {
    return this.#entries.size;
  }

  /** When the oldest of the present groups was opened. */
  get openedAt(): number | undefined {
    return this.#all[0]?.openedAt;
  }

  /** The warning, if any, about the present groups' downloads when the browser ends. */
  get downloadWarnings(): string[] {
    return this.browser.downloads.warningsFor(this.#all);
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
    if (id === ALL_TABS) return this.#serveForAll(route, call);
    if (method === 'POST' && ['/mcp', '/fetch'].includes(route)) return this.#serveTool(id, route, call);
    if (id && method === 'PUT') return this.#open(id, await readJson(call.request));
    const entry = this.#entries.get(id);
    if (!entry) throw new HttpError(404, GONE);
    if (method !== 'DELETE') {
      const serving = entry.idle.during(this.#serve(route, call, entry.group));
      // Of a CDP connection, only the commands count.
      return route === '/cdp' ? serving : entry.group.inactivity.during(serving);
    }
    this.#isEnding = this.count === 1;
    if (this.#isEnding) throw new HttpError(LAST_GROUP_STATUS, 'The last group ends the browser.');
    const unsaved = await this.#close(id);
    const warnings = await this.saving.warnings(entry.group.openedAt, unsaved);
    return { warnings: [...warnings, ...this.browser.downloads.warningsFor([entry.group])].slice(-MAX_WARNINGS) };
  }

  get #all(): Group[] {
    return [...this.#entries.values()].map(({ group }) => group);
  }

  async #serveForAll(route: string, call: Call): Promise<object | void> {
    const serving = this.#serve(route, call);
    const ended = serving.catch(ignore);
    for (const { inactivity } of this.#all) void inactivity.during(ended);
    this.#forAll.add(ended);
    return serving.finally(() => this.#forAll.delete(ended));
  }

  /** Without a group, the request is for all tabs. */
  async #serve(route: string, call: Call, group?: Group): Promise<object | void> {
    const { launched, keeper } = this.browser;
    if (route === '/cdp' && group) {
      await this.#serveCdp(call, group);
      return void (await keeper.save().catch(warnOfUnsaved));
    }
    if (route === '/view') {
      if (group) return group.serveView(call);
      return serveView(accept(call, 'view'), launched, (id) => this.#all.some(({ tabs }) => tabs.has(id)));
    }
    if (/^\/(down|up)loads\b/.test(route)) return serveFiles(this.browser, route, call, group);
    if (route !== '/capture') throw new HttpError(400, 'This browser has no such route.');
    return this.saving.capture(await readJson(call.request), group);
  }

  #serveCdp(call: Call, group: Group): Promise<void> {
    return group.serveCdp(call, (message) => this.saving.noteCommand(group, message));
  }

  async #open(id: string, given: GivenOptions): Promise<object> {
    const options = groupOptionsOf(given);
    const { group, idle } = this.#entries.get(id) ?? this.#add(id, options);
    await idle.during(group.inactivity.during(group.open(options.url, options.timeoutMs))).catch((error: unknown) => {
      this.#close(id).catch(warnOfUnsaved);
      throw error;
    });
    const { identity } = this.browser.launched;
    return { warnings: unfollowed(given, { ...identity.actual, ...identity.given }) };
  }

  /** The first call makes the group, so that a gateway keeps nothing between calls. */
  async #serveTool(id: string, route: string, call: Call): Promise<void> {
    const { group, idle } = this.#entries.get(id) ?? this.#add(id, optionsInHeader(call));
    // Loading the MCP library would delay every browser's start.
    this.#tools ??= import('./tools/index.js').then(({ Tools }) => new Tools(this.browser));
    await idle.during(group.inactivity.during(this.#tools.then((tools) => tools.serve(route, call, group))));
  }

  /** A group that lasts for one connection. */
  async #serveOnce(call: Call): Promise<void> {
    const id = randomBytes(8).toString('hex');
    const { group, idle } = this.#add(id, optionsInHeader(call));
    await idle.during(this.#serveCdp(call, group)).finally(() => this.#close(id).catch(warnOfUnsaved));
  }

  #add(id: string, options: GroupOptions): Entry {
    if (this.count >= MAX_GROUPS) {
      throw new HttpError(429, `This login's browser already has ${MAX_GROUPS} agents. Close those that are done.`);
    }
    const idle = new IdleTimer(GROUP_IDLE_MS, () => void this.#close(id).catch(warnOfUnsaved).then(this.onExpiry));
    if (options.allSites) this.saving.includeAllSites();
    const inactivity = new Inactivity(
      this.attendance,
      options.idleMs,
      () => void this.#closeInactive(id, options.idleMs),
    );
    for (const request of this.#forAll) void inactivity.during(request);
    const entry = { group: new Group(this.browser, inactivity), idle };
    notify({ type: 'groups', groups: [...this.#entries.set(id, entry).keys()] });
    return entry;
  }

  /** It saves first, so that a client which learns of the end can rely on the stored login. */
  async #closeInactive(id: string, idleMs: number): Promise<void> {
    await this.browser.keeper.save().catch(warnOfUnsaved);
    const reason = `Idle limit: no activity for ${idleMs / 1000} s. Connect again, or raise idleSeconds.`;
    await this.#close(id, reason).catch(warnOfUnsaved);
    this.onExpiry();
  }

  async #close(id: string, reason?: string): Promise<string[]> {
    const entry = this.#entries.get(id);
    this.#entries.delete(id);
    notify({ type: 'groups', groups: [...this.#entries.keys()] });
    if (!entry) return [];
    entry.idle.restart(Infinity);
    return entry.group.close(reason).finally(() => this.saving.release(entry.group));
  }
}
