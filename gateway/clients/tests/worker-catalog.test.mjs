// The file from which gateways respond to MCP clients without a browser. `UPDATE=1` writes it anew.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { respondTo } from '../js/dist/worker/inside/tools/catalog.js';

const FILE = new URL('../../api/page-tools.json', import.meta.url);
const CLIENT = { name: 'generator', version: '1' };
/** The revisions that begin with `initialize`, the newest first. They have the same results. */
const WITH_HANDSHAKE = ['2025-11-25', '2025-06-18', '2025-03-26'];
const STATELESS = '2026-07-28';

async function resultOf(revision, method, params) {
  const headers = { 'mcp-protocol-version': revision, 'mcp-method': method };
  const { result, error } = await (await respondTo({ jsonrpc: '2.0', id: 1, method, params }, headers)).json();
  assert.equal(error, undefined);
  return [method, result];
}

test('gateway/api/page-tools.json has the results of the present page tools', async () => {
  const _meta = {
    'io.modelcontextprotocol/protocolVersion': STATELESS,
    'io.modelcontextprotocol/clientInfo': CLIENT,
    'io.modelcontextprotocol/clientCapabilities': {},
  };
  const [protocolVersion] = WITH_HANDSHAKE;
  const older = [
    await resultOf(protocolVersion, 'initialize', { protocolVersion, capabilities: {}, clientInfo: CLIENT }),
    await resultOf(protocolVersion, 'ping'),
    await resultOf(protocolVersion, 'tools/list'),
  ];
  const newer = [
    await resultOf(STATELESS, 'server/discover', { _meta }),
    await resultOf(STATELESS, 'tools/list', { _meta }),
  ];
  const catalog = [
    { revisions: WITH_HANDSHAKE, results: Object.fromEntries(older) },
    { revisions: [STATELESS], results: Object.fromEntries(newer) },
  ];
  if (process.env.UPDATE) writeFileSync(FILE, `${JSON.stringify(catalog, null, 2)}\n`);
  assert.deepEqual(JSON.parse(readFileSync(FILE, 'utf8')), catalog, 'Run this test with UPDATE=1.');
});
