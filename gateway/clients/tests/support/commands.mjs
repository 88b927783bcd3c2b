// Runs the commands for files of both programs, and stands between them and a node.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer, text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';

/** How each program is called. */
export const PROGRAMS = {
  'psp-edge': [process.execPath, fileURLToPath(new URL('../../js/dist/cli/main.js', import.meta.url))],
  pspd: [process.env.PSPD, 'session'],
};

/** Runs a command. The promise has its `child`, and gives its exit code and output. */
export function command(program, args, env, input = '') {
  const [path, ...first] = PROGRAMS[program];
  const child = spawn(path, [...first, ...args], { env: { ...process.env, ...env }, timeout: 900_000 });
  child.stdin.on('error', () => {}).end(input);
  const ended = Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')])
    .then(([stdout, stderr, [code]]) => ({ code, stdout, stderr, output: stderr + stdout }));
  return Object.assign(ended, { child });
}

/** A storage state with one cookie. */
export function stateWith(value, domain = 'shop.example') {
  const cookie = { name: 'sid', value, domain, path: '/', expires: -1, httpOnly: true, secure: true, sameSite: 'Lax' };
  return { cookies: [cookie], origins: [] };
}

/** A folder with these files, which ends with the test. An object is written as JSON. */
export function folderWith(t, files = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'clients-files-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  for (const [file, content] of Object.entries(files)) {
    const isRaw = typeof content === 'string' || Buffer.isBuffer(content);
    writeFileSync(join(folder, file), isRaw ? content : JSON.stringify(content));
  }
  return folder;
}

/** The JSON of each visible file of a folder. */
export function contentsOf(folder) {
  const files = readdirSync(folder).filter((file) => !file.startsWith('.'));
  return Object.fromEntries(files.map((file) => [file, JSON.parse(readFileSync(join(folder, file), 'utf8'))]));
}

/**
 * Starts a proxy for a node, and returns its address. `handle(request, pass)` returns `{status, headers, body}`, as
 * `pass()` does, or nothing to break the connection.
 */
export async function proxyFor(t, node, handle) {
  const ofContent = (headers) => Object.fromEntries([...headers].filter(([name]) =>
    !/^(host|connection|keep-alive|expect|content-length|.*-encoding|psp-leader)$/.test(name)));
  const server = createServer(async (request, response) => {
    const sent = await buffer(request).catch(() => undefined);
    const pass = async () => {
      const headers = ofContent(Object.entries(request.headers));
      const body = sent.length > 0 ? sent : undefined;
      const answer = await fetch(node + request.url, { method: request.method, headers, body });
      return { status: answer.status, headers: ofContent(answer.headers), body: await answer.text() };
    };
    const answer = sent && (await handle(request, pass));
    if (answer) response.writeHead(answer.status, answer.headers).end(answer.body);
    else response.destroy();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}
