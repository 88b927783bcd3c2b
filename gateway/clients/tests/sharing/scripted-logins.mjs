// Starts a node for the tests of a file, and puts a scripted page in the place of each browser.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { after } from 'node:test';
import { PSP } from '../../js/dist/index.js';
import { Callbacks } from '../../js/dist/sharing/callbacks.js';
import { Driver } from '../../js/dist/sharing/driver.js';
import { Lent } from '../../js/dist/sharing/playwright/adapter.js';
import { startCluster } from '../support/cluster.mjs';
import { SITE, ScriptedDriver, ScriptedSite, storage } from './scripted.mjs';

export const cluster = await startCluster(1);
const { env } = cluster;
after(cluster.stop);
export const client = (onWarning = () => {}, apiKey = env.PSP_API_KEY) =>
  new PSP({ endpoint: env.PSP_ENDPOINT, apiKey, onWarning });
/** The warnings of `psp`, by the names of their logins. */
const warningsOf = new Map();
export const psp = client((warning) => warningsOf.get(/"(.*?)"/.exec(warning)[1])?.push(warning));
/** The scripted driver does the work of `check` and `login`. */
export const scripted = () => true;
export const refresh = (page) => page.refresh();
export const fail = () => Promise.reject(new Error('mine'));

// Each driver of this process passes its calls to the page of its browser.
for (const method of ['read', 'restore', 'check', 'logIn', 'unload', 'close']) {
  (method in Driver.prototype ? Driver : Callbacks).prototype[method] = function (...values) {
    return this.adapter.browser.page[method](...values);
  };
}
Driver.prototype.open = function (state, marks) {
  this.context = this.adapter.browser.page;
  return this.context.open({ ...state, cookies: [...state.cookies, ...marks] }, this.adapter.engine);
};

/** A site and its stored login, which `stateOf` makes of the first credential. Without that, the name is free. */
export async function loggedIn(stateOf = (token) => storage({ refresh: token })) {
  const [name, site, warnings] = [randomUUID(), new ScriptedSite(), []];
  const first = site.issue();
  if (stateOf) await psp.save(name, stateOf(first));
  warningsOf.set(name, warnings);
  const use = (work, { script, by = psp, type = 'chromium', isLent, ...options } = {}) => {
    const page = new ScriptedDriver(site);
    Object.assign(page, script?.(page));
    const browser = { page, newContext: assert.fail, browserType: () => ({ name: () => type }) };
    browser.newBrowserCDPSession = async () => page;
    return by.use(name, isLent ? new Lent(browser, page) : browser, options, work);
  };
  const http = (path, method, headers = {}, body = undefined) =>
    fetch(`${env.PSP_ENDPOINT}/api/v2/sessions/@${name}${path}`,
    { method, body, headers: { Authorization: `Bearer ${env.PSP_API_KEY}`, 'Content-Type': 'application/json',
      ...headers } });
  const status = async () => (await (await http('/sites')).json()).sites[SITE];
  const stored = async () => JSON.stringify(await psp.load(name));
  return { name, site, first, warnings, use, http, status, stored, health: async () => (await status()).health };
}
