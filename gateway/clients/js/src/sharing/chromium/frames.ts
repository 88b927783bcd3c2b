// Finds the context of a frame, through a session with the whole browser.

import { randomUUID } from 'node:crypto';
import { bounded, ignore } from '../../tabs.js';
import type { Cookie } from '../../types.js';
import type { Cdp } from '../adapter.js';
import { Tunnel } from './tunnel.js';

/** The id of the browser's default context, which commands address by leaving the id out. */
export const DEFAULT_CONTEXT = '';
const MAX_FRAMES = 4_096;
const ASK_TIMEOUT_MS = 2_000;

/** A tab, a frame in another process, or a worker. */
export interface Target {
  targetId: string;
  type: string;
  url: string;
  browserContextId?: string;
}

/** Playwright does not tell a context's id, so the context begins with such a cookie. */
export function newMark(): Cookie {
  const place = { domain: 'psp-edge.invalid', path: '/' };
  return { name: randomUUID(), value: '1', ...place, expires: -1, httpOnly: false, secure: false, sameSite: 'Lax' };
}

export class Frames {
  /** The frames that `contextOf` has found to be whole tabs. */
  readonly tabs = new Set<string>();
  readonly #cdp: Cdp;
  readonly #contexts = new Map<string, Promise<string | undefined>>();

  constructor(cdp: Cdp) {
    this.#cdp = cdp;
  }

  /** Finds the context that has a mark, and removes that. */
  async idOf(mark: Cookie): Promise<string> {
    const inContext = (id: string) => (id ? { browserContextId: id } : {});
    const search = async (id: string) => {
      const { cookies } = (await this.#cdp.send('Storage.getCookies', inContext(id))) as { cookies: Cookie[] };
      if (!cookies.some(({ name }) => name === mark.name)) throw new Error('the browser does not show the context');
      return id;
    };
    // All are asked at once, because Chromium never responds for a context that closes meanwhile.
    const found = await Promise.any((await this.#created()).map(search)).catch(() => search(DEFAULT_CONTEXT));
    await this.#cdp.send('Storage.setCookies', { ...inContext(found), cookies: [{ ...mark, expires: 1 }] });
    return found;
  }

  /** The context of a tab, a frame or a worker; none if it is gone. */
  contextOf(frameId: string): Promise<string | undefined> {
    if (this.#contexts.size >= MAX_FRAMES) for (const known of [this.#contexts, this.tabs]) known.clear();
    if (!this.#contexts.has(frameId)) this.#contexts.set(frameId, this.#find(frameId).catch(ignore));
    return this.#contexts.get(frameId) as Promise<string | undefined>;
  }

  /** The tabs of a context, and their frames in other processes, that show a site. */
  async documentsOf(context: string): Promise<string[]> {
    const shown = (await this.#targets()).filter(({ type, url }) => /^(page|iframe)$/.test(type) && /^http/.test(url));
    const contexts = await Promise.all(shown.map(({ targetId }) => this.contextOf(targetId)));
    return shown.filter((_, index) => contexts[index] === context).map(({ targetId }) => targetId);
  }

  /** The tabs of a context, and those of its workers that need no tab. */
  async runningIn(context: string): Promise<Target[]> {
    const [created, targets] = await Promise.all([this.#created(), this.#targets()]);
    const contextOf = (target: Target) => created.find((id) => id === target.browserContextId) ?? DEFAULT_CONTEXT;
    return targets.filter((it) => /^(page|(shared|service)_worker)$/.test(it.type) && contextOf(it) === context);
  }

  async #targets(): Promise<Target[]> {
    return ((await this.#cdp.send('Target.getTargets')) as { targetInfos: Target[] }).targetInfos;
  }

  async #created(): Promise<string[]> {
    return ((await this.#cdp.send('Target.getBrowserContexts')) as { browserContextIds: string[] }).browserContextIds;
  }

  async #find(frameId: string): Promise<string | undefined> {
    const [created, own] = await Promise.all([
      this.#created(),
      this.#cdp.send('Target.getTargetInfo', { targetId: frameId }).catch(ignore) as Promise<{ targetInfo?: Target }>,
    ]);
    if (own?.targetInfo?.type === 'page') this.tabs.add(frameId);
    const target = own?.targetInfo ?? (await this.#tabOf(frameId));
    return target && (created.find((id) => id === target.browserContextId) ?? DEFAULT_CONTEXT);
  }

  /** A frame in its parent's process is no target. */
  async #tabOf(frameId: string): Promise<Target | undefined> {
    const tabs = (await this.#targets()).filter(({ type }) => type === 'page');
    const found = await Promise.all(tabs.map((tab) => this.#has(tab, frameId).catch(() => false)));
    return tabs[found.indexOf(true)];
  }

  /** The browser responds to these commands itself, so a busy or navigating page does not delay them. */
  async #has({ targetId }: Target, frameId: string): Promise<boolean> {
    const tab = await Tunnel.open(this.#cdp, targetId);
    const ask = (method: string) => bounded(tab.send(method, { frameId }), ASK_TIMEOUT_MS).then(() => '', String);
    let error = await ask('Storage.getStorageKey');
    if (error.includes('Storage.getStorageKey')) error = await ask('Storage.getStorageKeyForFrame');
    tab.detach().catch(ignore);
    return error === '' || error.includes('opaque');
  }
}
