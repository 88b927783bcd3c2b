// A running application, and what it has counted.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { until } from '../../../../../chaos-tests/browser/cluster.mjs';

/** The one account of every application. */
export const [USER, PASSWORD] = ['alice', 'correct-horse-battery'];

/** What the `start` of an application gets. `stop` ends everything that was started through it. */
export class Site {
  folder = mkdtempSync(join(tmpdir(), 'apps-'));
  /** A file with one line for each login and each accepted write. Programs find it in the variable EVENTS. */
  #events = join(this.folder, 'events');
  #endings = [];
  /** The origin of the application. */
  url;
  /** Set by `health.mjs`: after so many seconds without use, the application must end a session. */
  idleSeconds;
  /** `reset` ends each connection, `503` refuses each request, and `api` only those of scripts. */
  outage;
  /** Set by `health.mjs`, for an application that `isTranslated`: `de`, or else it is in English. */
  language = 'en';
  /** Set by `health.mjs`, for an application that `admitsGuests`: guests can read its pages. */
  isPublic = false;
  /** Set by `chrome.mjs`: the provider asks a browser with a session for no password, even if it needs consent. */
  remembersUser = false;
  /** Set by `fetch.mjs`, for `express-oidc`: the seconds for which an access token lasts. */
  accessSeconds;
  /** A function that responds to a request in place of the application, and returns whether it has. */
  gate;
  /** Set by the application: ends all its sessions, as an administrator would. */
  logOut;
  /** Filled by `oidc.mjs`: each refresh token that the provider has received, as often as it was sent. */
  refreshTokens = [];

  /** `settings` has some of the fields above. With the key and certificate in `tls`, `serve` uses HTTPS. */
  static async start(app, settings = {}) {
    const site = Object.assign(new Site(), settings);
    site.resetCounts();
    try {
      await app.start(site);
    } catch (error) {
      await site.stop();
      throw error;
    }
    return site;
  }

  recordLogin() {
    appendFileSync(this.#events, 'login\n');
  }

  /** `place` is the workspace or the record that the write has changed. */
  recordWrite(id, place = '') {
    appendFileSync(this.#events, `write ${id} ${place}\n`);
  }

  resetCounts() {
    writeFileSync(this.#events, '');
  }

  /** The number of logins, the id of each accepted write, as often as it was accepted, and the place of each id. */
  counts() {
    const lines = readFileSync(this.#events, 'utf8').split('\n');
    const writes = lines.filter((line) => line.startsWith('write ')).map((line) => line.split(' '));
    return {
      logins: lines.filter((line) => line === 'login').length,
      writes: writes.map(([, id]) => id),
      places: new Map(writes.map(([, id, place]) => [id, place])),
    };
  }

  /** Makes a server listen on a free port, and returns the port. */
  async listen(server) {
    const emit = server.emit.bind(server);
    server.emit = (event, ...args) => (event === 'request' && this.#refuses(...args)) || emit(event, ...args);
    await once(server.listen(0, '127.0.0.1'), 'listening');
    this.#endings.push(() => server.close().closeAllConnections?.());
    return server.address().port;
  }

  #refuses(request, response) {
    if (this.gate?.(request, response)) return true;
    if (!this.outage || (this.outage === 'api' && request.headers['sec-fetch-dest'] !== 'empty')) return false;
    if (this.outage === 'reset') request.socket.destroy();
    else response.writeHead(503, { 'Content-Type': 'text/html' }).end('<h1>Service unavailable</h1>');
    return true;
  }

  /** Starts the application's HTTP server, without a handler, and sets `url`. */
  async serve() {
    const server = this.tls ? https.createServer(this.tls) : http.createServer();
    this.url = `${this.tls ? 'https' : 'http'}://localhost:${await this.listen(server)}`;
    return server;
  }

  /**
   * Starts the application as a program. `commandFor` gets the address that it must listen on, and may be async. `url`
   * is set before that call.
   */
  async spawn(commandFor, env) {
    const placeholder = await this.serve();
    const { port } = placeholder.address();
    // A program needs a proxy to have an outage.
    if (this.idleSeconds) await this.#serveProxy(port);
    const [program, ...args] = await commandFor(`127.0.0.1:${port}`);
    await once(placeholder.close(), 'close');
    const own = { EVENTS: this.#events, SITE_LANGUAGE: this.language, SITE_IS_PUBLIC: this.isPublic ? '1' : '' };
    const options = { cwd: this.folder, env: { ...process.env, ...own, ...env } };
    const child = spawn(program, args, { ...options, stdio: ['ignore', 'ignore', 'inherit'] });
    const ended = once(child, 'exit');
    this.#endings.push(() => child.kill() && ended);
    await until(`${program} listens`, async () => {
      if (child.exitCode !== null) return true;
      const socket = connect(port, '127.0.0.1');
      await once(socket, 'connect');
      return socket.destroy();
    });
    if (child.exitCode !== null) throw new Error(`${program} ended with ${child.exitCode}`);
  }

  async #serveProxy(port) {
    (await this.serve()).on('request', (request, response) => {
      const { method, url: path, headers } = request;
      const pass = (reply) => reply.pipe(response.writeHead(reply.statusCode, reply.rawHeaders));
      const forward = http.request({ host: '127.0.0.1', port, method, path, headers, agent: false }, pass);
      request.pipe(forward.on('error', () => response.destroy()));
    });
  }

  async stop() {
    for (const end of this.#endings.reverse()) await end();
    rmSync(this.folder, { recursive: true, force: true });
  }
}
