// Transfers and `psp-edge browser --hosted`, against a scripted cluster that is old, broken or hostile.

import assert from 'node:assert/strict';
import { on, once } from 'node:events';
import { readFileSync, readdirSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { PSP } from '../js/dist/index.js';
import { WebSocket, WebSocketServer } from '../js/node_modules/ws/wrapper.mjs';
import { start } from './program/commands.mjs';
import { folderWith } from './support/commands.mjs';
import { listen } from './worker/hosting.mjs';

const KEY = 'psp_secret';

/** A node whose browser accepts every command. `serveFile` serves uploads and downloads. */
async function startNode(t, serveFile) {
  const server = createServer((request, response) => {
    if (/loads/.test(request.url)) return serveFile(request, response);
    response.end(JSON.stringify({ browserId: 'b1', browserWSEndpoint: `ws://${request.headers.host}/cdp` }));
  });
  const sockets = new WebSocketServer({ server }).on('connection', (socket) => {
    socket.on('message', (data) => socket.send(JSON.stringify({ id: JSON.parse(data).id, result: {} })));
  });
  const send = (message) => sockets.clients.forEach((it) => it.send(message));
  const emit = (method, params) => send(JSON.stringify({ method, params }));
  return { url: `http://127.0.0.1:${(await listen(t, server)).port}`, emit, send };
}

function connect(nodes, options) {
  return new PSP({ endpoint: nodes.map(({ url }) => url), apiKey: KEY, discovery: false, ...options }).connect('shop');
}

/** A client of the command. `next` returns the parameters of the next message. */
async function joinCommand(t, node) {
  const env = { PSP_ENDPOINT: node.url, PSP_API_KEY: KEY };
  const [url] = await start(t, ['browser', '--hosted', 'shop', '--create'], { env }).says(/^http:.*$/m);
  const client = new WebSocket(url.replace('http', 'ws'));
  await once(client, 'open');
  const messages = on(client, 'message');
  return { client, next: async () => JSON.parse((await messages.next()).value[0]).params };
}

test('an older cluster or worker is named as the cause of a failed upload', async (t) => {
  const file = join(folderWith(t, { file: Buffer.alloc(2 ** 24) }), 'file');
  const refusals = {
    404: { code: 'route_not_found', error: 'No route' },
    400: { code: 'invalid_request', error: 'This browser has no such route.' },
  };
  for (const [status, body] of Object.entries(refusals)) {
    const node = await startNode(t, (_, response) => response.writeHead(Number(status)).end(JSON.stringify(body)));
    await assert.rejects((await connect([node])).upload(file), /too old for uploads/);
  }
});

test('an upload goes whole to the next node', async (t) => {
  const broken = await startNode(t, (request) => request.socket.destroy());
  const echo = await startNode(t, async (request, response) => {
    response.end(JSON.stringify({ path: `${request.url} ${await text(request)}` }));
  });
  const folder = folderWith(t, { 'a&b': 'figures', empty: '' });
  const hosted = await connect([broken, echo]);
  assert.equal(await hosted.upload(join(folder, 'a&b')), '/api/v2/browsers/b1/uploads?name=a%26b figures');
  assert.equal(await hosted.upload(join(folder, 'empty')), '/api/v2/browsers/b1/uploads?name=empty ');
});

test('a cut or stalled download changes no file', async (t) => {
  const node = await startNode(t, ({ url }, response) => {
    response.writeHead(200, { 'Content-Length': 99 }).write('part', () => url.endsWith('cut') && response.destroy());
  });
  const folder = folderWith(t, { report: 'earlier' });
  const hosted = await connect([node], { timeoutMs: 1_000 });
  await assert.rejects(hosted.download('cut', join(folder, 'report')), { code: 'unreachable' });
  await assert.rejects(hosted.download('stalled', join(folder, 'report')), /silent for 1000 ms/);
  await assert.rejects(hosted.download('cut', join(folder, 'report/below')), /Cannot write the download/);
  assert.deepEqual(readdirSync(folder), ['report']);
  assert.equal(readFileSync(join(folder, 'report'), 'utf8'), 'earlier');
});

test('a client of --hosted gets pongs while its upload runs', async (t) => {
  let arrive;
  const upload = new Promise((resolve) => (arrive = resolve));
  const { client, next } = await joinCommand(t, await startNode(t, (_, response) => arrive(response)));
  const files = [join(folderWith(t, { file: 'figures' }), 'file')];
  client.send(JSON.stringify({ id: 1, method: 'DOM.setFileInputFiles', params: { files } }));
  client.send(JSON.stringify({ id: 2, method: 'Browser.getVersion' }));
  const response = await upload;
  client.ping();
  await once(client, 'pong', { signal: globalThis.AbortSignal.timeout(20_000) });
  response.end('{"path":"/uploaded"}');
  await next();
});

test('the browser chooses no path on the machine of --hosted', async (t) => {
  const node = await startNode(t, ({ url }, response) => response.writeHead(url.endsWith('lost') ? 404 : 200).end());
  const { client, next } = await joinCommand(t, node);
  const folder = join(folderWith(t), 'saved');
  const params = { behavior: 'allow', downloadPath: folder };
  client.send(JSON.stringify({ id: 1, method: 'Browser.setDownloadBehavior', params }));
  await next();
  async function download(guid, suggestedFilename) {
    node.emit('Browser.downloadWillBegin', { guid, suggestedFilename });
    await next();
    node.emit('Browser.downloadProgress', { guid, state: 'completed', filePath: '/chosen' });
    return next();
  }

  const names = { '../up': 'up', '..\\back': 'back', '/absolute': 'absolute', '..': 'download', '.profile': 'profile' };
  for (const [suggested, expected] of Object.entries(names)) {
    assert.equal((await download(expected, suggested)).filePath, join(folder, expected));
  }
  // Neither of these reaches the client, whose next message is that of the download below.
  node.emit('Browser.downloadWillBegin', { guid: '../id', suggestedFilename: 'name' });
  node.send('{"method":"Browser.downloadProgress","params":{"state":"completed","filePath":"/chosen","x":NaN}}');
  assert.deepEqual(await download('lost', 'name'), { guid: 'lost', state: 'canceled' });
  assert.deepEqual(readdirSync(folder).sort(), Object.values(names).sort());
  assert.deepEqual(readdirSync(join(folder, '..')), ['saved']);

  // Playwright and Puppeteer would send this data back.
  node.emit('Input.dragIntercepted', { data: { items: [], files: ['/chosen'] } });
  assert.deepEqual(await next(), { data: { items: [] } });
});
