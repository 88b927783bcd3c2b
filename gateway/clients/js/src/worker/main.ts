// `psp-edge worker`: runs hosted browsers for a cluster. docs/design/browsers.md explains the parts.

import { once } from 'node:events';
import { availableParallelism, networkInterfaces, totalmem } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { aborted, interruption } from '../cli/signals.js';
import { say } from '../cli/terminal.js';
import { policyOf } from './addresses.js';
import { Cluster } from './cluster.js';
import type { WorkerOptions } from './command.js';
import { dialer } from './egress.js';
import { warnOfMissingFonts } from './fonts.js';
import { jsonServer } from './http.js';
import { findInstallation } from './installation.js';
import { Counters, serveMetrics } from './metrics.js';
import { resolverFor } from './names.js';
import { Places } from './places.js';
import { Sandbox } from './sandbox.js';
import { selfTest } from './self-test.js';
import { Spares } from './spares.js';
import { Tunnel } from './tunnel.js';

const BROWSERS_PER_CPU = 4;
/** Few browsers come near their limit. */
const BYTES_PER_BROWSER = 2 ** 30;
/** Lets the last responses leave the tunnel. */
const EXIT_GRACE_MS = 100;

function defaultPlaces(): number {
  const byMemory = Math.min(totalmem(), process.constrainedMemory() || Infinity) / BYTES_PER_BROWSER;
  return Math.max(1, Math.floor(Math.min(byMemory, BROWSERS_PER_CPU * availableParallelism())));
}

async function check(options: WorkerOptions): Promise<void> {
  const sandbox = new Sandbox(findInstallation(options));
  await selfTest(sandbox).finally(() => sandbox.kill('The test is over.'));
  console.log('This machine can isolate browsers.');
}

/** Runs the command. */
export async function worker(options: WorkerOptions): Promise<void> {
  const own = Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => address));
  const dial = dialer(policyOf(options.allow ?? [], own), resolverFor(options.allow ?? []));
  await warnOfMissingFonts();
  if (options.check) return check(options);
  const [cluster, installation, counters] = [new Cluster(options.keyFile), findInstallation(options), new Counters()];
  const spares = new Spares(installation, options.prestart);
  const parts = { cluster, dial, counters, installation, spares };
  const places = new Places(options.browsers ?? defaultPlaces(), parts);
  const tunnel = new Tunnel(cluster, jsonServer((call) => places.handle(call)), options.region);
  if (options.listen) {
    const port = await serveMetrics(options.listen, counters, () => ({ ...places.status, connected: tunnel.isOpen }));
    say(`Metrics are on port ${port}.`);
  }
  tunnel.onRefusal = () => {
    cluster.reloadKey();
    places.renewLeases();
  };
  tunnel.onOpen = () => {
    places.renewLeases();
    console.log(`The worker is ready at ${cluster.node}, with ${places.status.places} places.`);
  };
  const [stop, ctrlC] = [interruption(), once(process, 'SIGINT')];
  try {
    const first = new Sandbox(installation);
    await selfTest(first);
    spares.add(first);
    spares.refill();
    await Promise.race([tunnel.run(), aborted(stop)]);
    say(`Stopping. Browsers to save: ${places.status.browsers}.`);
  } finally {
    await places.drain(Promise.race([sleep(options.drainSeconds * 1000), ctrlC]));
    setTimeout(() => process.exit(), EXIT_GRACE_MS);
  }
}
