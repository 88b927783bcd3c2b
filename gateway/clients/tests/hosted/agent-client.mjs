// A key that uses a login through `mcp` and `fetch` of a real gateway, and keeps all that it is sent.

import assert from 'node:assert/strict';
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';

/** The text of a tool's result. A picture appears as its media type. */
export const textOf = ({ content }) => content.map((part) => part.text ?? part.mimeType).join('\n');

/** The key of a `Caller`, at one login. */
export class AgentClient {
  /** The headers and the body of each response. */
  heard = [];

  constructor({ gateway, key, id }, login) {
    this.key = key;
    this.keyId = id;
    this.address = `${gateway.http}/api/v2/sessions/@${login}`;
    this.headers = { Authorization: `Bearer ${key}` };
  }

  /** An agent with a new key of the tenant. `settings` can choose another role. */
  static async create(tenant, login, settings = {}) {
    return new AgentClient(await tenant.newKey({ role: 'agent', ...settings }), login);
  }

  async #exchange(url, options) {
    const response = await fetch(url, options);
    this.heard.push([...response.headers].join('\n'), await response.clone().text());
    return response;
  }

  /** Returns the gateway's `status` and `json`. The site's status is in the latter. */
  async fetch(url, more = {}) {
    const response = await this.#exchange(`${this.address}/fetch`, {
      method: 'POST',
      headers: { ...this.headers, 'Content-Type': 'application/json' },
      body: JSON.stringify({ url, ...more }),
    });
    return { status: response.status, json: await response.json() };
  }

  /** Connects the official client. `call` returns the text of a success, and `fail` that of an error. */
  async connect(t) {
    const client = new Client({ name: 'test', version: '1' }, { versionNegotiation: { mode: 'auto' } });
    const options = { requestInit: { headers: this.headers }, fetch: (...request) => this.#exchange(...request) };
    await client.connect(new StreamableHTTPClientTransport(new URL(`${this.address}/mcp`), options));
    t.after(() => client.close());
    const used = new Set();
    async function use(name, input, isError) {
      used.add(name);
      const result = await client.callTool({ name, arguments: input });
      assert.equal(result.isError ?? false, isError, `${name}: ${textOf(result).slice(0, 2_000)}`);
      return textOf(result);
    }
    return {
      /** The names of the tools that have been called. */
      used,
      list: async () => (await client.listTools()).tools.map(({ name }) => name),
      call: (name, input = {}) => use(name, input, false),
      fail: (name, input = {}) => use(name, input, true),
    };
  }
}

/** Saves and ends the tenant's one browser. */
export async function endBrowser(tenant) {
  const [running] = (await tenant.ok('GET browsers')).browsers;
  if (running) await tenant.end({ browserId: running.id });
}
