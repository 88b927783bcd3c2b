// `use` for Python: an agent whose `Adapter` is `_sharing/playwright/adapter.py`.

import type { Adapter, Engine, SiteRequest, SiteResponse } from '../sharing/adapter.js';
import { type Traits, settingsOf } from '../sharing/options.js';
import type { LockOptions, UseOptions } from '../sharing/types.js';
import { type Begin, Block } from './blocks.js';
import { Link } from './browsers.js';
import { Remote } from './pipe.js';

const STEPS = [
  'newContext', 'observe', 'guard', 'write', 'read', 'readIdentity', 'askFrames', 'newTab', 'tabsOf', 'urlsOf',
  'shows', 'unload', 'close',
] as const;

interface Use extends Begin, Pick<Adapter, 'browserType' | 'lent'> {
  link: number;
  options: UseOptions<never>;
  traits: Traits;
  lock: LockOptions;
}

/** By block. */
const adapters = new Map<number, Adapter>();

function adapterOf(block: Block, link: Link, { browserType, lent }: Use): Adapter {
  const { python } = block;
  const steps = STEPS.map((name) => [name, (...args: unknown[]) => block.steps.call('step', { name, args })]);
  return {
    ...(Object.fromEntries(steps) as Pick<Adapter, (typeof STEPS)[number] | 'engine'>),
    browserType,
    lent,
    browser: link,
    connect: () => link.connect(),
    goto: (tab, url, mayFail) => python.call('goto', { tab, url, may_fail: mayFail }),
    run: (callback, tab) => block.callInScope('run', { callback, tab }),
  };
}

export function use(begin: Use): Promise<void> {
  return Block.run(begin, (block, sharing) => Link.using(begin.link, (link) => {
    const [adapter, settings] = [adapterOf(block, link, begin), settingsOf(begin.options, begin.traits)];
    adapters.set(begin.block, adapter);
    const run = { adapter, settings, lock: begin.lock, signal: block.python.signal };
    return sharing.use(begin.name, { ...run, work: ({ context }) => block.callInScope('work', { context }) });
  })).finally(() => adapters.delete(begin.block));
}

/** Calls a method of the engine of a `use`, if that still runs. */
export function tell({ use, name, args }: { use: number; name: keyof Engine; args: [never, never] }) {
  return adapters.get(use)?.engine[name](...args);
}

/** Runs the work of `block`, which changes the cookies of a `use`. */
export function changeCookies({ use, block }: { use: number; block: number }): Promise<void> {
  const change = () => new Remote(block, Block.signalOf(use)).call('work');
  return adapters.get(use)?.engine.changeCookies(change) ?? change();
}

/** Shows the engine of a `use` a request of `context.request`. `block` sends it. */
export async function call({ use, block, request }: { use: number; block: number; request: SiteRequest }) {
  const python = new Remote(block, Block.signalOf(use));
  await adapters.get(use)?.engine.call({
    request,
    send: (changed) => python.call<SiteResponse>('send', { changed }).catch(() => undefined),
    body: () => python.call('body'),
  });
}
