// The command that the MCP server gives a person on Windows.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checked, commandFor } from '../js/dist/cli/mcp/command.js';

test('it begins with the call operator, which cmd.exe refuses, but does not call npx with it', (t) => {
  const { platform } = process;
  t.after(() => Object.defineProperty(process, 'platform', { value: platform }));
  Object.defineProperty(process, 'platform', { value: 'win32' });
  assert.equal(commandFor(checked({ name: 'shop', url: 'https://shop.example/?a&b' })),
    "& { npx --no psp-edge login --sites 'shop.example' 'shop' 'https://shop.example/?a&b' }");
});
