// The MCP server on standard input and output. The SDK serves the revision with which the client begins.

import { McpServer } from '@modelcontextprotocol/server';
import { serveStdio } from '@modelcontextprotocol/server/stdio';
import type { PSP } from '../../client.js';
import { connect, say } from '../terminal.js';
import { LoginRequests } from './requests.js';
import { registerTools } from './tools.js';

const INSTRUCTIONS = 'PSP Edge stores the logins of browsers. These tools neither browse nor show cookies or tokens. ' +
  'If a site has logged you out, call login_status, report_lost_login, request_login and wait_for_login in turn.';

/** Serves until the client closes the input or sends a signal. Windows that are still open close without a save. */
export async function serve(version: string): Promise<void> {
  let client: PSP | undefined;
  const psp = () => (client ??= connect());
  const requests = new LoginRequests(psp);
  const connection = serveStdio(() => {
    const server = new McpServer({ name: 'psp-edge', version }, { instructions: INSTRUCTIONS });
    registerTools(server, psp, requests);
    return server;
  }, { onerror: (error) => say(`warning: ${error.message}`) });
  await new Promise((resolve) => {
    process.stdin.once('end', resolve).once('close', resolve);
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, resolve);
  });
  await Promise.all([connection.close(), requests.close()]);
  // Requests to a silent cluster would keep the process for minutes.
  process.exit();
}
