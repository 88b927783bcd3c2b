// The official MCP clients, with their default settings. Each knows only an address and a bearer key.
//
// Each gives the `revision` of MCP that it has negotiated, the names of the `tools`, `callTool` and `close`.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';
import { installed } from './install.mjs';

const PYTHON_CLIENT = fileURLToPath(new URL('mcp_client.py', import.meta.url));

async function connectTypeScript(address, key) {
  const client = new Client({ name: 'test', version: '1' });
  const requestInit = { headers: { Authorization: `Bearer ${key}` } };
  await client.connect(new StreamableHTTPClientTransport(new URL(address), { requestInit }));
  return {
    revision: client.getNegotiatedProtocolVersion(),
    tools: (await client.listTools()).tools.map(({ name }) => name),
    callTool: (name, input) => client.callTool({ name, arguments: input }),
    close: () => client.close(),
  };
}

async function connectPython(address, key) {
  const child = spawn(installed('mcp', 'venv/bin/python'), [PYTHON_CLIENT, address], {
    env: { ...process.env, PSP_API_KEY: key },
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const exited = once(child, 'exit');
  // `next` reports a client that has ended.
  child.stdin.on('error', () => {});
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  async function next() {
    const { done, value } = await lines.next();
    if (done) throw new Error(`The Python client has ended with ${(await exited)[0]}`);
    return JSON.parse(value);
  }
  return {
    ...(await next()),
    callTool(name, input) {
      child.stdin.write(`${JSON.stringify({ name, arguments: input })}\n`);
      return next();
    },
    async close() {
      child.stdin.end();
      await exited;
    },
  };
}

/** By the names of `PACKAGES`. Python's needs the set of packages `mcp`. */
export const MCP_CLIENTS = { js: connectTypeScript, python: connectPython };
