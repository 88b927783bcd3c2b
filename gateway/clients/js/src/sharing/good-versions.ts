// Reports each version on which `check` has passed. The server keeps the last one for a rollback to `last-good`.

import { PSPError } from '../errors.js';
import type { StorageState } from '../types.js';
import type { Logins, Parts } from './logins.js';
import { isSame } from './states.js';

export class GoodVersions {
  readonly #parts: Parts;
  readonly #logins: Logins;
  #checkedLogins = 0;

  constructor(parts: Parts, logins: Logins) {
    this.#parts = parts;
    this.#logins = logins;
  }

  /** Whether the agent has logged in since its last report. After a refresh, the server moves the mark itself. */
  get isUnchecked(): boolean {
    return this.#parts.settings.hasCheck && this.#logins.count > this.#checkedLogins;
  }

  /** Reports the version that the context has. A failure of the report does not fail the work. */
  async report(): Promise<void> {
    const { api, copy, settings } = this.#parts;
    const { home } = this.#logins;
    if (!settings.hasCheck || home === undefined) return;
    this.#checkedLogins = this.#logins.count;
    const version = copy.base(home);
    try {
      await this.#logins.report('ok', version);
    } catch (error) {
      if (!(error instanceof PSPError)) throw error;
      // A key that may only read cannot report.
      if (error.code !== 'forbidden') api.warn(`Version ${version} was not marked as good. ${error.message}`);
    }
  }

  /** Reports after the last save, unless that has left out the login of this checked state. */
  async reportIfSaved(state: StorageState): Promise<void> {
    const { copy } = this.#parts;
    const { home } = this.#logins;
    if (home !== undefined && isSame(copy.part(state, home), copy.part(copy.baseline, home))) await this.report();
  }
}
