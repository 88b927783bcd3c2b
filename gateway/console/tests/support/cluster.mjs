// A fresh cluster of `pspd dev` behind two proxies, and its API as a program calls it. PSPD names the program.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { startCluster } from '../../../clients/tests/support/cluster.mjs';
import { startProxy } from './proxy.mjs';

export { until } from '../../../../chaos-tests/browser/cluster.mjs';

/** The options of a test that runs only with RARE=1. */
export const RARE = { skip: !process.env.RARE && 'needs RARE=1' };

/** `call(method, path, body)` returns the JSON of a success, and fails otherwise. `call.status` returns any status. */
export function client(base, key) {
  const send = async (method, path, body, more = {}) => {
    const headers = { Authorization: `Bearer ${key}`, 'Content-Type': 'application/json', ...more };
    const signal = AbortSignal.timeout(70_000);
    const answer = await fetch(base + path, { method, headers, body: JSON.stringify(body), signal });
    return { status: answer.status, text: await answer.text() };
  };
  const call = async (method, path, ...more) => {
    const { status, text } = await send(method, path, ...more);
    assert.ok(status < 300, `${method} ${path}: ${status} ${text}`);
    return text ? JSON.parse(text) : undefined;
  };
  return Object.assign(call, { status: async (...request) => (await send(...request)).status });
}

/**
 * Starts `count` nodes in each region, with more arguments and variables of `pspd dev`. `url` leads to the client listeners and
 * `adminUrl` to the admin listeners, both of the first region.
 */
export async function startSite(count, args = [], env = {}) {
  const cluster = await startCluster(count, { args, env });
  const { operator_key: operatorKey } = JSON.parse(await readFile(join(cluster.folder, 'dev.json'), 'utf8'));
  const near = cluster.nodes.slice(0, count);
  const front = await startProxy(
    near.map((node) => node.http),
    'tenant',
  );
  const admin = await startProxy(
    near.map((node) => node.admin),
    'operator',
  );
  return {
    ...cluster,
    operatorKey,
    url: front.url,
    adminUrl: admin.url,
    api: (key) => client(`${front.url}/api/v2`, key),
    operator: client(`${admin.url}/admin/v1`, operatorKey),
    /** Runs a command of `pspd dev`, as in `dev('node', 'kill', '0')`. */
    dev: (...words) => promisify(execFile)(process.env.PSPD, ['dev', ...words, '--data', cluster.folder]),
    async stop() {
      front.stop();
      admin.stop();
      await cluster.stop();
    },
  };
}

/** A login to shop.example with one cookie, which ends in a year unless `cookie` says otherwise. */
export function login(value, cookie = {}) {
  const expires = Math.floor(Date.now() / 1000) + 365 * 86_400;
  const flags = { httpOnly: true, secure: true, sameSite: 'Lax' };
  return { cookies: [{ name: 'sid', value, domain: 'shop.example', path: '/', expires, ...flags, ...cookie }] };
}

/** Reports on a login's present version, as an agent does. Returns that version. */
export async function report(api, name, status) {
  const { version } = await api('GET', `/sessions/@${name}/sites`);
  await api('POST', `/sessions/@${name}/health`, { site: 'shop.example', status, version });
  return version;
}
