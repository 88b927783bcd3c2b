// Finds and starts the person's Chrome, Edge or Chromium, always with an empty profile.

import { spawn } from 'node:child_process';
import { accessSync, constants, statSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { homedir, tmpdir } from 'node:os';
import { delimiter, join, resolve } from 'node:path';
import type { Browser, BrowserContext, BrowserContextOptions, LaunchOptions, Page } from 'playwright-core';
import { PSPError } from '../errors.js';
import { INSTALL_CHROMIUM, newest } from '../playwright.js';
import { ignore } from '../tabs.js';

const COMMANDS = ['google-chrome', 'google-chrome-stable', 'microsoft-edge', 'chromium', 'chromium-browser'];
const MAC_APPS = ['Google Chrome', 'Microsoft Edge', 'Chromium'];
const WINDOWS_FILES = [
  'Google/Chrome/Application/chrome.exe', 'Microsoft/Edge/Application/msedge.exe', 'Chromium/Application/chrome.exe',
];
const START_TIMEOUT_MS = 60_000;
const REMOVAL = { recursive: true, force: true, maxRetries: 5 };
/** Removes a folder when its parent process has died. It repeats that, because a browser writes while it ends. */
const CLEANER = `process.stdin.resume().on('close', () => [0, 1000, 3000, 10000].forEach((ms) =>
  setTimeout(() => fs.rm(process.argv[1], ${JSON.stringify(REMOVAL)}, () => {}), ms)))`;

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

function onPath(command: string): string[] {
  return (process.env.PATH ?? '').split(delimiter).filter(Boolean).map((folder) => join(folder, command));
}

/** The path of a program on the PATH. */
export function findCommand(command: string): string | undefined {
  return onPath(command).map((path) => resolve(path)).find(isProgram);
}

function usualPaths(): string[] {
  if (process.platform === 'darwin') {
    const roots = ['/', homedir()];
    return MAC_APPS.flatMap((app) => roots.map((root) => join(root, `Applications/${app}.app/Contents/MacOS/${app}`)));
  }
  if (process.platform !== 'win32') return COMMANDS.flatMap(onPath);
  const roots = ['LOCALAPPDATA', 'PROGRAMFILES', 'PROGRAMFILES(X86)'].flatMap((name) => process.env[name] ?? []);
  return WINDOWS_FILES.flatMap((file) => roots.map((root) => join(root, file)));
}

function noDisplay(): PSPError {
  const message = 'There is no display for a window: check DISPLAY, or run this on a computer with a screen. ' +
    'Agents on this machine get the login from the cluster.';
  return new PSPError(message, { code: 'display_missing' });
}

/** How to start a browser. Throws if Playwright, the browser or a needed display is missing. */
export function launchOptions(wanted: { browser?: string; headless: boolean }): LaunchOptions {
  const { browser = process.env.CHROMIUM, headless } = wanted;
  const chromium = newest().chromium();
  const paths = browser ? [...onPath(browser), resolve(browser)] : [...usualPaths(), chromium.executablePath()];
  const executablePath = paths.find(isProgram);
  if (!executablePath) {
    const fact = browser ? `The browser "${browser}" is no program` : 'No browser was found';
    const advice = 'install Chrome, Edge or Chromium, or give its path with --browser or CHROMIUM';
    const download = browser ? '' : ` \`${INSTALL_CHROMIUM}\` downloads one.`;
    throw new PSPError(`${fact}: ${advice}.${download}`, { code: 'browser_missing' });
  }
  const needsX = !headless && process.platform === 'linux';
  if (needsX && !process.env.DISPLAY && !process.env.WAYLAND_DISPLAY) throw noDisplay();
  return {
    executablePath,
    headless,
    args: needsX && !process.env.DISPLAY ? ['--ozone-platform=wayland'] : [],
    // Playwright turns the sandbox off by default. Chromium has none for root.
    chromiumSandbox: process.getuid?.() !== 0,
    timeout: START_TIMEOUT_MS,
    // The commands save before they close the browser.
    handleSIGINT: false,
    handleSIGTERM: false,
    handleSIGHUP: false,
  };
}

function notStarted({ executablePath }: LaunchOptions, failure: unknown): PSPError {
  const text = String(failure);
  if (/X ?server/i.test(text)) return noDisplay();
  const why = /sandboxing failed|No usable sandbox/i.test(text)
    ? 'its sandbox does not work here. Allow user namespaces, or install the sandbox package of the browser'
    : (/\[err\] (.*)/.exec(text)?.[1] ?? text.split('\n')[0]);
  const message = `${executablePath} did not start: ${why}. --browser names another Chrome, Edge or Chromium.`;
  return new PSPError(message, { code: 'browser_missing' });
}

/** A running browser. */
export interface Started {
  browser: Browser;
  context: BrowserContext;
  /** Ends the browser, and removes its profile. */
  close: () => Promise<void>;
}

/** Prepares a context in which a person or another program acts, too. */
export function shareControl(context: BrowserContext): void {
  // Without a listener, Playwright would dismiss their dialogs.
  context.on('dialog', () => undefined);
  // They see the tab in which Playwright reads storage, and may close it.
  const read = context.storageState.bind(context);
  context.storageState = (options) => read(options).catch(() => read(options)).catch(() => read(options));
}

/** Starts a browser for a person. Its context is in memory, and can still be read when its last window has closed. */
export async function startPrivate(options: LaunchOptions, identity: BrowserContextOptions = {}): Promise<Started> {
  const browser = await newest().chromium().launch(options).catch((failure: unknown) => {
    throw notStarted(options, failure);
  });
  try {
    // The page follows the size of its window.
    const context = await browser.newContext({ ...identity, viewport: null });
    shareControl(context);
    return { browser, context, close: () => browser.close() };
  } catch (failure) {
    await browser.close();
    throw notStarted(options, failure);
  }
}

/** A running browser, and its WebSocket. */
export type Debuggable = Started & { address: URL };

/**
 * Starts a browser for CDP clients. They use the default context, which is on disk. A hosted one takes no extensions,
 * and its profile vanishes with its sandbox.
 */
export async function startDebuggable(
  options: LaunchOptions,
  identity: BrowserContextOptions = {},
  { isHosted = false } = {},
): Promise<Debuggable> {
  const profile = await mkdtemp(join(tmpdir(), 'psp-edge-profile-'));
  const cleaner = isHosted ? undefined : spawn(process.execPath, ['-e', CLEANER, profile], {
    stdio: ['pipe', 'ignore', 'ignore'], detached: true, windowsHide: true,
  });
  let browser: Browser | undefined;
  const close = async () => {
    await browser?.close();
    await rm(profile, REMOVAL);
    cleaner?.kill();
  };
  try {
    const context = await newest().chromium().launchPersistentContext(profile, {
      ...options,
      ...identity,
      // Stagehand works through an extension.
      ignoreDefaultArgs: isHosted ? [] : ['--disable-extensions'],
      args: [
        ...(options.args ?? []),
        ...(isHosted ? [] : ['--enable-unsafe-extension-debugging']),
        '--remote-debugging-port=0',
        // The first request of another client's tab may leave before Playwright has set up that tab.
        ...(identity.userAgent ? [`--user-agent=${identity.userAgent}`] : []),
      ],
    });
    browser = context.browser() as Browser;
    shareControl(context);
    const [port, path] = (await readFile(join(profile, 'DevToolsActivePort'), 'utf8')).split('\n');
    return { browser, context, close, address: new URL(`ws://127.0.0.1:${port}${path}`) };
  } catch (failure) {
    await close();
    throw notStarted(options, failure);
  }
}

/** Gives a new tab's page the keyboard. Chromium leaves it in the address bar, which sends text to a search engine. */
export function focusPage(page: Page): Promise<void> {
  const focus = () => page.bringToFront().catch(ignore);
  page.once('framenavigated', () => void focus());
  return focus();
}

/** Resolves when the last tab of a context has closed, or the browser has ended. */
export function lastTabClosed(context: BrowserContext): Promise<void> {
  return new Promise((done) => {
    const look = () => context.pages().length === 0 && done();
    for (const page of context.pages()) page.once('close', look);
    context.on('page', (page) => page.once('close', look)).once('close', () => done());
  });
}
