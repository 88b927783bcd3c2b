// The browser for "Log in again". It has one viewer, and no CDP, capture or downloads.

import { aborted } from '../../cli/signals.js';
import { type Call, HttpError, readJson } from '../http.js';
import { ALL_TABS, LOGIN_NAME } from '../messages.js';
import { HostedLogin } from '../view/index.js';
import { accept } from './clients.js';
import type { Launcher } from './launcher.js';
import { notify } from './outside.js';
import type { Service } from './service.js';
import { throwNamed } from './warnings.js';

/** Lets one person log in. */
export class Login implements Service {
  readonly #login: HostedLogin;
  /** Resolves when the worker has read the response to the first request. */
  #responded?: Promise<unknown>;

  constructor(launcher: Launcher) {
    this.#login = new HostedLogin(LOGIN_NAME, ({ userAgent, locale, timezoneId, hasTouch }) =>
      launcher.withoutClients({ userAgent, locale, timezoneId, hasTouch }));
  }

  async handle(call: Call): Promise<object | void> {
    const { request } = call;
    const viewer = request.headers['psp-viewer'];
    if (typeof viewer !== 'string' || !['/login', `/groups/${ALL_TABS}/view`].includes(request.url ?? '')) {
      throw new HttpError(400, 'This browser is for a person who logs in. It has only a live view.');
    }
    if (request.url === '/login') {
      this.#responded ??= new Promise((closed) => request.socket.once('close', closed));
      await this.#login.begin(await readJson(request), viewer).catch(throwNamed);
      return {};
    }
    if (!this.#login.admits(viewer)) throw new HttpError(409, 'Only the person who logs in can see this browser.');
    return this.#login.view(accept(call, 'view'));
  }

  async run(signal: AbortSignal): Promise<void> {
    void this.#login.ended.then(() => this.#responded).then(() => notify({ type: 'done' }));
    await aborted(signal);
  }

  /** A phone drops its connection while the person is in another app. */
  isAwaited(): boolean {
    return this.#responded !== undefined;
  }
}
