// The command after `--` of `psp-edge browser`.

import { once } from 'node:events';
import { constants } from 'node:os';
import { spawn } from 'cross-spawn';
import { invalid, members } from '../errors.js';
import { START_WAIT_MS } from './cdp-address.js';

/** How long a command has between SIGTERM and SIGKILL. */
const COMMAND_GRACE_MS = 5_000;

/** The variables as the user has set them. The Python package changes some to start this program. */
function originalEnvironment(): NodeJS.ProcessEnv {
  const { PSP_EDGE_ORIGINAL_ENV = '{}', ...env } = process.env;
  for (const [name, value] of Object.entries(members(PSP_EDGE_ORIGINAL_ENV))) {
    env[name] = typeof value === 'string' ? value : undefined;
  }
  return env;
}

/** Starts a command on this process's input and output. `ended` has its exit code, as a shell reports it. */
export async function startCommand(command: string[], url: string) {
  const [program = '', ...rest] = command.map((word) => word.replaceAll('{cdp}', url));
  const env = {
    // The command starts before the browser, and @playwright/mcp would give up sooner than the address does.
    PLAYWRIGHT_MCP_CDP_TIMEOUT: String(2 * START_WAIT_MS),
    ...originalEnvironment(),
    PSP_CDP_URL: url,
    // An agent with a key could read every other login.
    PSP_ENDPOINT: process.env.PSP_ENDPOINT?.replace(/\/k\/[^/,]*/g, ''),
    PSP_API_KEY: undefined,
    PSP_OPERATOR_KEY: undefined,
  };
  const child = spawn(program, rest, { stdio: 'inherit', env });
  await once(child, 'spawn').catch(({ code }: NodeJS.ErrnoException) => {
    throw invalid(`Cannot run "${program}" (${code}). After the name, give -- and an installed command.`);
  });
  const ended = new Promise<number>((resolve) => {
    child.once('exit', (code, signal) => resolve(code ?? 128 + constants.signals[signal ?? 'SIGKILL']));
    child.on('error', () => resolve(1));
  });
  const stop = () => {
    child.kill();
    setTimeout(() => child.kill('SIGKILL'), COMMAND_GRACE_MS).unref();
    return ended;
  };
  return { ended, stop };
}
