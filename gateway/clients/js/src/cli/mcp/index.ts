// The command `mcp`.

import type { Command } from 'commander';

/** Adds the command to the program. */
export function register(program: Command): void {
  program.command('mcp')
    .description('Serve MCP on standard input and output: tools for logins, none of which returns a stored value')
    .action(async () => (await import('./server.js')).serve(program.version() ?? ''));
}
