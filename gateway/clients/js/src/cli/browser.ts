// `psp-edge browser`: a logged-in browser for CDP clients, by itself or for as long as a command runs.

import type { CDPSession, LaunchOptions } from 'playwright-core';
import { hasCode } from '../errors.js';
import { bounded, ignore } from '../tabs.js';
import { startCommand } from './agent-command.js';
import { CdpAddress } from './cdp-address.js';
import { type Started, launchOptions, startDebuggable } from './chromium.js';
import { type KeepOptions, KeptLogin } from './kept-login.js';
import { aborted, interruption } from './signals.js';
import { TabGroups, tabsOf } from './tab-groups.js';
import { say } from './terminal.js';

/** How long a client that closes the browser waits for the save. */
const CLOSE_WAIT_MS = 10_000;

/** The options of the command. */
export interface BrowserOptions extends KeepOptions {
  port?: number;
  headed?: boolean;
  tabs?: 'own' | 'shared';
}

interface Serving {
  launch: LaunchOptions;
  tabs: BrowserOptions['tabs'];
  signal: AbortSignal;
  onReady: () => void;
}

/** Without a window, Chromium has dropped its session cookies. That must not be saved as a logout. */
async function endWithLastTab({ browser }: Started, session: CDPSession): Promise<void> {
  session.on('Target.targetDestroyed', ({ targetId }) => {
    tabsOf(session).then((tabs) => (tabs.every((id) => id === targetId) ? browser.close() : undefined)).catch(ignore);
  });
  await session.send('Target.setDiscoverTargets', { discover: true, filter: [{ type: 'page' }] });
}

/** Keeps the browser behind an address until the signal aborts. */
async function serve(login: KeptLogin, address: CdpAddress, { launch, tabs, signal, onReady }: Serving): Promise<void> {
  address.problem = login.problem?.message;
  if (address.problem) say(`${address.problem} Waiting for that.`);
  await login.awaitLogin(signal);
  address.problem = undefined;
  const started = await startDebuggable(launch, login.identity);
  try {
    const session = await started.browser.newBrowserCDPSession();
    await endWithLastTab(started, session);
    await login.run(started, signal, async ({ save, settle }) => {
      const onClose = () =>
        bounded(save(), CLOSE_WAIT_MS).catch(({ message }: Error) => say(`warning: Not saved yet. ${message}`));
      const groups = tabs === 'own' ? new TabGroups(started.address, session) : undefined;
      address.upstream = { ...started, session, groups, settle, onClose };
      onReady();
      await aborted(signal);
      // A client that has stopped answering would hold up the tab in which the login is read.
      address.close();
    });
  } finally {
    await started.close();
  }
}

/** Runs the command. */
export async function browser(name: string, command: string[], options: BrowserOptions): Promise<void> {
  const launch = launchOptions({ browser: options.browser, headless: !options.headed });
  const login = await KeptLogin.load(name, options, { mayBeFree: true });
  const [address, end] = [new CdpAddress(), new AbortController()];
  const url = await address.listen(options.port ?? 0);
  void aborted(interruption()).then(() => end.abort());
  const onReady = () => {
    say(`The browser of "${name}" is at ${url}. Every program on this machine can read the login there.`);
    if (command.length === 0) console.log(url);
  };
  let child;
  try {
    // It starts first, because an MCP client waits only briefly for its server.
    if (command.length > 0) child = await startCommand(command, url);
    void child?.ended.then(() => end.abort());
    // A command is one program, which may work on a tab through several connections.
    const tabs = options.tabs ?? (command.length > 0 ? 'shared' : 'own');
    await serve(login, address, { launch, tabs, signal: end.signal, onReady });
  } catch (error) {
    // The end came before the browser was ready, so there is nothing to save.
    if (!hasCode(error, 'cancelled')) throw error;
  } finally {
    address.close();
    process.exitCode = await child?.stop();
  }
}
