// Writes src/api/schema.d.ts from the OpenAPI document of the program that PSPD names.

import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { startCluster } from '../../clients/tests/support/cluster.mjs';

const cluster = await startCluster(1);
try {
  execFileSync(process.execPath, [join(import.meta.dirname, '../scripts/generate.mjs'), cluster.nodes[0].http]);
} finally {
  await cluster.stop();
}
