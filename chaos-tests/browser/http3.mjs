// A real browser speaks HTTP/3 with the gateway, and does with it all that a client may.
//
//   PSPD=PROGRAM node http3.mjs
//
// Chromium is told to reach the gateway over QUIC only; a page of the gateway's own origin then calls each endpoint of the API with `fetch`. Each
// answer is as it should be, and came over HTTP/3, as the browser itself says. WebSocket is not carried over HTTP/3 by any browser:
// it goes over TCP, beside the others. Needs Chromium and openssl.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash, X509Certificate } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { chromium } from 'playwright-core';
import { startCluster } from '../../gateway/clients/tests/support/cluster.mjs';
import { cleanup, executablePath, main, say, temporaryFolder } from './cluster.mjs';

/** A certificate for this machine, and the hash by which Chromium is told to trust it. */
async function certificate() {
  const folder = await temporaryFolder();
  const [cert, key] = ['cert.pem', 'key.pem'].map((name) => join(folder, name));
  const subject = ['-subj', '/CN=localhost', '-addext', 'subjectAltName=IP:127.0.0.1'];
  const curve = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1'];
  execFileSync('openssl', ['req', '-x509', ...curve, '-noenc', '-days', '7', ...subject, '-keyout', key, '-out', cert], { stdio: 'ignore' });
  const { publicKey } = new X509Certificate(await readFile(cert));
  const hash = createHash('sha256').update(publicKey.export({ type: 'spki', format: 'der' })).digest('base64');
  return { cert, key, hash };
}

/** Runs in the page: one call, and how the browser made it. */
async function call({ method, path, key, body, headers }) {
  const answer = await fetch(path, {
    method,
    headers: { ...(key && { Authorization: `Bearer ${key}` }), ...(body && { 'Content-Type': 'application/json' }), ...headers },
    body: body && JSON.stringify(body),
  });
  const text = await answer.text();
  const entry = () => performance.getEntriesByType('resource').findLast(({ name }) => new URL(name).pathname === new URL(path, location).pathname);
  // The entry comes a moment after the answer.
  for (let tries = 0; tries < 200 && !entry()?.nextHopProtocol; tries += 1) await new Promise((resolve) => setTimeout(resolve, 5));
  const { nextHopProtocol } = entry() ?? {};
  performance.clearResourceTimings();
  return { status: answer.status, etag: answer.headers.get('etag'), json: text && JSON.parse(text), protocol: nextHopProtocol };
}

/** Runs in the page: subscribes, and waits for the next version. */
function watch({ url, id }) {
  const socket = new WebSocket(url);
  window.next = new Promise((resolve, reject) => {
    socket.onmessage = ({ data }) => JSON.parse(data).type === 'session.updated' && resolve(JSON.parse(data).session.name);
    socket.onerror = () => reject(new Error('the WebSocket failed'));
  });
  return new Promise((resolve) => {
    socket.onopen = () => {
      socket.send(JSON.stringify({ type: 'subscribe', sessionId: id }));
      resolve();
    };
  });
}

async function run() {
  const { cert, key: secret, hash } = await certificate();
  const cluster = await startCluster(3, { args: ['--set', `secrets.tls_certificate=${cert}`, '--set', `secrets.tls_key=${secret}`] });
  cleanup.push(cluster.stop);
  const { host } = new URL(cluster.nodes[0].http);
  const args = ['--no-sandbox', '--disable-dev-shm-usage', '--enable-quic', `--origin-to-force-quic-on=${host}`, `--ignore-certificate-errors-spki-list=${hash}`];
  const browser = await chromium.launch({ executablePath, args });
  cleanup.push(() => browser.close());
  const page = await browser.newPage();
  await page.goto(`https://${host}/`);
  say(`Chromium ${browser.version()} is at https://${host}/`);

  const key = cluster.apiKey;
  let count = 0;
  const ask = async (method, path, status, more = {}) => {
    const answer = await page.evaluate(call, { method, path, key, ...more });
    const what = `${method} ${path}: ${JSON.stringify(answer)}`;
    assert.equal(answer.status, status, what);
    assert.equal(answer.protocol, 'h3', what);
    count += 1;
    return answer;
  };

  assert.ok((await ask('GET', '/', 200)).json.endpoints.sessions);
  assert.equal((await ask('GET', '/health', 200)).json.status, 'healthy');
  const login = { name: 'over quic', cookies: [{ name: 'a', value: 'b', domain: 'example.com', path: '/', expires: 1 }] };
  const made = await ask('POST', '/api/v2/sessions', 201, { body: login });
  const path = `/api/v2/sessions/${made.json.id}`;
  assert.equal((await ask('GET', '/api/v2/sessions', 200)).json.count, 1);
  const read = await ask('GET', path, 200);
  assert.deepEqual([read.json.name, read.etag], ['over quic', '"1.1"']);
  await ask('HEAD', path, 200);
  await ask('GET', path, 304, { headers: { 'If-None-Match': read.etag } });
  assert.equal((await ask('PUT', path, 200, { body: { name: 'put' } })).json.session.name, 'put');
  await ask('PUT', path, 412, { body: { name: 'lost' }, headers: { 'If-Match': read.etag } });
  assert.equal((await ask('GET', `${path}/stats`, 200)).json.cookies.total, 1);
  assert.equal((await ask('POST', `${path}/clean`, 200)).json.removedCookies, 1);
  await ask('POST', `${path}/connect`, 501);
  assert.equal((await ask('GET', '/api/v2/browsers', 200)).json.count, 0);
  await ask('DELETE', '/api/v2/browsers/none', 404);
  await page.evaluate(watch, { url: `wss://${host}/k/${key}/api/v2/ws`, id: made.json.id });
  const patched = await ask('PATCH', path, 200, { body: { name: 'patched' }, headers: { 'Content-Type': 'application/merge-patch+json' } });
  assert.equal(patched.json.session.name, 'patched');
  assert.equal(await page.evaluate('next'), 'patched');
  const large = 'x'.repeat(3_000_000);
  const body = { name: 'large', description: large };
  const old = await ask('POST', '/api/v1/sessions', 201, { body: { name: 'old', cookies: [], localStorage: [{ domain: 'example.com', data: { a: 'b' } }] } });
  assert.equal((await ask('GET', `/api/v1/sessions/${old.json.id}`, 200)).json.localStorage[0].domain, 'example.com');
  const big = await ask('POST', '/api/v2/sessions', 201, { body });
  assert.equal((await ask('GET', `/api/v2/sessions/${big.json.id}`, 200)).json.description.length, large.length);
  assert.equal((await ask('DELETE', path, 200)).json.status, 'deleted');
  await ask('GET', path, 404);
  await ask('GET', '/api/v2/sessions', 401, { key: 'wrong' });
  say(`${count} calls, all over HTTP/3, and a WebSocket beside them`);
}

await main(run);
