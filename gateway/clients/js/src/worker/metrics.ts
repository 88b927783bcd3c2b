// The worker's metrics and probes.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo, ListenOptions } from 'node:net';
import { PSPError } from '../errors.js';

const MAX_CONNECTIONS = 64;

/** What has happened since the worker started. */
export class Counters {
  readonly starts = { ok: 0, failed: 0 };
  readonly ends = {
    closed: 0,
    idle: 0,
    done: 0,
    lifetime: 0,
    drain: 0,
    lease: 0,
    deleted: 0,
    memory: 0,
    failed: 0,
    proxy: 0,
  };
  egressRefused = 0;
}

/** Why a browser has ended. */
export type EndReason = keyof Counters['ends'];

/** The worker at one moment. */
export interface Status {
  places: number;
  browsers: number;
  draining: boolean;
  connected: boolean;
}

function render({ places, browsers, connected }: Status, { starts, ends, egressRefused }: Counters): string {
  const by = (label: string, counts: Record<string, number>) =>
    Object.entries(counts).map(([value, count]) => `{${label}="${value}"} ${count}`);
  const families: [name: string, help: string, samples: string[]][] = [
    ['psp_worker_places', 'Browsers that this worker can run concurrently.', [` ${places}`]],
    ['psp_worker_browsers', 'Leased browsers.', [` ${browsers}`]],
    ['psp_worker_connected', 'Whether the tunnel to a node is open.', [` ${Number(connected)}`]],
    ['psp_worker_starts_total', 'Browser starts.', by('result', starts)],
    ['psp_worker_ends_total', 'Browsers that have ended.', by('reason', ends)],
    ['psp_worker_egress_refused_total', 'Connections that the egress proxy has refused.', [` ${egressRefused}`]],
  ];
  return families
    .flatMap(([name, help, samples]) => [
      `# HELP ${name} ${help}\n# TYPE ${name} ${name.endsWith('_total') ? 'counter' : 'gauge'}\n`,
      ...samples.map((sample) => `${name}${sample}\n`),
    ])
    .join('');
}

/** Serves /metrics, /readyz and /livez, and returns the port. */
export async function serveMetrics(address: ListenOptions, counters: Counters, status: () => Status): Promise<number> {
  const server = createServer(({ url = '' }, response) => {
    const [[path], now] = [url.split('?'), status()];
    response.setHeader('Content-Type', 'text/plain; version=0.0.4');
    if (path === '/metrics') response.end(render(now, counters));
    else if (path === '/livez' || (path === '/readyz' && now.connected && !now.draining)) response.end('ok\n');
    else if (path === '/readyz') response.writeHead(503).end(now.draining ? 'draining\n' : 'not connected\n');
    else response.writeHead(404).end('Use /metrics, /readyz or /livez.\n');
  });
  server.maxConnections = MAX_CONNECTIONS;
  await once(server.listen(address).unref(), 'listening').catch(({ code }: NodeJS.ErrnoException) => {
    const message = `Cannot listen on ${address.host}:${address.port} (${code}): choose another --listen.`;
    throw new PSPError(message, { code: 'port_taken' });
  });
  return (server.address() as AddressInfo).port;
}
