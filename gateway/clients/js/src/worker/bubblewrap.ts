// The command that makes a sandbox: new namespaces, no network, no root, and only a bounded /tmp to write to.

import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { chownSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { SANDBOX_COMMAND } from './command.js';
import type { Installation } from './installation.js';
import { libraryPath } from './libraries.js';
import { SOCKETS, SOCKET_FOLDER } from './messages.js';

const NOBODY = 65_534;
/** Libraries, fonts, and the tools that a browser's start script calls. Not /usr/local or /usr/src. */
const SYSTEM = [
  '/usr/bin', '/usr/lib', '/usr/lib64', '/usr/share', '/usr/local/share/fonts', '/bin', '/lib', '/lib64',
  '/etc/alternatives', '/etc/chromium.d', '/etc/fonts', '/etc/ld.so.cache', '/var/cache/fontconfig',
];
const POLICY_FOLDERS = ['/etc/chromium', '/etc/opt/chrome', '/etc/opt/chrome_for_testing', '/etc/opt/edge'];
const POLICY_PATH = 'policies/managed/psp-edge.json';
/** Where a sandbox finds the browser's policies. */
export const POLICY_FILE = `${POLICY_FOLDERS[0]}/${POLICY_PATH}`;
/** Turns off what the browser would send or store without a page asking for it. */
const POLICIES = {
  AutofillAddressEnabled: false,
  AutofillCreditCardEnabled: false,
  BrowserNetworkTimeQueriesEnabled: false,
  BrowserSignin: 0,
  ComponentUpdatesEnabled: false,
  DefaultSearchProviderEnabled: false,
  PasswordLeakDetectionEnabled: false,
  PasswordManagerEnabled: false,
};
/** No tab opens a file of the sandbox, such as the profile's cookies. */
const BLOCKED_URLS = ['file://*'];
const NODE_FLAGS = ['--max-semi-space-size=2'];

const isBelow = (path: string, folders: string[]) => folders.some((folder) => path.startsWith(`${folder}/`));
const readOnly = (path: string) => ['--ro-bind', path, path];

/** The outermost folder above a path that other users cannot enter. */
function closedAbove(path: string): string | undefined {
  const parent = dirname(path);
  if (parent === path) return undefined;
  return closedAbove(parent) ?? (statSync(parent).mode & 0o001 ? undefined : parent);
}

/**
 * A command prefix for a root worker that is installed where nobody else can read, such as /root. In a mount namespace
 * of its own, it replaces the closed folders with open ones that have only these paths, and then gives up root.
 */
function reveal(bubblewrap: string, paths: string[]): string[] {
  const closed = new Set(paths.flatMap((path) => closedAbove(path) ?? []));
  if (closed.size === 0) return [];
  return [
    bubblewrap, '--die-with-parent', '--unshare-pid', '--dev-bind', '/', '/',
    ...[...closed].flatMap((folder) => ['--tmpfs', folder]),
    ...paths.filter(closedAbove).flatMap((path) => ['--dir', dirname(path), ...readOnly(path)]),
    // For root, bubblewrap's own `--proc` masks some paths, and the sandbox could then mount no /proc.
    'unshare', '--mount-proc', 'setpriv', `--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups', '--inh-caps=-all',
  ];
}

/** Starts the engine in a new sandbox. `folder` has the worker's sockets, and may be removed once the engine runs. */
export function spawnSandbox(installation: Installation, folder: string): ChildProcessWithoutNullStreams {
  const { bubblewrap, program, playwright, browser, paths, authorities, memoryBytes } = installation;
  const policies = join(folder, 'policies.json');
  writeFileSync(policies, JSON.stringify({ ...POLICIES, URLBlocklist: BLOCKED_URLS, CACertificates: authorities }));
  const covered = [...SYSTEM, ...paths.values()];
  const mounts = [...new Set(paths.values())].filter((path) => !isBelow(path, covered));
  const links = [...paths].filter(([path, real]) => path !== real && !isBelow(path, covered));
  const isRoot = process.getuid?.() === 0;
  const own = [folder, policies, ...SOCKETS.map((name) => join(folder, name))];
  if (isRoot) for (const path of own.toReversed()) chownSync(path, NOBODY, NOBODY);
  const prefix = isRoot ? reveal(bubblewrap, [bubblewrap, folder, ...mounts]) : [];
  const libraries = libraryPath();
  const [command = '', ...words] = [
    ...prefix,
    bubblewrap, '--unshare-all', '--unshare-user', '--die-with-parent', '--new-session', '--cap-drop', 'ALL',
    '--hostname', 'hosted-browser', '--proc', '/proc', '--dev', '/dev',
    '--size', String(memoryBytes / 2), '--tmpfs', '/tmp',
    ...SYSTEM.flatMap((path) => ['--ro-bind-try', path, path]),
    ...mounts.flatMap(readOnly),
    ...links.flatMap(([path, real]) => ['--symlink', real, path]),
    ...SOCKETS.flatMap((name) => ['--ro-bind', join(folder, name), join(SOCKET_FOLDER, name)]),
    ...POLICY_FOLDERS.flatMap((path) => ['--ro-bind', policies, join(path, POLICY_PATH)]),
    // Both are in memory, and have no size limit.
    '--remount-ro', '/dev', '--remount-ro', '/', '--chdir', '/',
    ...(libraries ? ['--setenv', 'LD_LIBRARY_PATH', libraries] : []),
    process.execPath, ...NODE_FLAGS, program, SANDBOX_COMMAND, browser,
  ];
  return spawn(command, words, {
    cwd: '/',
    // `--clearenv` is not enough: the sandbox can read the environment of bubblewrap itself.
    env: { PATH: '/usr/bin:/bin', HOME: '/tmp', LANG: 'C.UTF-8', PSP_EDGE_PLAYWRIGHT: playwright },
    // A Ctrl-C must reach only the worker, which saves first.
    detached: true,
    ...(isRoot && prefix.length === 0 && { uid: NOBODY, gid: NOBODY }),
  });
}
