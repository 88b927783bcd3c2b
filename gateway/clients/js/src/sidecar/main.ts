// The sharing engine as a child process of the Python package. bundle.mjs makes one file of it.
//
// | files           | job                                                             |
// |-----------------|-----------------------------------------------------------------|
// | pipe, errors    | calls to and from Python                                        |
// | blocks, use     | run `use`, `lock` and `refresh` where Python has nested them    |
// | browsers, bound | reach a browser over CDP                                        |
// | network         | reaches the cluster                                             |

import { setTimeout as sleep } from 'node:timers/promises';
import type { HeldLock, LockOptions } from '../sharing/types.js';
import { type Begin, Block, type Place, at, forget } from './blocks.js';
import { Link } from './browsers.js';
import { receive } from './network.js';
import { serve } from './pipe.js';
import { call, changeCookies, tell, use } from './use.js';

/** The time to release locks after Python has gone. */
const GRACE_MS = 2_000;

function lock(begin: Begin & { lock: LockOptions }): Promise<unknown> {
  return Block.run(begin, (block, sharing) => sharing.lock(begin.name, [begin.lock, ({ token, signal }: HeldLock) => {
    signal.addEventListener('abort', () => block.python.notify('lost'));
    return block.callInScope('work', { token });
  }]));
}

function refresh(begin: Begin & { lock: LockOptions }): Promise<void> {
  return Block.run(begin, (block, sharing) => sharing.renewing(begin.name, begin.lock, ({ token, atCall }) =>
    block.callInScope('work', { token, atCall: atCall.body })));
}

async function end(): Promise<void> {
  await Promise.race([Block.abandon({}), sleep(GRACE_MS)]);
  process.exit();
}

void serve({
  use,
  lock,
  refresh,
  abandon: (which: { block: number }) => Block.abandon(which),
  interrupt: (which: { block: number }) => Block.interrupt(which),
  tokenFor: (place: Place) => at(place, (sharing) => sharing.tokenFor(place.name)),
  noteDeletion: (place: Place) => at(place, (sharing) => sharing.noteDeletion(place.name)),
  call,
  changeCookies,
  tell,
  emit: (event: Parameters<typeof Link.emit>[0]) => Link.emit(event),
  receive,
  forget,
  end,
}).finally(end);
