// Runs programs as a user would, with Chromium as the browser of every tool, and without any tool's telemetry.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The folder gateway/clients. */
export const CLIENTS = fileURLToPath(new URL('../..', import.meta.url));
const LIMIT_MS = 180_000;

const which = (name) => execFileSync('sh', ['-c', `command -v ${name}`], { encoding: 'utf8' }).trim();
const chromium = join(CLIENTS, 'tests/support/chromium');

/** What every program and this process get. */
const SETTINGS = {
  REAL_CHROMIUM: process.env.CHROMIUM ?? which('chromium'),
  CHROMIUM: chromium,
  SE_BROWSER_PATH: chromium,
  SE_OFFLINE: 'true',
  SE_AVOID_STATS: 'true',
  ANONYMIZED_TELEMETRY: 'false',
  BROWSER_USE_CLOUD_SYNC: 'false',
  BROWSER_USE_NO_UPDATE_CHECK: 'true',
  BROWSER_USE_VERSION_CHECK: 'false',
  BROWSER_USE_DISABLE_EXTENSIONS: 'true',
  BROWSER_USE_HEADLESS: 'true',
  OTEL_SDK_DISABLED: 'true',
  PIP_DISABLE_PIP_VERSION_CHECK: '1',
  npm_config_audit: 'false',
  npm_config_fund: 'false',
  npm_config_prefer_offline: 'true',
};
Object.assign(process.env, SETTINGS);

/** Returns what a command prints, and fails if the command does. Processes that it leaves behind are ended. */
export async function run([program, ...options], { cwd, env }) {
  const inherited = { ...process.env, NODE_TEST_CONTEXT: undefined, BROWSER_USE_CONFIG_DIR: join(cwd, '.browser-use') };
  const stdio = ['ignore', 'pipe', 'pipe'];
  const child = spawn(program, options, { cwd, env: { ...inherited, ...env }, stdio, detached: true });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk));
  const endGroup = () => {
    try {
      process.kill(-child.pid, 'SIGKILL');
    } catch {
      // Nothing was left.
    }
  };
  const limit = setTimeout(endGroup, LIMIT_MS).unref();
  child.once('exit', endGroup);
  const [code, signal] = await once(child, 'close');
  limit.close();
  if (code !== 0) throw new Error(`${program} ${options.join(' ')} ended with ${code ?? signal}:\n${output}`);
  return output;
}
