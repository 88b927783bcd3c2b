// The browser for agents: `psp-edge browser`, behind the worker.

import { KeptLogin } from '../../cli/kept-login.js';
import { aborted, unlessCancelled } from '../../cli/signals.js';
import { PSP } from '../../client.js';
import { Queue } from '../../sharing/queue.js';
import { isEmpty } from '../../sharing/states.js';
import { type Call, HttpError } from '../http.js';
import { watchDialogs } from '../view/index.js';
import { Attendance } from './attendance.js';
import { Groups } from './groups.js';
import type { Launcher } from './launcher.js';
import { LoginSites } from './login-sites.js';
import { type GivenOptions, identityIn } from './options.js';
import { leasedSession, notify } from './outside.js';
import { Saving } from './saving.js';
import type { Service } from './service.js';
import { Visits } from './visits.js';
import { Warnings, throwNamed } from './warnings.js';

/** Keeps a notice within the worker's line limit, even if JSON escapes every character. */
const MAX_WARNING_CHARACTERS = 600;

/** Callers that come during one run of a task share the next. */
function coalesced<T>(task: () => Promise<T>): () => Promise<T> {
  const queue = new Queue();
  let next: Promise<T> | undefined;
  return () =>
    (next ??= queue.run(() => {
      next = undefined;
      return task();
    }));
}

/** Keeps the login in a browser that agents share. */
export class Agents implements Service {
  #groups?: Groups;
  #saving?: Saving;

  constructor(
    private readonly launcher: Launcher,
    private readonly onExpiry: () => void,
    private readonly options: GivenOptions,
  ) {}

  async handle(call: Call): Promise<object | void> {
    if (!this.#groups) throw new HttpError(502, 'The browser has not started.');
    return this.#groups.handle(call).catch(throwNamed);
  }

  async run(signal: AbortSignal): Promise<void> {
    await this.#keep(signal).catch(throwNamed);
    const warnings = (await this.#saving?.warnings(this.#groups?.openedAt ?? 0)) ?? [];
    for (const text of [...warnings, ...(this.#groups?.downloadWarnings ?? [])]) {
      notify({ type: 'warning', text: text.slice(0, MAX_WARNING_CHARACTERS) });
    }
  }

  isAwaited(isDraining: boolean): boolean {
    return !isDraining && Boolean(this.#groups?.count);
  }

  async #keep(signal: AbortSignal): Promise<void> {
    const warnings = new Warnings();
    const sites = new LoginSites();
    const attendance = new Attendance();
    const psp = new PSP({ onWarning: (warning) => warnings.add(warning) });
    const loading = KeptLogin.hosted(psp, leasedSession(), { newSites: sites, attendance });
    const login = await unlessCancelled(loading, signal);
    if (isEmpty(login.snapshot.state)) sites.addAll();
    const identity = { ...login.identity, ...identityIn(this.options) };
    const launched = await unlessCancelled(this.launcher.forAgents(identity), signal);
    watchDialogs(launched.context);
    // Session cookies may go with this tab, and that must not be saved as a logout.
    launched.session.on('Target.targetDestroyed', ({ targetId }) => {
      if (targetId === launched.anchorTab) void launched.browser.close();
    });
    await login.run(launched, signal, async (keeper) => {
      const visits = await Visits.watch(launched);
      this.#saving = new Saving({ ...keeper, save: coalesced(keeper.save) }, { sites, visits, warnings });
      this.#groups = new Groups(launched, this.#saving, attendance, this.onExpiry);
      await this.#groups.browser.downloads.enable();
      notify({ type: 'ready', identity });
      await aborted(signal);
    });
  }
}
