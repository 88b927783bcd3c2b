// Finds the debugging switch of a person's running Chrome or Edge, and connects to it with their consent.
// The switch serves no HTTP routes, and the browser asks the person about each WebSocket.

import { once } from 'node:events';
import { statSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { type IncomingMessage, get } from 'node:http';
import { homedir } from 'node:os';
import { join } from 'node:path';
import { WebSocket } from 'ws';
import { PSPError, invalid } from '../../errors.js';
import { variable } from '../../profiles.js';
import { ignore } from '../../tabs.js';
import { SOCKET_OPTIONS } from '../cdp-relay.js';
import { cancelled } from '../signals.js';

const CONSENT_MINUTES = 5;
const PROBE_TIMEOUT_MS = 5_000;
const BROWSER_PATH = '/devtools/browser';
/** Each browser's user data folder, below the platform's folder for settings. */
const FOLDERS = new Map([
  ['chrome', { linux: 'google-chrome', darwin: 'Google/Chrome', win32: 'Google/Chrome/User Data' }],
  ['edge', { linux: 'microsoft-edge', darwin: 'Microsoft Edge', win32: 'Microsoft/Edge/User Data' }],
  ['chromium', { linux: 'chromium', darwin: 'Chromium', win32: 'Chromium/User Data' }],
]);

/** The switch of one browser. */
export interface Switch {
  /** Its WebSocket. */
  address: URL;
  /** The page on which the person turns it on and off. */
  page: string;
}

const pageOf = (browser: string) => `${browser === 'edge' ? 'edge' : 'chrome'}://inspect/#remote-debugging`;

function folderOf(browser: string): string {
  const folders = FOLDERS.get(browser);
  if (!folders) {
    if (statSync(browser, { throwIfNoEntry: false })?.isDirectory()) return browser;
    throw invalid(`The browser "${browser}" is unknown: use chrome, edge, chromium, or a user data folder.`);
  }
  const home = homedir();
  if (process.platform === 'darwin') return join(home, 'Library/Application Support', folders.darwin);
  if (process.platform === 'win32') return join(variable('LOCALAPPDATA') ?? join(home, 'AppData/Local'), folders.win32);
  return join(variable('CHROME_CONFIG_HOME') ?? variable('XDG_CONFIG_HOME') ?? join(home, '.config'), folders.linux);
}

function switchedOff(fact: string, page: string): PSPError {
  const advice = `Start the browser, turn on remote debugging at ${page}, and run this again.`;
  return new PSPError(`${fact}. ${advice}`, { code: 'browser_missing' });
}

/** The switch of a browser, given by its name or its user data folder. The browser may have ended since. */
export async function switchOf(browser: string): Promise<Switch> {
  const [folder, page] = [folderOf(browser), pageOf(browser)];
  const text = await readFile(join(folder, 'DevToolsActivePort'), 'utf8').catch(() => '');
  const [, port, path] = /^(\d+)\s+(\/devtools\/browser[\w/-]*)/.exec(text) ?? [];
  const address = `ws://127.0.0.1:${port}${path}`;
  if (!URL.canParse(address)) throw switchedOff(`No debugging port was found in ${folder}`, page);
  return { address: new URL(address), page };
}

/** The switch at a CDP address on this machine; undefined for a plain debugging port, and for any other address. */
export async function switchAt(given: string): Promise<Switch | undefined> {
  if (!URL.canParse(given)) return undefined;
  const { protocol, host, hostname, pathname } = new URL(given);
  const isSocket = protocol === 'ws:' && pathname.startsWith(BROWSER_PATH);
  const isPort = protocol === 'http:' && pathname === '/';
  if (!['127.0.0.1', 'localhost', '[::1]'].includes(hostname) || !(isSocket || isPort)) return undefined;
  const request = get(`http://${host}/json/version`, { agent: false, signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
  const [response] = (await once(request.on('error', ignore), 'response').catch(() => [])) as IncomingMessage[];
  request.destroy();
  if (response?.statusCode !== 404) return undefined;
  return { address: new URL(isSocket ? given : `ws://${host}${BROWSER_PATH}`), page: pageOf('chrome') };
}

function notConnected({ address, page }: Switch, { code, name, message }: NodeJS.ErrnoException): PSPError {
  if (name === 'AbortError' || message.endsWith(' 403')) {
    const when = name === 'AbortError' ? ` within ${CONSENT_MINUTES} minutes` : '';
    const text = `You did not allow remote debugging${when}, so nothing was saved. Run this again, and click Allow.`;
    return new PSPError(text, { code: 'login_unfinished' });
  }
  return switchedOff(`No browser accepts debugging at ${address.host} (${code ?? message})`, page);
}

/** How a command talks to the person. */
export interface Person {
  tell: (text: string) => void;
  /** Aborts when the person cancels the command. */
  signal?: AbortSignal;
}

/** Opens the WebSocket, once, and waits for the person to allow that. */
export async function openWithConsent(found: Switch, { tell, signal }: Person): Promise<WebSocket> {
  if (signal?.aborted) throw cancelled();
  const socket = new WebSocket(found.address, {
    ...SOCKET_OPTIONS,
    // The request is sent only if a browser listens: the file with the port outlasts its browser.
    finishRequest: (request) => request.end(() => tell('Click Allow in your browser, to permit remote debugging.')),
  }).on('error', ignore);
  const abort = () => socket.terminate();
  signal?.addEventListener('abort', abort);
  try {
    await once(socket, 'open', { signal: AbortSignal.timeout(CONSENT_MINUTES * 60_000) });
    return socket;
  } catch (failure) {
    abort();
    throw signal?.aborted ? cancelled() : notConnected(found, failure as Error);
  } finally {
    signal?.removeEventListener('abort', abort);
  }
}
