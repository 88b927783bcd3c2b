// The browser for a scheduled check: `psp-edge check` for one login.

import type { Result } from '../../cli/check-results.js';
import { Checker } from '../../cli/check.js';
import { aborted } from '../../cli/signals.js';
import type { Sites } from '../../sharing/api.js';
import { step } from '../../tabs.js';
import { type Call, HttpError, readJson } from '../http.js';
import { LOGIN_NAME } from '../messages.js';
import type { Launcher } from './launcher.js';
import { leasedSession } from './outside.js';
import type { Service } from './service.js';
import { named } from './warnings.js';

const TIMEOUT_MS = 75_000;
/** A login with several pages gets the first of these that any page has. */
const WORST_FIRST = ['needs_login', 'site_down', 'visited', 'ok', 'skipped', 'no_page'] as const;

function hasWorkedWithin(sites: Sites, seconds: number): boolean {
  const pages = sites.names
    .map((site) => sites.status(site))
    .flatMap(({ health, hosts }) =>
      hosts.filter(({ check }) => check).map(({ worked, failing }) => health === 'ok' && !failing && worked),
    );
  return pages.length > 0 && pages.every((worked) => worked && Date.now() - Date.parse(worked.time) < seconds * 1000);
}

/** Runs one check. */
export class Check implements Service {
  #outcome?: Promise<{ result: string; message: string }>;

  constructor(private readonly launcher: Launcher) {}

  async handle({ request }: Call): Promise<object> {
    if (request.url !== '/check') throw new HttpError(400, 'This browser runs a check, and has no view or CDP.');
    const { skipIfOkWithinSeconds = 0 } = await readJson(request);
    return (this.#outcome ??= step('check the login', TIMEOUT_MS, this.#visit(Number(skipIfOkWithinSeconds)))
      .then(
        (results) => ({
          result: WORST_FIRST.find((wanted) => results.some(([outcome]) => outcome === wanted)) ?? 'failed',
          message: results.map(([, text]) => `The login ${text}`).join(' '),
        }),
        ({ message }: Error) => ({ result: 'failed', message }),
      )
      .then(async (outcome) => ({ ...outcome, message: await named(outcome.message) })));
  }

  /** A check that has begun may have spent a token, so it gets the time to save. */
  async run(signal: AbortSignal): Promise<void> {
    await aborted(signal);
    await this.#outcome;
  }

  isAwaited(): boolean {
    return false;
  }

  async #visit(skipSeconds: number): Promise<Result[]> {
    if (skipSeconds > 0 && hasWorkedWithin(await leasedSession().inspect(), skipSeconds)) {
      return [['skipped', `was skipped: it has worked within the last ${skipSeconds} s.`]];
    }
    return new Checker({}, () => this.launcher.withoutClients()).check(LOGIN_NAME);
  }
}
