// Starts a node for the tests of a file, and puts a scripted page in the place of each browser.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after } from 'node:test';
import { PSP } from '../../js/dist/index.js';
import { PlaywrightDriver } from '../../js/dist/sharing/playwright/driver.js';
import { startCluster } from '../support/cluster.mjs';
import { SITE, ScriptedDriver, ScriptedSite, storage } from './scripted.mjs';

const { env, stop } = await startCluster(1);
after(stop);
export const client = (onWarning = () => {}) =>
  new PSP({ endpoint: env.PSP_ENDPOINT, apiKey: env.PSP_API_KEY, onWarning });
export const psp = client();
export const FIRST = randomUUID();
export const EXPIRED = `eyJhbGc.${Buffer.from('{"exp": 60}').toString('base64url')}.signature`;
/** The scripted driver does the work of `check` and `login`. */
export const scripted = () => true;
export const browserOf = (type) => ({ newContext: assert.fail, browserType: () => ({ name: () => type }) });
export const base64 = (text) => Buffer.from(text).toString('base64');

// Each driver of this process passes its calls to the page of the `use` that has begun last.
let newest;
for (const method of ['open', 'read', 'restore', 'paused', 'check', 'logIn', 'unload', 'close']) {
  PlaywrightDriver.prototype[method] = function (...values) {
    return (this.page ??= newest)[method](...values);
  };
}
Object.defineProperty(PlaywrightDriver.prototype, 'context', { get() { return this.page; } });

export async function loggedIn(state = storage({ refresh: FIRST })) {
  const [name, site] = [randomUUID(), new ScriptedSite()];
  await psp.save(name, state);
  const use = (work, { script, by = psp, browser = browserOf('chromium'), ...options } = {}) => {
    newest = new ScriptedDriver(site);
    Object.assign(newest, script?.(newest));
    return by.use(name, browser, { sites: [SITE], refresh: '**/refresh', ...options }, work);
  };
  const http = (path, method) => fetch(`${env.PSP_ENDPOINT}/api/v2/sessions/@${name}${path}`,
    { method, headers: { Authorization: `Bearer ${env.PSP_API_KEY}` } });
  const health = async () => (await (await http('/sites')).json()).sites[SITE].health;
  return { name, site, use, http, health, stored: async () => JSON.stringify(await psp.load(name)) };
}
export const refresh = (page) => page.refresh();
