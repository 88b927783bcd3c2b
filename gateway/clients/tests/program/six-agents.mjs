// A person logs in once, and six agents work with that login.

import assert from 'node:assert/strict';
import { chromium } from 'playwright';
import { PSP } from '../../js/dist/index.js';
import { call, open } from '../sharing/visitors.mjs';
import { start } from './commands.mjs';
import { startDisplay, startPerson } from './person.mjs';

/** `settings` are those of `start`, with the cluster in `env`. With `rotates`, the token expires during the work. */
export async function logInForSixAgents(t, name, { rotates, ...settings }) {
  const display = await startDisplay();
  t.after(display.stop);
  const person = await startPerson(t, display);
  const { shop } = person;
  const psp = new PSP({ endpoint: settings.env.PSP_ENDPOINT, apiKey: settings.env.PSP_API_KEY });
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  t.after(() => browser.close());
  const agents = Promise.allSettled(Array.from({ length: 6 }, (_, index) =>
    psp.use(name, browser, { waitForLogin: 120 }, async (context) => {
      context.setDefaultTimeout(120_000);
      const page = await open(context, shop);
      if (rotates && index === 0) shop.expire();
      return call(page);
    })));

  const words = ['login', name, person.url.replace('http://', '')];
  const login = start(t, words, { ...settings, env: { ...settings.env, DISPLAY: display.name } });
  await login.says(/Log in in the window/);
  await person.givesPassword();
  await person.givesCode();
  await person.sees('/done');
  await person.visits(`${person.at('mail')}/note?private`);
  await person.closesWindow();
  await login.ends(0, /Left out: .*mail\.localhost.*Saved shop\.localhost as/s);
  assert.deepEqual(login.profiles(), []);

  assert.deepEqual(await agents, Array(6).fill({ status: 'fulfilled', value: true }));
  assert.deepEqual(shop.counts, { ...shop.counts, logins: 1, reuses: 0 });
  assert.equal(shop.counts.rotations > 0, Boolean(rotates));
  const { sites } = await psp.status(name);
  assert.deepEqual(Object.keys(sites), ['shop.localhost']);
  const stored = JSON.stringify(await psp.load(name, { format: 'psp' }));
  assert.doesNotMatch(stored, /private|mail\.|id\.localhost|Headless/);
  for (const part of [/in-the-tab/, /Mozilla/]) assert.match(stored, part);
}
