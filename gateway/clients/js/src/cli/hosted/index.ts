// `psp-edge browser --hosted`: a hosted browser at a local address, which carries files for unchanged tools.

import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import { startCommand } from '../agent-command.js';
import type { BrowserOptions } from '../browser.js';
import { aborted, interruption } from '../signals.js';
import { connect, say } from '../terminal.js';
import { HostedAddress } from './address.js';

/** The options that only a hosted browser has. */
export interface HostedOptions {
  hosted?: boolean;
  downloads?: string;
  create?: boolean;
  allSites?: boolean;
  idleSeconds?: number;
}

/** Runs the command. */
export async function hostedBrowser(name: string, command: string[], options: BrowserOptions & HostedOptions) {
  const { create, allSites, idleSeconds } = options;
  const psp = connect();
  // The browser starts only for a client, but a wrong name or key should fail now.
  if (!create) await psp.status(name);
  const address = new HostedAddress({
    connect: () => psp.connect(name, { create, allSites, idleSeconds }),
    downloadFolder: resolve(options.downloads ?? join(homedir(), 'Downloads')),
    // A command is one program, which may work on a tab through several connections.
    sharesTabs: options.tabs ? options.tabs === 'shared' : command.length > 0,
  });
  const interrupted = aborted(interruption());
  const url = await address.listen(options.port ?? 0);
  say(`The hosted browser of "${name}" is at ${url}. Every program on this machine can read the login there.`);
  let child;
  try {
    if (command.length > 0) child = await startCommand(command, url);
    else console.log(url);
    await Promise.race([interrupted, child?.ended ?? interrupted]);
  } finally {
    process.exitCode = await child?.stop();
    await address.close();
  }
}
