// `use` for Python: an agent whose `Driver` is `_sharing/playwright/driver.py`.

import type { Driver, Engine, SiteRequest, SiteResponse } from '../sharing/driver.js';
import { settingsOf } from '../sharing/options.js';
import type { LockOptions, UseOptions } from '../sharing/types.js';
import { type Begin, Block } from './blocks.js';
import { Link } from './browsers.js';
import { Remote } from './pipe.js';

interface Use extends Begin {
  link: number;
  browserType: string;
  options: UseOptions<never>;
  traits: Parameters<typeof settingsOf>[1];
  lock: LockOptions;
}

/** By block. */
export const engines = new Map<number, Engine>();

function driverOf(block: Block, link: Link, browserType: string, inLock: <R>(login: () => R) => R): Driver {
  const { python } = block;
  return {
    browserType,
    browser: link,
    connect: () => link.connect(),
    open(state, engine) {
      engines.set(python.target, engine);
      return python.call('open', { state });
    },
    mark: (name) => python.call('mark', { name }),
    read: () => python.call('read'),
    restore: (state, only) => python.call('restore', { state, only }),
    check: (guess) => python.call('check', { guess }),
    logIn: (guess, stored) => inLock(() => block.callInScope('log_in', { guess, stored })),
    unload: () => python.call('unload'),
    close: () => python.call('close'),
  };
}

export function use(begin: Use): Promise<void> {
  const { name, browserType, options, traits, lock } = begin;
  return Block.run(begin, (block, sharing) => Link.using(begin.link, (link) => sharing.use(name, {
    settings: settingsOf(options, traits),
    lock,
    isLent: traits.isLent,
    signal: block.python.signal,
    driver: (inLock) => driverOf(block, link, browserType, inLock),
    work: () => block.callInScope('work'),
  }))).finally(() => engines.delete(begin.block));
}

/** Runs the work of `block`, which changes the cookies of a `use`. */
export function changeCookies({ use, block }: { use: number; block: number }): Promise<void> {
  const change = () => new Remote(block, Block.signalOf(use)).call('work');
  return engines.get(use)?.changeCookies(change) ?? change();
}

/** Shows the engine of a `use` a request of `context.request`. `block` sends it. */
export async function call({ use, block, request }: { use: number; block: number; request: SiteRequest }) {
  const python = new Remote(block, Block.signalOf(use));
  await engines.get(use)?.call({
    request,
    send: (changed) => python.call<SiteResponse>('send', { changed }).catch(() => undefined),
    body: () => python.call('body'),
  });
}
