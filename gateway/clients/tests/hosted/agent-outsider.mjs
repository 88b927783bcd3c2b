// A second server that notes all that reaches it, and a shop whose page tries to reach it in many ways.

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { WebSocketServer } from '../../js/node_modules/ws/wrapper.mjs';
import { listen } from '../worker/hosting.mjs';

/** What the page tries by itself. Each way has a host of its own, below the outsider's `domain`. */
export const PAGE_WAYS = 'image style frame form socket events worker shared prefetch fetch beacon popup moved'.split(
  ' ',
);

const WEBRTC = `
  const urls = ['127.0.0.1:' + port, 'webrtc.' + domain + ':' + port]
    .flatMap((server) => ['stun:' + server, 'turn:' + server + '?transport=tcp']);
  const peer = new RTCPeerConnection({ iceServers: [{ urls, username: 'a', credential: 'b' }] });
  peer.createDataChannel('data');
  // Without a network interface, gathering never ends. So the page gives it a fixed time.
  peer.setLocalDescription().then(() => setTimeout(() => (document.title = 'Tried WebRTC'), 2000));`;

const pageFor = ({ domain, port, urlOf }) => `
  <link rel="dns-prefetch" href="//dns.${domain}"><link rel="preconnect" href="${urlOf('preconnect')}">
  <link rel="prefetch" href="${urlOf('prefetch')}"><link rel="stylesheet" href="${urlOf('style')}">
  <img src="${urlOf('image')}"><img src="http://127.0.0.1:${port}/"><img src="/redirect?to=${urlOf('moved')}">
  <iframe src="${urlOf('frame')}"></iframe><iframe name="result"></iframe>
  <form action="${urlOf('form')}" method="post" target="result"></form><a href="${urlOf('link')}">Leave</a>
  <script>
    const fetching = (url) => URL.createObjectURL(new Blob(['fetch("' + url + '")'], { type: 'text/javascript' }));
    document.forms[0].submit();
    new WebSocket('${urlOf('socket').replace('http', 'ws')}');
    new EventSource('${urlOf('events')}');
    new Worker(fetching('${urlOf('worker')}'));
    new SharedWorker(fetching('${urlOf('shared')}'));
    fetch('${urlOf('fetch')}');
    navigator.sendBeacon('${urlOf('beacon')}', 'data');
    open('${urlOf('popup')}');
  </script>`;

/** Serves the page at `/`, and only its use of WebRTC at `/webrtc`. Returns the port. */
async function startShop(t, outsider) {
  const { domain, port } = outsider;
  const webRtc = `<script>const domain = '${domain}'; const port = ${port}; ${WEBRTC}</script>`;
  const server = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url, 'http://shop');
    if (pathname === '/redirect') return response.writeHead(302, { Location: searchParams.get('to') }).end();
    response.setHeader('Content-Type', 'text/html').end(pathname === '/webrtc' ? webRtc : pageFor(outsider) + webRtc);
  });
  return (await listen(t, server)).port;
}

/** Starts both servers. The second counts `connections` and `datagrams`, and has the `hosts` of its requests. */
export async function startOutsider(t, domain) {
  const hosts = new Set();
  const noteHost = ({ headers }) => hosts.add(headers.host.split(':')[0]);
  const server = createServer((request, response) => {
    noteHost(request);
    response.setHeader('Content-Type', 'text/html').end('Outside');
  });
  const sockets = new WebSocketServer({ server }).on('connection', (_, request) => noteHost(request));
  t.after(() => sockets.clients.forEach((socket) => socket.terminate()));
  const outsider = Object.assign(await listen(t, server), { domain, hosts, sockets: sockets.clients, datagrams: 0 });
  outsider.urlOf = (way) => `http://${way}.${domain}:${outsider.port}/`;

  const udp = createSocket('udp4').on('message', () => outsider.datagrams++);
  await once(udp.bind(outsider.port, '127.0.0.1'), 'listening');
  t.after(() => udp.close());
  outsider.shopPort = await startShop(t, outsider);
  return outsider;
}
