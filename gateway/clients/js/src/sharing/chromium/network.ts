// Holds the requests of contexts, through one CDP session with their browser.
//
// Unlike a route of Playwright, it sees redirects, workers and a popup's first request, leaves the HTTP cache on, and
// comes after the user's own routes: a mocked request never gets here.

import { bounded, ignore } from '../../tabs.js';
import type { Cookie } from '../../types.js';
import type { Adapter, Cdp, SiteRequest } from '../adapter.js';
import type { Exchange, Reply } from '../exchange.js';
import type { OriginSource } from '../origins.js';
import type { Jar } from '../updates.js';
import { Frames } from './frames.js';
import { sightOf } from './sight.js';
import { shownIn, storageIn } from './storage.js';
import { Tunnel } from './tunnel.js';

/** Chromium reports `fetch` as XHR, and older ones do not. */
const SCRIPT_TYPES = ['XHR', 'Fetch'];
const MAX_REDIRECTS = 256;

interface Paused {
  requestId: string;
  redirectedRequestId?: string;
  frameId: string;
  resourceType: string;
  request: { url: string; method: string; headers: Record<string, string>; postDataEntries?: { bytes?: string }[] };
  responseStatusCode?: number;
  responseErrorReason?: string;
  responseHeaders?: { name: string; value: string }[];
}

type Partition = { topLevelSite: string; hasCrossSiteAncestor: boolean };
type PlaywrightCookie = Cookie & { partitionKey?: string; _crHasCrossSiteAncestor?: boolean };

function fromChromium(cookie: Cookie & { partitionKey?: Partition }): PlaywrightCookie {
  const { name, value, domain, path, expires, httpOnly, secure, sameSite = 'Lax', partitionKey: key } = cookie;
  const partition = key && { partitionKey: key.topLevelSite, _crHasCrossSiteAncestor: key.hasCrossSiteAncestor };
  return { name, value, domain, path, expires, httpOnly, secure, sameSite, ...partition };
}

function toChromium(cookie: PlaywrightCookie): object {
  const { name, value, domain, path, expires, httpOnly, secure, sameSite, partitionKey: topLevelSite } = cookie;
  const partitionKey = topLevelSite && { topLevelSite, hasCrossSiteAncestor: cookie._crHasCrossSiteAncestor ?? true };
  return { name, value, domain, path, expires, httpOnly, secure, sameSite, partitionKey };
}

function headersOf(pairs: [string, string][]): Record<string, string> {
  return Object.fromEntries(pairs.map(([name, value]) => [name.toLowerCase(), value]));
}

/** What `Fetch.continueRequest` needs for the parts of a request that have changed. The browser adds the cookies. */
function overrides(request: SiteRequest, changed = request): object {
  const headers = Object.entries(changed.headers).filter(([name]) => name !== 'cookie');
  return {
    ...(changed.url !== request.url && { url: changed.url }),
    ...(changed.body !== request.body && { postData: Buffer.from(changed.body, 'latin1').toString('base64') }),
    ...(changed.headers !== request.headers && { headers: headers.map(([name, value]) => ({ name, value })) }),
  };
}

/** One context whose requests are held. */
export interface Tap extends Jar, Pick<OriginSource, 'readShown'> {
  /** The URLs of the workers that can run without a tab. */
  workers(): Promise<string[]>;
  /** Holds all requests to these cookie domains, not only navigations and those of scripts. */
  widen(domains: string[]): Promise<void>;
  cancelled(url: string, body?: string): void;
  close(): Promise<void>;
}

interface Member {
  handle(exchange: Exchange): unknown;
  domains: string[];
}

interface Sent {
  request: SiteRequest;
  member: Member;
  resolve(response?: Paused): void;
}

/** A session with the whole browser. If the adapter has a tab for that, the session ends with the tab. */
async function connect(adapter: Adapter): Promise<{ cdp: Cdp; owner: Cdp }> {
  const [direct, tab] = await Promise.all([adapter.connect(), adapter.connectToTab?.()]);
  if (!tab) return { cdp: direct, owner: direct };
  const { targetInfo } = (await direct.send('Target.getTargetInfo')) as { targetInfo: { targetId: string } };
  const tunnel = await Tunnel.open(tab, targetInfo.targetId).catch(ignore);
  await (tunnel ? direct : tab).detach();
  return tunnel ? { cdp: tunnel, owner: tab } : { cdp: direct, owner: direct };
}

const networks = new WeakMap<object, Network>();

export class Network {
  readonly #browser: object;
  readonly #session: Promise<{ owner: Cdp; cdp: Cdp; frames: Frames }>;
  readonly #members = new Map<string, Member>();
  /** The requests whose responses are awaited, by their ids. */
  readonly #sent = new Map<string, Sent>();
  /** The requests that sign in or out and were redirected. */
  readonly #signIns = new Set<string>();
  #users = 0;
  #enabled = '';

  private constructor(adapter: Adapter) {
    this.#browser = adapter.browser;
    this.#session = connect(adapter).then(({ cdp, owner }) => {
      const frames = new Frames(cdp);
      cdp.on('Fetch.requestPaused', (paused: Paused) => void this.#route(paused, frames));
      return { owner, cdp, frames };
    });
  }

  /** Passes the requests of the marked context to `handle`. It holds for documents that load afterwards. */
  static async tap(adapter: Adapter, mark: Cookie, handle: Member['handle']): Promise<Tap> {
    const network = networks.get(adapter.browser) ?? new Network(adapter);
    networks.set(adapter.browser, network);
    network.#users++;
    return bounded(network.#join(mark, { handle, domains: [] })).catch(async (error: unknown) => {
      await network.#leave();
      throw error;
    });
  }

  async #join(mark: Cookie, member: Member): Promise<Tap> {
    const { cdp, frames } = await this.#session;
    const id = await frames.idOf(mark);
    const inContext = id ? { browserContextId: id } : {};
    this.#members.set(id, member);
    await this.#enable();
    const own = () => [...this.#sent.values()].filter((sent) => sent.member === member);
    return {
      cookies: async () =>
        ((await bounded(cdp.send('Storage.getCookies', inContext))) as { cookies: [] }).cookies.map(fromChromium),
      setCookies: async (cookies) =>
        void (await bounded(cdp.send('Storage.setCookies', { ...inContext, cookies: cookies.map(toChromium) }))),
      storage: async (origins) => storageIn(cdp, await frames.documentsOf(id), origins),
      readShown: async (origins) => shownIn(cdp, await bounded(frames.runningIn(id)), origins),
      workers: async () =>
        (await bounded(frames.runningIn(id))).filter(({ type }) => type !== 'page').map(({ url }) => url),
      sight: (tab, moment) => sightOf(cdp, tab, moment),
      widen: (domains) => {
        member.domains = domains;
        return this.#enable().catch(ignore);
      },
      cancelled: (url, body) => {
        const alike = own().filter(({ request }) => request.url === url && request.body === (body ?? request.body));
        // Of several, the browser does not say which. Their turn then ends by its bound.
        if (alike.length === 1) alike[0]?.resolve();
      },
      close: async () => {
        if (this.#members.get(id) === member) this.#members.delete(id);
        for (const sent of own()) sent.resolve();
        await this.#leave();
      },
    };
  }

  async #leave(): Promise<void> {
    if (--this.#users > 0) return;
    networks.delete(this.#browser);
    await bounded(this.#session.then(({ owner }) => owner.detach())).catch(ignore);
  }

  async #enable(): Promise<void> {
    const domains = [...new Set([...this.#members.values()].flatMap((member) => member.domains))].sort();
    const wide = domains.flatMap((domain) => ['/', ':'].map((end) => `*://${domain.replace(/^\./, '*')}${end}*`));
    const patterns = [
      ...['Document', ...SCRIPT_TYPES].map((resourceType) => ({ resourceType })),
      ...wide.map((urlPattern) => ({ urlPattern })),
    ];
    if (this.#enabled === JSON.stringify(patterns)) return;
    this.#enabled = JSON.stringify(patterns);
    await (await this.#session).cdp.send('Fetch.enable', { patterns });
  }

  /** Returns whether the request still exists. */
  async #command(method: string, requestId: string, parameters: object = {}): Promise<boolean> {
    return (await this.#session).cdp.send(`Fetch.${method}`, { requestId, ...parameters })
      .then(() => true, () => false);
  }

  async #route(paused: Paused, frames: Frames): Promise<void> {
    const { requestId, request, frameId } = paused;
    const isResponse = paused.responseStatusCode !== undefined || paused.responseErrorReason !== undefined;
    const sent = isResponse ? this.#sent.get(requestId) : undefined;
    if (sent) return sent.resolve(paused);
    const isHeld = !isResponse && request.url.startsWith('http');
    const context = isHeld ? await frames.contextOf(frameId) : undefined;
    const member = context === undefined ? undefined : this.#members.get(context);
    const tab = paused.resourceType === 'Document' && frames.tabs.has(frameId) ? frameId : undefined;
    if (member) member.handle(Object.assign(this.#exchange(paused, member), { tab, frame: frameId }));
    else await this.#command('continueRequest', requestId);
  }

  #exchange({ requestId, redirectedRequestId = '', resourceType, request: raw }: Paused, member: Member) {
    const chunks = (raw.postDataEntries ?? []).map(({ bytes = '' }) => Buffer.from(bytes, 'base64').toString('latin1'));
    const headers = headersOf(Object.entries(raw.headers));
    const request = { url: raw.url, method: raw.method, headers, body: chunks.join('') };
    const command = async (method: string, parameters?: object) =>
      void (await this.#command(method, requestId, parameters));
    const abort = () => command('failRequest', { errorReason: 'Aborted' });
    const exchange: Exchange = {
      request,
      kind: resourceType === 'Document' ? 'document' : SCRIPT_TYPES.includes(resourceType) ? 'script' : 'other',
      isRedirect: redirectedRequestId !== '',
      changesUser: this.#signIns.delete(redirectedRequestId),
      pass: (changed) => command('continueRequest', overrides(request, changed)),
      send: async (changed) => {
        const response = await new Promise<Paused | undefined>((resolve) => {
          this.#sent.set(requestId, { request, member, resolve });
          void this.#command('continueRequest', requestId, { ...overrides(request, changed), interceptResponse: true })
            .then((exists) => exists || resolve(undefined));
        });
        this.#sent.delete(requestId);
        exchange.hasFailed = (response?.responseErrorReason ?? 'Aborted') !== 'Aborted';
        if (response?.responseErrorReason !== undefined) await command('continueRequest');
        if (!response || response.responseErrorReason !== undefined) return undefined;
        const reply = this.#reply(response, abort);
        if (exchange.changesUser && reply.headers.location && this.#signIns.size < MAX_REDIRECTS) {
          this.#signIns.add(requestId);
        }
        return reply;
      },
      replay: ({ status: responseCode, headers: responseHeaders, body }) =>
        command('fulfillRequest', { responseCode, responseHeaders, body }),
      abort,
    };
    return exchange;
  }

  #reply({ requestId, responseStatusCode: status = 0, responseHeaders = [] }: Paused, abort: Reply['abort']): Reply {
    return {
      status,
      headers: headersOf(responseHeaders.map(({ name, value }) => [name, value])),
      body: async () => {
        const reading = bounded((await this.#session).cdp.send('Fetch.getResponseBody', { requestId }));
        const { body = '', base64Encoded } =
          ((await reading.catch(ignore)) ?? {}) as { body?: string; base64Encoded?: true };
        return base64Encoded ? body : Buffer.from(body).toString('base64');
      },
      pass: async () => void (await this.#command('continueRequest', requestId)),
      abort,
    };
  }
}
