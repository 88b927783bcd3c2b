// `connect`, and the checks that the cluster runs.

import { randomUUID } from 'node:crypto';
import type { Browser, BrowserContext, BrowserType } from 'playwright-core';
import { KINDS, checkOptionsOf } from './arguments.js';
import { PSPError, hasCode, invalid, members, unexpected } from './errors.js';
import { fetchDownload, sendUpload } from './hosted-files.js';
import { carryDownloads } from './hosted-playwright.js';
import type {
  CaptureOptions,
  Captured,
  CheckSchedule,
  Checked,
  Chromium,
  ConnectOptions,
  HostedBrowser,
  HostedDownload,
  ProxyOptions,
  StoredProxy,
} from './hosted-types.js';
import type { Request, Transport } from './transport.js';
import { withName } from './worker/placeholder.js';

const HAS_ENDED =
  'The cluster had already closed your tabs, as it does at the idle limit (`idleSeconds`). ' +
  'Their downloads are gone, and sites that are not part of the login were not saved.';

const json = (body: object) => ({ headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) });

/** The body of the response. One without this field is not from PSP Edge. */
async function ask<Body>(transport: Transport, request: Request, field: keyof Body & string): Promise<Body> {
  const answer = await transport.send(request);
  const body = members(answer.text);
  if (!(field in body)) throw unexpected(answer.node, answer.status);
  return body as Body;
}

/** It has an address after the first `reconnect`. That is in a private field, which `console.log` does not show. */
export class TabGroup implements HostedBrowser {
  id = '';
  liveViewUrl = '';
  readonly #transport: Transport;
  /** Takes the field `warnings` of a response. */
  readonly #warn: (warnings: unknown) => void;
  /** Its idempotency key selects the same tabs each time. */
  readonly #connect: Request;
  #cdpUrl = '';
  #attached?: Browser;
  #isClosed = false;

  constructor(transport: Transport, name: string, options: ConnectOptions, warn: (warnings: string[]) => unknown) {
    this.#transport = transport;
    this.#warn = (warnings) => {
      if (Array.isArray(warnings)) warn(warnings.map((warning) => withName(String(warning), name)));
    };
    this.#connect = {
      method: 'POST',
      name,
      route: '/connect',
      idempotencyKey: randomUUID(),
      waitsForBrowser: true,
      ...json(options),
    };
  }

  get cdpUrl(): string {
    return this.#cdpUrl;
  }

  async reconnect(): Promise<void> {
    if (this.#isClosed) throw invalid('This hosted browser is closed: call `connect` again.');
    type Connected = Record<'browserId' | 'browserWSEndpoint' | 'liveViewUrl', string> & { warnings?: unknown };
    const body = await ask<Connected>(this.#transport, this.#connect, 'browserWSEndpoint');
    [this.id, this.#cdpUrl, this.liveViewUrl] = [body.browserId, body.browserWSEndpoint, body.liveViewUrl];
    this.#warn(body.warnings);
  }

  async attach<Context>(chromium: Chromium<Context>): Promise<Context> {
    const type = Object(chromium) as BrowserType;
    if (typeof type.connectOverCDP !== 'function' || type.name() !== 'chromium') {
      throw invalid("`attach` needs Playwright's `chromium` itself, not a browser. Other tools take `cdpUrl`.");
    }
    if (!this.#attached?.isConnected()) {
      this.#attached = await this.#dial(type).catch(async ({ status }: PSPError) => {
        if (status === 404) this.#warn([HAS_ENDED]);
        await this.reconnect();
        return this.#dial(type);
      });
      carryDownloads(this.#attached.contexts()[0] as BrowserContext, this);
    }
    return this.#attached.contexts()[0] as Context;
  }

  upload(path: string): Promise<string> {
    return sendUpload(this.#transport, this.id, path);
  }

  async downloads(): Promise<HostedDownload[]> {
    type Body = { downloads: HostedDownload[] };
    return (await ask<Body>(this.#transport, this.#request('GET', '/downloads'), 'downloads')).downloads;
  }

  download(id: string, target: string): Promise<void> {
    return fetchDownload(this.#transport, this.id, id, target);
  }

  async capture(options: CaptureOptions = {}): Promise<Captured> {
    checkOptionsOf('capture', options, []);
    const request = { ...this.#request('POST', '/capture'), ...json(options) };
    type Body = Captured & { warnings?: unknown };
    const { cookieCount, originCount, warnings } = await ask<Body>(this.#transport, request, 'cookieCount');
    this.#warn(warnings);
    return { cookieCount, originCount };
  }

  async close(): Promise<void> {
    const wasOpen = !this.#isClosed;
    this.#isClosed = true;
    try {
      const { warnings } = members((await this.#transport.send(this.#request('DELETE'))).text);
      this.#warn(warnings);
    } catch (error) {
      if (!hasCode(error, 'browser_not_found')) throw error;
      if (wasOpen) this.#warn([HAS_ENDED]);
    } finally {
      await this.#attached?.close();
    }
  }

  #request(method: Request['method'], below = ''): Request {
    return { method, api: `/browsers/${this.id}${below}`, waitsForBrowser: true };
  }

  async #dial(chromium: BrowserType): Promise<Browser> {
    try {
      return await chromium.connectOverCDP(this.#cdpUrl, { timeout: this.#transport.timeoutMs });
    } catch (failure) {
      // Playwright's message repeats the address.
      const why = /(?<= )(E[A-Z]{6,}|Timeout|[45]\d\d|certificate)\b/.exec(String(failure))?.[0] ?? 'refused';
      const message =
        `Cannot attach to the hosted browser at ${new URL(this.#cdpUrl).host} (${why}). ` +
        'Check that proxies in front of the cluster pass WebSockets.';
      throw new PSPError(message, { code: 'browser_failed', status: Number(why) || undefined });
    }
  }
}

/** Runs work, and closes the browser. An error of the work takes precedence over one of closing. */
export async function closeAfter(hosted: HostedBrowser, work: (hosted: HostedBrowser) => unknown): Promise<unknown> {
  let result: unknown;
  try {
    result = await work(hosted);
  } catch (error) {
    await hosted.close().catch(() => undefined);
    throw error;
  }
  await hosted.close();
  return result;
}

export function getProxy(transport: Transport, name: string): Promise<StoredProxy> {
  return ask<StoredProxy>(transport, { method: 'GET', name, route: '/proxy' }, 'server');
}

export function setProxy(transport: Transport, name: string, proxy: ProxyOptions | string | null) {
  if (proxy !== null && !KINDS['a URL or an object with `server`'](proxy)) {
    throw invalid('The second argument of `setProxy` must be a URL, { server, username, password }, or null for none.');
  }
  const body = typeof proxy === 'string' ? { server: proxy } : proxy;
  const change: Request = body === null ? { method: 'DELETE' } : { method: 'PUT', ...json(body) };
  return ask<StoredProxy>(transport, { ...change, name, route: '/proxy', waitsForBrowser: true }, 'server');
}

/** An older cluster would ignore the proxy of `connect`, and show the site the worker's address. */
export async function checkKnowsProxies(transport: Transport, name: string): Promise<void> {
  await getProxy(transport, name).catch((error: PSPError) => {
    if (error.status !== 404) throw error;
    if (hasCode(error, 'session_not_found')) return;
    throw invalid('This cluster is too old for the option `proxy`: ask its operator to upgrade it.');
  });
}

export function getSchedule(transport: Transport, name: string): Promise<CheckSchedule> {
  return ask<CheckSchedule>(transport, { method: 'GET', name, route: '/check' }, 'everySeconds');
}

export function setSchedule(transport: Transport, name: string, everySeconds: number | null): Promise<CheckSchedule> {
  if (everySeconds !== null && !Number.isInteger(everySeconds)) {
    throw invalid('The second argument of `scheduleCheck` must be whole seconds, or null to end the schedule.');
  }
  const change: Request = everySeconds === null ? { method: 'DELETE' } : { method: 'PUT', ...json({ everySeconds }) };
  return ask<CheckSchedule>(transport, { ...change, name, route: '/check' }, 'everySeconds');
}

export async function runCheck(transport: Transport, name: string): Promise<Checked> {
  const request = { method: 'POST', name, route: '/check', waitsForBrowser: true } as const;
  const checked = await ask<Checked>(transport, request, 'result');
  return { ...checked, message: withName(checked.message, name) };
}
