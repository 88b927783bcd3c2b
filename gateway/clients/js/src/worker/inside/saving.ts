// What agents ask and learn about the saves of their login.

import type { Keeper } from '../../cli/kept-login.js';
import { siteAt } from '../../cli/sites.js';
import { HttpError } from '../http.js';
import { MAX_WARNINGS } from '../messages.js';
import { capture, parseOrigins } from './capture.js';
import { type Edit, editOf, suspectText } from './edits.js';
import type { Group } from './group.js';
import type { LoginSites } from './login-sites.js';
import { leasedSession } from './outside.js';
import { Scripts, type StorageChange, isRemovedBy } from './scripts.js';
import type { Visits } from './visits.js';
import type { Warnings } from './warnings.js';

const notSaved = (sites: string) => `The browser seems logged out of ${sites}, so its changes there were not saved.`;

/** The parts that `Saving` joins. */
interface Parts {
  sites: LoginSites;
  visits: Visits;
  warnings: Warnings;
}

/** The saves of one browser for agents. */
export class Saving {
  /** The groups whose clients have installed a script that writes to each page. */
  readonly #writing = new Set<Group>();
  /** The groups whose clients have removed credentials of the login. */
  readonly #clearing = new WeakSet<Group>();
  readonly #scripts = new Scripts<Group>();
  readonly #capturedAt = new WeakMap<Group, number>();

  constructor(
    readonly keeper: Keeper,
    private readonly parts: Parts,
  ) {
    parts.visits.onVisit = (targetId, url) => {
      if ([...this.#writing].some(({ tabs }) => tabs.has(targetId))) parts.sites.add(url);
    };
    parts.visits.onChange = (change) => this.#noteChange(change);
  }

  /** From now on, every site that changes becomes part of the login. */
  includeAllSites(): void {
    this.parts.sites.addAll();
  }

  /** Follows what a CDP client does to cookies and storage. Call it before the browser gets the command. */
  noteCommand(group: Group, message: Buffer): void {
    const text = suspectText(message);
    if (!text) return;
    const { visits } = this.parts;
    const shown = visits.originsOf(group.tabs);
    try {
      const edit = editOf(text, { sharedContext: visits.sharedContext, shown });
      if (edit.script) this.#scripts.note(group, edit.script, shown);
      this.#noteEdit(group, edit);
    } catch {
      // The browser refuses a malformed command, too.
    }
  }

  #noteChange(change: StorageChange): void {
    const group = this.#scripts.authorOf(change);
    if (!group) return;
    if (change.value === undefined) this.#noteEdit(group, { removes: (entry) => isRemovedBy(change, entry) });
    else this.#noteEdit(group, { given: [change.origin] });
  }

  #noteEdit(group: Group, { given = [], givesToAll, removes }: Edit): void {
    const { clearing } = this.keeper;
    if (removes && clearing.noteRemoved(removes)) this.#clearing.add(group);
    if (givesToAll) this.#writing.add(group);
    for (const address of given) {
      this.parts.sites.add(address);
      clearing.noteGiven(address);
    }
  }

  /** A group has closed. The other agents get back what its client has cleared. */
  async release(group: Group): Promise<void> {
    this.#writing.delete(group);
    if (!this.#clearing.has(group)) return;
    await this.keeper.clearing.undo().catch(({ message }: Error) => this.parts.warnings.add(message));
  }

  /** Saves, and returns the login with the warnings since the group's last capture. */
  async capture(body: Record<string, unknown>, group?: Group): Promise<object> {
    const origins = parseOrigins(body.origins);
    if (body.allSites === true) this.includeAllSites();
    // A copy of an origin needs its site.
    for (const { href } of origins) this.parts.sites.add(href);
    const isWanted = (site: string) => origins.length === 0 || origins.some(({ href }) => siteAt(href) === site);
    const unsaved = (await this.keeper.save()).filter(isWanted);
    if (unsaved.length > 0) {
      const advice = 'Log in there and capture again, or name only other sites in `origins`.';
      throw new HttpError(400, `${notSaved(unsaved.join(', '))} ${advice}`);
    }
    const warnings = await this.warnings(group ? (this.#capturedAt.get(group) ?? group.openedAt) : 0);
    if (group) this.#capturedAt.set(group, performance.now());
    return body.withoutDocument === true ? { warnings } : { ...(await capture(leasedSession(), origins)), warnings };
  }

  /** The warnings since a time of `performance.now`. The last save has left out the `unsaved` sites. */
  async warnings(time: number, unsaved: string[] = []): Promise<string[]> {
    const { visits, warnings } = this.parts;
    const skipped = await visits.warnings(time, this.keeper.savedHosts());
    return [...(await warnings.since(time)), ...unsaved.map(notSaved), ...skipped].slice(-MAX_WARNINGS);
  }
}
