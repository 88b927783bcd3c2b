// What agents ask and learn about the saves of their login.

import type { Keeper } from '../../cli/kept-login.js';
import { siteAt } from '../../cli/sites.js';
import { HttpError } from '../http.js';
import { MAX_WARNINGS } from '../messages.js';
import { capture, parseOrigins } from './capture.js';
import { leasedSession } from './outside.js';
import type { Warnings } from './warnings.js';

const notSaved = (sites: string) => `The browser seems logged out of ${sites}, so its changes there were not saved.`;

/** The saves of one browser for agents. */
export class Saving {
  constructor(
    readonly keeper: Keeper,
    private readonly warnings: Warnings,
  ) {}

  /** Saves, and returns the login. */
  async capture(body: Record<string, unknown>): Promise<object> {
    const origins = parseOrigins(body.origins);
    const isWanted = (site: string) => origins.length === 0 || origins.some(({ href }) => siteAt(href) === site);
    const unsaved = (await this.keeper.save()).filter(isWanted);
    if (unsaved.length > 0) {
      const advice = 'Log in there and capture again, or name only other sites in `origins`.';
      throw new HttpError(400, `${notSaved(unsaved.join(', '))} ${advice}`);
    }
    return capture(leasedSession(), origins);
  }

  /** The warnings for a group that was opened at this time, and whose last save left out these sites. */
  warningsAtClose(openedAt: number, unsaved: string[]): string[] {
    return [...this.warnings.since(openedAt), ...unsaved.map(notSaved)].slice(-MAX_WARNINGS);
  }
}
