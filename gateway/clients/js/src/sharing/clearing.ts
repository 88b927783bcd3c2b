// What a CDP client does to the credentials of a shared browser. Only the site can log a login out.

import type { WorkingCopy } from './protocol/copy.js';
import type { Witness } from './protocol/witness.js';
import type { Queue } from './queue.js';
import type { Repairs } from './repairs.js';
import { type Entry, hostOf } from './states.js';

/** The logins that clients have removed from one context. */
export class Clearing {
  constructor(
    private readonly copy: WorkingCopy,
    private readonly witness: Witness,
    private readonly repairs: Repairs,
    private readonly queue: Queue,
  ) {}

  /** Notes that a client removes some entries, and returns whether a login may be among them. */
  noteRemoved(isRemoved: (entry: Entry) => boolean): boolean {
    const sites = this.copy.noteCleared(isRemoved, performance.now());
    for (const site of sites) this.witness.outdate(site);
    return sites.length > 0;
  }

  /** Notes that a client gives cookies or storage to a host or URL. In the place of a cleared login, that signs in. */
  noteGiven(address: string): void {
    const { copy } = this;
    const site = copy.siteOf(hostOf(address));
    if (copy.isIn(copy.cleared, site)) copy.signedIn.add(site);
  }

  /** Gives the context the stored login of the cleared sites. */
  undo(): Promise<void> {
    return this.queue.run(async () => {
      const sites = [...this.copy.cleared.keys()];
      if (sites.length > 0) await this.repairs.restore(sites);
    });
  }
}
