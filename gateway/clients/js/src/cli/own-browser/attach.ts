// Attaches Playwright to a person's running browser, through the connection that the person has allowed.

import { randomUUID } from 'node:crypto';
import type { Browser } from 'playwright-core';
import { newest } from '../../playwright.js';
import { step } from '../../tabs.js';
import { LoopbackServer, refuseSocket } from '../loopback.js';
import { unlessCancelled } from '../signals.js';
import { siteAt } from '../sites.js';
import { Connection } from './connection.js';
import { type Person, type Switch, openWithConsent } from './switch.js';

const ATTACH_TIMEOUT_MS = 70_000;

/** A person's browser. */
export interface OwnBrowser {
  browser: Browser;
  connection: Connection;
}

/** Admits one connection, at a secret path: any other program would get the browser without consent. */
function serverOf(connection: Connection, path: string): LoopbackServer {
  let isTaken = false;
  const server: LoopbackServer = new LoopbackServer({
    respond: (_, response) => Promise.resolve(void response.writeHead(404).end()),
    upgrade(request, socket, head) {
      if (isTaken || request.url !== path) return Promise.resolve(refuseSocket(socket, 'Not found.', 404));
      isTaken = true;
      server.sockets.handleUpgrade(request, socket, head, (playwright) => connection.serve(playwright));
      return Promise.resolve();
    },
  });
  return server;
}

/**
 * Runs `use`, and detaches. The browser then closes each private window that `use` has opened. Of the person's tabs,
 * Playwright sees only those of `sites`, and none of another profile or an incognito window.
 */
export async function withOwnBrowser<T>(
  found: Switch,
  { sites = [], ...person }: Person & { sites?: string[] },
  use: (own: OwnBrowser) => Promise<T>,
): Promise<T> {
  const chromium = newest().chromium();
  const socket = await openWithConsent(found, person);
  person.tell('Connected to your browser.');
  const [connection, path] = [new Connection(socket), `/${randomUUID()}`];
  const server = serverOf(connection, path);
  async function attach(): Promise<OwnBrowser> {
    const contexts = await connection.call<{ defaultBrowserContextId?: string }>('Target.getBrowserContexts');
    connection.shows = ({ url = '', browserContextId }) =>
      browserContextId === (contexts.defaultBrowserContextId ?? browserContextId) && sites.includes(siteAt(url));
    const address = `${(await server.listen(0)).replace('http', 'ws')}${path}`;
    const browser = await chromium.connectOverCDP(address, { noDefaults: true, timeout: 0 });
    // Without a listener, Playwright would dismiss the person's dialogs.
    browser.contexts()[0]?.on('dialog', () => undefined);
    return { browser, connection };
  }
  try {
    return await unlessCancelled(step('attach to the browser', ATTACH_TIMEOUT_MS, attach()).then(use), person.signal);
  } finally {
    socket.terminate();
    server.close();
    person.tell(`Disconnected. You can turn off remote debugging at ${found.page}.`);
  }
}
