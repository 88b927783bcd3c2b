// Books minutes of a hosted browser and schedules a check, for the recorded data of a release.
// Usage: node use-a-browser.mjs URL WORKER-KEY-FILE LOGIN, with the tenant's key in PSP_API_KEY.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { ScriptedWorker } from './scripted-worker.mjs';
import { Caller } from './service.mjs';

const MINUTES = 2;
const A_DAY = 86_400;

const [http, keyFile, login] = process.argv.slice(2);
const node = { http, region: 'local' };
const worker = await ScriptedWorker.start(node, readFileSync(keyFile, 'utf8').trim());
const tenant = new Caller(node, process.env.PSP_API_KEY);

const connection = await tenant.connect(login);
assert.equal(await worker.report(connection, MINUTES, true), 200);
await tenant.ok(`PUT sessions/@${login}/check`, { everySeconds: A_DAY });
await tenant.ok(`POST sessions/@${login}/check`);
worker.stop();
