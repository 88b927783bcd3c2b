// The sandbox's ways to the worker.

import { once } from 'node:events';
import { type AddressInfo, type Socket, connect, createServer } from 'node:net';
import { newest } from '../../playwright.js';
import { SessionApi } from '../../sharing/api.js';
import { ignore } from '../../tabs.js';
import { Transport } from '../../transport.js';
import { AllowedHosts } from '../allowed-hosts.js';
import { splice } from '../http.js';
import { LOGIN_NAME, type Notice, SOCKET_FOLDER, type SocketName } from '../messages.js';

/** A copy of the list that the worker enforces. */
export const allowedHosts = new AllowedHosts();

/** Tells the worker. Node.js writes to this pipe synchronously, so the process may exit next. */
export function notify(notice: Notice): void {
  process.stdout.write(`${JSON.stringify(notice)}\n`);
}

/** Connects to a socket of the worker. */
export function dial(name: SocketName): Socket {
  return connect(`${SOCKET_FOLDER}/${name}`);
}

/** Offers a socket of the worker on the sandbox's loopback, and returns HOST:PORT. */
export async function bridge(name: SocketName): Promise<string> {
  const server = createServer({ noDelay: true }, (client) => splice(client, dial(name)));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** The routes of the leased login. */
export function leasedSession(): SessionApi {
  return new SessionApi({
    transport: new Transport({}),
    playwrightVersion: () => newest().version,
    warn: ignore,
  }, LOGIN_NAME);
}
