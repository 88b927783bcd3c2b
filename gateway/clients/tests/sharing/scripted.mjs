// A site whose refresh token works once, and a `Driver` with one page of it. They let a test choose each event.

import { randomUUID } from 'node:crypto';
import { textOf } from '../../js/dist/sharing/answers.js';

export const SITE = 'shop.example';

export const storage = (entries, host = SITE) => ({
  cookies: [],
  origins: [{
    origin: `https://${host}`,
    localStorage: Object.entries(entries).map(([name, value]) => ({ name, value })),
  }],
});

export class ScriptedSite {
  /** The tokens that it has got. */
  seen = [];
  logins = 0;
  status = 200;
  /** Members that replace those of the next answers. */
  members = {};

  answer(url, token) {
    this.seen.push(token);
    const body = Buffer.from(JSON.stringify({ refresh: randomUUID(), ...this.members })).toString('base64');
    return { url, status: this.status, headers: [], body };
  }
}

export class ScriptedDriver {
  /** What has happened to the page. */
  events = [];
  isPaused = false;

  constructor(site) {
    this.site = site;
  }

  // The page's script, which a test may replace.
  field = 'refresh';
  token = () => this.entries.refresh;
  store = ({ refresh }) => refresh && this.set({ refresh });
  isLoggedIn = () => true;

  get entries() {
    const { localStorage } = this.state.origins.find(({ origin }) => origin.endsWith(SITE));
    return Object.fromEntries(localStorage.map(({ name, value }) => [name, value]));
  }

  set(entries) {
    const others = this.state.origins.filter(({ origin }) => !origin.endsWith(SITE));
    this.state = { cookies: [], origins: [...others, ...storage({ ...this.entries, ...entries }).origins] };
  }

  /** The page makes its refresh request. `overrides` make it another request. */
  refresh(host = SITE, overrides = {}) {
    const [url, token] = [`https://${host}/refresh`, this.token()];
    return this.agent.handle({
      url, method: 'POST', headers: {}, body: `${this.field}=${token}`, pageHost: host,
      generations: this.agent.generations(),
      isAlive: () => true,
      accepts: () => true,
      advance() {},
      send: async () => this.site.answer(url, token),
      answer: async (answer) => {
        this.answer = answer;
        this.events.push(this.isPaused ? 'paused answer' : 'answer');
        if (answer.status === 200) this.store(JSON.parse(textOf(answer)));
      },
      reload: async () => this.events.push('reload'),
      ...overrides,
    });
  }

  /** The page posts a call of calls.json. The site responds with `members`, and with a token unless they remove it. */
  call(call, members = {}, path = '/api') {
    const [url, token] = [`https://${SITE}${path}`, this.token()];
    const body = JSON.stringify(call).replace('$TOKEN', token).replace('$NONCE', randomUUID());
    const send = async () => this.site.answer(url, token);
    this.site.members = members;
    return this.refresh(SITE, { url, body, send, pass: send });
  }

  async open(state, agent) {
    Object.assign(this, { state, agent });
  }

  async read() {
    return this.state;
  }

  async restore(state, _has, restored) {
    this.state = state;
    this.events.push('restore');
    restored();
  }

  async paused(task) {
    this.isPaused = true;
    await task();
    this.isPaused = false;
  }

  async check() {
    const url = `https://ada:secret@${SITE}/signin;jsessionid=secret?code=secret#secret`;
    return { isLoggedIn: await this.isLoggedIn(), host: SITE, url };
  }

  async logIn() {
    this.site.logins++;
    return { state: storage({ refresh: randomUUID() }), visited: [SITE], refreshed: [] };
  }

  async unload() {}
  async close() {}
}
