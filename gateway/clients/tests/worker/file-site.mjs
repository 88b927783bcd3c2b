// A site that takes files and offers one, and keeps their checksums.

import { createHash, randomBytes } from 'node:crypto';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { listen } from './hosting.mjs';

const PAGE = `<!doctype html><title>Files</title><link rel="icon" href="data:,">
<p><label>Invoice <input type="file" multiple onchange="send(files)"></label></p>
<p><a href="/report.bin">Report</a> <output></output></p>
<div style="position: fixed; top: 200px; left: 0; width: 200px; height: 200px"
  ondragover="event.preventDefault()" ondrop="event.preventDefault(); send(event.dataTransfer.files)"></div>
<script>
async function send(files) {
  for (const file of [...files]) {
    const response = await fetch('/files/' + encodeURIComponent(file.name), { method: 'POST', body: file });
    document.querySelector('output').value = await response.text();
  }
}
</script>`;

export const checksum = (bytes) => createHash('sha256').update(bytes).digest('hex');

/** `received` has the checksum of each uploaded file by its name, and `offered` is that of report.bin. */
export async function startFileSite(t, bytes) {
  const report = randomBytes(bytes);
  const received = {};
  const server = createServer(async (request, response) => {
    if (request.method === 'POST') {
      received[decodeURIComponent(request.url.slice('/files/'.length))] = checksum(await buffer(request));
      response.end('Received');
    } else if (request.url === '/report.bin') {
      response.setHeader('Content-Disposition', 'attachment; filename=report.bin').end(report);
    } else {
      response.setHeader('Content-Type', 'text/html; charset=utf-8').end(PAGE);
    }
  });
  const { port } = await listen(t, server);
  return { url: `http://shop.localhost:${port}`, received, offered: checksum(report) };
}
