// A site whose credentials work once, and a `Driver` with one page of it. It imitates Chromium's side of CDP, so
// a test chooses each request and response, and the whole engine runs.

import { randomUUID } from 'node:crypto';
import { EventEmitter } from 'node:events';
import { splice, within } from '../../js/dist/sharing/states.js';

export const SITE = 'shop.example';

export const storage = (entries, host = SITE) => ({
  cookies: [],
  origins: [{
    origin: `https://${host}`,
    localStorage: Object.entries(entries).map(([name, value]) => ({ name, value })),
  }],
});

export const cookie = (name, value, more = {}) =>
  ({ name, value, domain: SITE, path: '/', expires: -1, httpOnly: true, secure: true, sameSite: 'Lax', ...more });
export const jar = (...cookies) => ({ cookies, origins: [] });

const UUID = /[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}/g;

export class ScriptedSite {
  /** The requests that it has got. */
  requests = [];
  logins = 0;
  rotations = 0;
  /** How often a spent credential has come again. */
  reuses = 0;
  /** The status of the next responses. Any other one than 200 spends nothing. */
  status = 200;
  #spent = new Map();

  /** A new credential. */
  issue() {
    const token = randomUUID();
    this.#spent.set(token, false);
    return token;
  }

  /** Spends the credential in a text. Returns its successor, unless it was spent before. */
  rotate(text) {
    const token = text.match(UUID)?.find((it) => this.#spent.has(it));
    if (this.#spent.get(token)) this.reuses++;
    if (this.#spent.get(token) !== false) return undefined;
    this.#spent.set(token, true);
    this.rotations++;
    return this.issue();
  }

  works = (text) => (text.match(UUID) ?? []).some((it) => this.#spent.get(it) === false);

  /** The response to a request: `status`, `headers`, `json` and `cookies`. A test may replace it. */
  serve = ({ url, headers, body }) => {
    if (this.status !== 200) return { status: this.status };
    const { cookie: cookies = '', ...others } = headers;
    const inCookie = this.rotate(cookies);
    if (cookies) return inCookie ? { cookies: [cookie('sid', inCookie)] } : { status: 401 };
    const refresh = this.rotate(url + body + JSON.stringify(others));
    return refresh ? { json: { refresh_token: refresh,
      access_token: `a${this.rotations}-0123456789abcdef` } } : { status: 400 };
  };
}

export class ScriptedDriver extends EventEmitter {
  /** What has happened to the page. */
  events = [];
  #held = new Map();

  constructor(site) {
    super();
    this.site = site;
  }

  // The page's script, which a test may replace.
  token = () => this.entries.refresh;
  spend = (token) => this.fetch('/api/refresh', { body: `refresh_token=${token}` });
  store = ({ refresh_token: refresh }) => refresh && this.set({ refresh });
  isLoggedIn = () => true;
  signIn = () => storage({ refresh: this.site.issue() });

  get entries() {
    const { localStorage = [] } = this.state.origins.find(({ origin }) => origin === `https://${SITE}`) ?? {};
    return Object.fromEntries(localStorage.map(({ name, value }) => [name, value]));
  }

  /** Changes the localStorage. `undefined` removes an entry. */
  set(entries) {
    const others = this.state.origins.filter(({ origin }) => origin !== `https://${SITE}`);
    const kept = Object.fromEntries(Object.entries({ ...this.entries, ...entries }).filter(([, value]) => value));
    this.state = { ...this.state, origins: [...others, ...storage(kept).origins] };
  }

  setCookies(cookies) {
    const kept = this.state.cookies.filter((old) =>
      !cookies.some((it) => it.name === old.name && it.domain === old.domain));
    const live = cookies.filter(({ expires }) => expires < 0 || expires * 1000 > Date.now());
    this.state = { ...this.state, cookies: [...kept, ...live] };
  }

  /** The work sets the cookies itself. */
  replaceCookies = (...cookies) =>
    this.engine.changeCookies(async () => void (this.state = { ...this.state, cookies }));

  /** The page refreshes, and stores the response. */
  async refresh() {
    const response = await this.spend(this.token());
    if (response.status === 200) this.store(response.json);
    return response;
  }

  /** The page makes a request. The result has status 0 if it is aborted, or if the page is replaced first. */
  fetch(path, { body = '', method = body ? 'POST' : 'GET', headers = {}, type = 'XHR' } = {}) {
    const [requestId, url] = [randomUUID(), new URL(path, `https://${SITE}`).href];
    const request = { url, method, headers: { origin: `https://${SITE}`, ...headers }, body };
    return new Promise((resolve) => {
      this.#held.set(requestId, { request, resolve });
      const shown = { url, method, headers: this.#withCookies(request), postDataEntries: [{ bytes: btoa(body) }] };
      if (this.isHolding) {
        this.emit('Fetch.requestPaused', { requestId, frameId: 'tab', resourceType: type, request: shown });
      }
      else void this.#continue({ requestId });
    });
  }

  goto = (path = '/') => this.fetch(path, { type: 'Document' });

  #withCookies({ url, headers }) {
    const own = this.state.cookies.filter(({ domain }) => domain === new URL(url).hostname);
    return { ...headers, ...(own.length > 0 && { cookie: own.map((it) => `${it.name}=${it.value}`).join('; ') }) };
  }

  async #continue({ requestId, url, postData, headers, interceptResponse }) {
    const held = this.#held.get(requestId);
    if (held.response) return held.resolve(held.response);
    const request = { ...held.request, ...(url && { url }), ...(postData && { body: atob(postData) }) };
    if (headers) request.headers = Object.fromEntries(headers.map(({ name, value }) => [name, value]));
    request.headers = this.#withCookies(request);
    this.site.requests.push(request);
    held.response = { status: 200, headers: {}, json: {}, ...(await this.site.serve(request)) };
    this.setCookies(held.response.cookies ?? []);
    if (!interceptResponse) return held.resolve(held.response);
    const responseHeaders = Object.entries(held.response.headers).map(([name, value]) => ({ name, value }));
    this.emit('Fetch.requestPaused', { requestId, responseStatusCode: held.response.status, responseHeaders });
  }

  #readStorage(sessionId, { id, params: { storageId } }) {
    const { localStorage = [] } = this.state.origins.find(({ origin }) => origin === storageId.securityOrigin) ?? {};
    const message = JSON.stringify({ id, result: { entries: localStorage.map(({ name, value }) => [name, value]) } });
    this.emit('Target.receivedMessageFromTarget', { sessionId, message });
  }

  /** The commands of CDP. */
  async send(method, parameters = {}) {
    const held = this.#held.get(parameters.requestId);
    if (parameters.requestId && !held) throw new Error('Invalid InterceptionId');
    const commands = {
      'Target.getBrowserContexts': () => ({ browserContextIds: ['context'] }),
      'Target.getTargetInfo': () => ({ targetInfo: { browserContextId: 'context' } }),
      'Storage.getCookies': () => ({ cookies: structuredClone(this.state.cookies) }),
      'Storage.setCookies': () =>
        this.setCookies(parameters.cookies.map(({ partitionKey, ...it }) => partitionKey ?? it)),
      'Target.getTargets': () => ({ targetInfos: [{ targetId: 'tab', type: 'page', url: `https://${SITE}/` }] }),
      'Target.attachToTarget': () => ({ sessionId: randomUUID() }),
      'Target.detachFromTarget': () => undefined,
      'Target.sendMessageToTarget': () => this.#readStorage(parameters.sessionId, JSON.parse(parameters.message)),
      'Fetch.enable': () => (this.isHolding = true),
      'Fetch.continueRequest': () => void this.#continue(parameters),
      'Fetch.getResponseBody': () => ({ body: JSON.stringify(held.response.json) }),
      'Fetch.failRequest': () => held.resolve({ status: 0 }),
      'Fetch.fulfillRequest': () => {
        this.events.push('replay');
        held.resolve({ status: parameters.responseCode, json: JSON.parse(atob(parameters.body)) });
      },
    };
    return commands[method]();
  }

  async detach() {
    this.isHolding = false;
  }

  async open(state, engine) {
    this.engine = engine;
    this.state = structuredClone(state);
  }

  async read() {
    return structuredClone(this.state);
  }

  async restore(state, only) {
    this.state = only ? splice(this.state, state, within(only.sites, only.known)) : state;
    this.events.push('restore');
    await this.unload();
  }

  async check() {
    const url = `https://ada:secret@${SITE}/signin;jsessionid=secret?code=secret#secret`;
    return { isLoggedIn: await this.isLoggedIn(), asked: { url: `https://${SITE}/`, headers: {} }, url };
  }

  async logIn() {
    this.site.logins++;
    return { state: await this.signIn(), visited: [SITE], requested: [`https://${SITE}/`], framed: [], ...this.found };
  }

  async unload() {
    for (const { resolve } of this.#held.values()) resolve({ status: 0 });
    this.#held.clear();
  }

  close() {
    return this.unload();
  }
}
