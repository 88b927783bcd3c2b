// Starts the sandbox's Chromium, if possible before it is needed.

import { writeFileSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { BrowserContextOptions, CDPSession, LaunchOptions } from 'playwright-core';
import { type Debuggable, type Started, launchOptions, startDebuggable, startPrivate } from '../../cli/chromium.js';
import { openWindow, tabsOf } from '../../cli/tab-groups.js';
import { readIdentity } from '../../identity.js';
import type { Identity } from '../../types.js';
import { DOWNLOAD_FOLDER } from './downloads.js';
import { notify } from './outside.js';

const STEP_TIMEOUT_MS = 30_000;
/** Some components update in spite of the policy. The console would show their host as one that the login needs. */
const NO_UPDATES = '--component-updater=url-source=about:blank';
const FLAGS = ['--disable-gpu', NO_UPDATES];
/** Pages that Chromium loads in advance for each window's address bar. They take 55 MiB, and nobody sees them. */
const UNUSED_FEATURES = 'WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup';
/** A second `--disable-features` would replace Playwright's own list, so this script extends that. */
const START_SCRIPT = `#!/bin/sh
for flag; do
  case $flag in --disable-features=*) flag=$flag,${UNUSED_FEATURES} ;; esac
  set -- "$@" "$flag"
  shift
done
exec "$HOSTED_BROWSER" "$@"
`;
const START_SCRIPT_PATH = '/tmp/hosted-chromium';

/** A browser for agents. */
export interface Launched extends Debuggable {
  /** With the whole browser. It discovers pages. */
  session: CDPSession;
  /** A tab that no client gets. Chromium drops its session cookies with its last tab. */
  anchorTab: string;
  /** An empty tab for the first group. */
  spareTab?: string;
  /** What it was started with, and what its pages see. */
  identity: { given: Identity; actual: Identity };
}

/** Whether a browser looks as it would if it were started for this identity. */
function fits({ identity: { given, actual } }: Launched, wanted: Identity): boolean {
  const parts = Object.keys({ ...given, ...wanted }) as (keyof Identity)[];
  return parts.every((part) => isDeepStrictEqual(wanted[part], given[part] ?? actual[part]));
}

/** Starts browsers behind the egress proxy. */
export class Launcher {
  /** The variables from before the store's password is among them, which the browser must not have. */
  readonly #env = { ...process.env };
  #launched?: Promise<Launched>;

  constructor(private readonly browser: string, private readonly proxy: string) {
    writeFileSync(START_SCRIPT_PATH, START_SCRIPT, { mode: 0o500, flag: 'wx' });
  }

  /** The agents' browser. A prestarted one with another identity is replaced. */
  forAgents(identity: Identity): Promise<Launched> {
    return (this.#launched = Promise.resolve(this.#launched).then(async (earlier) => {
      if (earlier?.browser.isConnected() && fits(earlier, identity)) return earlier;
      return (await Promise.all([this.#launch(identity), earlier?.close()]))[0];
    }));
  }

  /** A browser without a debugging port, for a check or a person. Its minutes begin now. */
  async withoutClients(identity: BrowserContextOptions = {}): Promise<Started> {
    const started = await startPrivate(this.#options(identity), identity);
    notify({ type: 'ready' });
    return started;
  }

  /** Playwright's emulation misses a popup's first request and some workers, so the process gets the identity, too. */
  #options({ locale, timezoneId }: BrowserContextOptions): LaunchOptions {
    return {
      ...launchOptions({ browser: START_SCRIPT_PATH, headless: true }),
      args: [...FLAGS, ...(locale ? [`--accept-lang=${locale}`] : [])],
      env: { ...this.#env, HOSTED_BROWSER: this.browser, TZ: timezoneId ?? 'UTC' },
      proxy: { server: `socks5://${this.proxy}`, bypass: '<-loopback>' },
      downloadsPath: DOWNLOAD_FOLDER,
    };
  }

  async #launch(given: Identity): Promise<Launched> {
    const started = await startDebuggable(this.#options(given), given, { isHosted: true });
    const session = await started.browser.newBrowserCDPSession();
    await session.send('Target.setDiscoverTargets', { discover: true, filter: [{ type: 'page' }] });
    const [anchorTab = ''] = await tabsOf(session);
    const [actual = {}, spareTab] =
      await Promise.all([readIdentity(started.context, STEP_TIMEOUT_MS), openWindow(session)]);
    return { ...started, session, anchorTab, spareTab, identity: { given, actual } };
  }
}
