// The proxy that a tenant has set for a login. The worker speaks to it, so the sandbox never has its password.

import { once } from 'node:events';
import { type Socket, isIP } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { TunnelError, openTunnel } from '../proxies.js';
import { HttpError } from './http.js';

const DEFAULT_PORTS: Record<string, number | undefined> = { 'http:': 80, 'https:': 443 };
const SOCKS = { version: 5, connect: 1, anonymous: 0, password: 2, passwordVersion: 1, success: 0 };
const ADDRESS_TYPE = { ipv4: 1, name: 3, ipv6: 4 };
/** The status of a proxy that wants other credentials. */
const UNAUTHORIZED = 407;
/** Tinyproxy has this one for a wrong password. */
const WRONG_PASSWORD = 401;
/** It never resolves (RFC 6761), so a proxy can be tried without a visit to any site. */
const NOWHERE = { host: 'psp-edge.invalid', port: 443 };
/** A proxy checks the credentials first, and may then take long to give up that name. */
const TRIAL_MS = 3_000;
const CONNECT_TIMEOUT_MS = 10_000;
/** Tells the gateway that no other worker need be tried. */
const UNUSABLE_STATUS = 422;

/** A host without brackets, and its port. */
export interface Endpoint {
  host: string;
  port: number;
}

/** Connects to an endpoint by the worker's rules. The result is undefined if they do not admit it. */
export type Dial = (endpoint: Endpoint, signal: AbortSignal) => Promise<Socket | undefined>;

/** An endpoint as HOST:PORT. */
export function authorityOf({ host, port }: Endpoint): string {
  return isIP(host) === 6 ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Reads exactly this many bytes, and leaves the rest in the socket. */
async function read(socket: Socket, count: number): Promise<Buffer> {
  for (;;) {
    const bytes = socket.read(count) as Buffer | null;
    if (bytes?.length === count) return bytes;
    if (bytes || socket.destroyed) throw new TunnelError('it closed the connection');
    const done = new AbortController();
    const events = ['readable', 'close'].map((event) => once(socket, event, { signal: done.signal }));
    await Promise.race(events).finally(() => done.abort());
  }
}

function withLength(text: string): Buffer {
  const bytes = Buffer.from(text);
  return Buffer.concat([Buffer.from([bytes.length]), bytes]);
}

/** RFC 1928 and 1929. The proxy resolves the name. */
export async function openSocksTunnel(socket: Socket, proxy: URL, { host, port }: Endpoint): Promise<Socket> {
  const methods = proxy.username ? [SOCKS.anonymous, SOCKS.password] : [SOCKS.anonymous];
  socket.write(Buffer.from([SOCKS.version, methods.length, ...methods]));
  const [version, method] = await read(socket, 2);
  if (version !== SOCKS.version) throw new TunnelError('it is no SOCKS5 proxy');
  if (method === SOCKS.password) {
    const credentials = [proxy.username, proxy.password].map(decodeURIComponent).map(withLength);
    socket.write(Buffer.concat([Buffer.from([SOCKS.passwordVersion]), ...credentials]));
    const [, status] = await read(socket, 2);
    if (status !== SOCKS.success) throw new TunnelError('wrong credentials', UNAUTHORIZED);
  } else if (method !== SOCKS.anonymous) {
    throw new TunnelError('no credentials', UNAUTHORIZED);
  }

  const head = Buffer.from([SOCKS.version, SOCKS.connect, 0, ADDRESS_TYPE.name]);
  socket.write(Buffer.concat([head, withLength(host), Buffer.from([port >> 8, port & 0xff])]));
  // Some proxies only close the connection if the site cannot be reached.
  const [, reply, , type] = await read(socket, 4).catch(() => []);
  if (reply !== SOCKS.success) throw new TunnelError('it did not reach the site', 502);
  let addressBytes = type === ADDRESS_TYPE.ipv6 ? 16 : 4;
  if (type === ADDRESS_TYPE.name) addressBytes = (await read(socket, 1)).readUInt8();
  await read(socket, addressBytes + 2);
  return socket;
}

function inWords(code: string): string {
  if (code === 'ABORT_ERR') return 'no response';
  return code.startsWith('HPE_') ? 'it does not speak HTTP. For a SOCKS proxy, write socks5://' : code;
}

/** An HTTP, HTTPS or SOCKS5 proxy. */
export class LoginProxy {
  /** It has the credentials, and is private so that no log can show them. */
  readonly #url: URL;

  constructor(url: URL) {
    this.#url = url;
  }

  /** The proxy in a gateway's offer, if it has one. */
  static of(offered: unknown): LoginProxy | undefined {
    if (!offered) return undefined;
    const { server, username = '', password = '' } = offered as Record<string, string | undefined>;
    const url = new URL(String(server));
    url.username = encodeURIComponent(username);
    url.password = encodeURIComponent(password);
    return new LoginProxy(url);
  }

  /** Whether two browsers would take the same way. */
  static areEqual(one?: LoginProxy, other?: LoginProxy): boolean {
    return one && other ? one.#url.href === other.#url.href : one === other;
  }

  /** Connects to a site through the proxy. */
  async open(site: Endpoint, dial: Dial, signal: AbortSignal): Promise<Socket> {
    return this.#tunnel(await this.#connect(dial, signal), site, signal);
  }

  /** Throws the cause if the proxy cannot be used. A browser would only show that a connection has failed. */
  async verify(dial: Dial): Promise<void> {
    const done = new AbortController();
    try {
      const socket = await this.#connect(dial, AbortSignal.timeout(CONNECT_TIMEOUT_MS));
      await Promise.race([this.#tunnel(socket, NOWHERE, done.signal), sleep(TRIAL_MS)]);
    } catch (error) {
      const { status, code, message } = error as TunnelError & NodeJS.ErrnoException;
      const isRefused = status === UNAUTHORIZED || status === WRONG_PASSWORD;
      if (status !== undefined && !isRefused) return;
      const why = isRefused ? 'it refuses the user name and password' : inWords(code ?? message);
      const server = `${this.#url.protocol}//${this.#url.host}`;
      const advice = 'It stays stored until you give another, or remove it with `setProxy` or `set_proxy`.';
      throw new HttpError(UNUSABLE_STATUS, `Cannot use the login's proxy ${server}: ${why}. ${advice}`);
    } finally {
      done.abort();
    }
  }

  async #connect(dial: Dial, signal: AbortSignal): Promise<Socket> {
    const { hostname, port, protocol } = this.#url;
    const endpoint = { host: hostname.replace(/[[\]]/g, ''), port: Number(port || DEFAULT_PORTS[protocol]) };
    const socket = await dial(endpoint, signal);
    if (!socket) throw new Error("its address is private, and the worker's --allow does not admit it");
    return socket;
  }

  /** The signal closes the connection, also after the tunnel has opened. */
  async #tunnel(socket: Socket, site: Endpoint, signal: AbortSignal): Promise<Socket> {
    signal.addEventListener('abort', () => socket.destroy());
    try {
      signal.throwIfAborted();
      if (this.#url.protocol === 'socks5:') return await openSocksTunnel(socket, this.#url, site);
      return await openTunnel(this.#url, authorityOf(site), socket);
    } catch (error) {
      socket.destroy();
      throw error;
    }
  }
}
