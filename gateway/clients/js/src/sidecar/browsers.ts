// The CDP sessions of Python's browsers: through a bound socket, or else relayed by Python's event loop.

import { EventEmitter } from 'node:events';
import type { Cdp } from '../sharing/adapter.js';
import { BoundCdp } from './bound.js';
import { Remote } from './pipe.js';

/** By the target of `_sharing/playwright/link.py`. */
const links = new Map<number, Link>();

/** The way to one browser, for as long as any `use` runs in it. */
export class Link {
  readonly #python: Remote;
  #users = 0;
  #session?: Cdp;
  #relayed = new EventEmitter();

  private constructor(target: number) {
    this.#python = new Remote(target);
  }

  static async using<T>(target: number, task: (link: Link) => Promise<T>): Promise<T> {
    const link = links.get(target) ?? new Link(target);
    links.set(target, link);
    link.#users++;
    try {
      return await task(link);
    } finally {
      if (--link.#users === 0) {
        links.delete(target);
        // Python is about to close the socket.
        if (link.#session instanceof BoundCdp) await link.#session.detach();
      }
    }
  }

  static emit({ link, event, parameters }: { link: number; event: string; parameters: unknown }): void {
    const found = links.get(link);
    if (found) found.#relayed.emit(event, parameters);
  }

  async connect(): Promise<Cdp> {
    const path = await this.#python.call<string | undefined>('bind');
    const bound = path ? await BoundCdp.open(path).catch(() => undefined) : undefined;
    return (this.#session = bound ?? (await this.#relay()));
  }

  async #relay(): Promise<Cdp> {
    const python = this.#python;
    const events = (this.#relayed = new EventEmitter());
    await python.call('attach');
    return {
      send: (method, parameters) => python.call('send', { method, parameters }),
      on(event, listener) {
        if (events.listenerCount(event) === 0) python.notify('listen', { event });
        events.on(event, listener);
      },
      detach: async () => (events === this.#relayed ? python.call('detach') : undefined),
    };
  }
}
