// What a gateway does for page tools and `fetch`, in front of a browser of the scripted gateway.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';
import { Client as OlderClient } from '@modelcontextprotocol/sdk/client/index.js';
import { StreamableHTTPClientTransport as OlderTransport } from '@modelcontextprotocol/sdk/client/streamableHttp.js';
import { listen } from './hosting.mjs';
import { groupOf } from './scripted-gateway.mjs';

export const LOGIN_URL = 'https://console.example/logins/shop';
const CATALOG = JSON.parse(readFileSync(new URL('../../../api/page-tools.json', import.meta.url), 'utf8'));

/** The response to any message but a tool call. */
function fromCatalog({ id, method, params }, revision) {
  const { revisions, results } = CATALOG.find((entry) => entry.revisions.includes(revision)) ?? CATALOG[0];
  if (!Object.hasOwn(results, method)) return { jsonrpc: '2.0', id, error: { code: -32601, message: 'Not found' } };
  const isKnown = method === 'initialize' && revisions.includes(params.protocolVersion);
  return {
    jsonrpc: '2.0',
    id,
    result: { ...results[method], ...(isKnown && { protocolVersion: params.protocolVersion }) },
  };
}

/** An agent with a key of its own. `heard` has all that it was sent, and `log` the gateway's log. */
export function agentAt(browser, key) {
  const [heard, log] = [[], []];

  async function relay(route, body, headers) {
    const options = { 'psp-options': JSON.stringify({ loginUrl: LOGIN_URL }) };
    const reply = await browser.send(`POST /groups/${groupOf(key)}/${route}`, body, { ...headers, ...options });
    assert.equal(reply.status, 200, reply.text);
    heard.push(reply.text, JSON.stringify(reply.headers));
    log.push(JSON.parse(reply.headers['psp-activity']));
    return { ...reply, status: Number(reply.headers['psp-status']) };
  }

  async function serveMcp(request, response) {
    if (request.method !== 'POST') return response.writeHead(405).end();
    const message = JSON.parse(await text(request));
    if (message.id === undefined) return response.writeHead(202).end();
    const headers = Object.fromEntries(Object.entries(request.headers).filter(([name]) => name.startsWith('mcp-')));
    const { status, json } =
      message.method === 'tools/call'
        ? await relay('mcp', message, headers)
        : { status: 200, json: fromCatalog(message, headers['mcp-protocol-version']) };
    response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(json));
  }

  /** Connects an official client. `call` returns the text of a success, and `fail` that of an error. */
  async function connect(t, revision = '2026-07-28') {
    const server = createServer((...exchange) => serveMcp(...exchange).catch((error) => exchange[1].end(`${error}`)));
    const url = new URL(`http://127.0.0.1:${(await listen(t, server)).port}/mcp`);
    const [about, isOlder] = [{ name: 'test', version: '1' }, revision === '2025-11-25'];
    const client = isOlder ? new OlderClient(about) : new Client(about, { versionNegotiation: { mode: 'auto' } });
    const transport = isOlder ? new OlderTransport(url) : new StreamableHTTPClientTransport(url);
    await client.connect(transport);
    t.after(() => client.close());
    assert.equal(isOlder ? transport.protocolVersion : client.getNegotiatedProtocolVersion(), revision);
    async function textOf(name, input, isError) {
      const result = await client.callTool({ name, arguments: input });
      assert.equal(result.isError ?? false, isError, JSON.stringify(result).slice(0, 2_000));
      return result.content.map((part) => part.text ?? part.mimeType).join('\n');
    }
    return {
      client,
      call: (name, input = {}) => textOf(name, input, false),
      fail: (name, input = {}) => textOf(name, input, true),
    };
  }

  return { heard, log, connect, fetch: (url, more) => relay('fetch', { url, ...more }) };
}

/** The ref of an element in a snapshot, as for `button "Buy"`. */
export function refOf(snapshot, element) {
  const line = snapshot.split('\n').find((it) => it.includes(element));
  return /\[ref=(\w+)]/.exec(line)?.[1] ?? assert.fail(`no ${element} in ${snapshot}`);
}
