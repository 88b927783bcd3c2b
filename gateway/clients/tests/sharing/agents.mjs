// A process of agents. Each order from its parent makes one agent call the site's API. Any failure ends the process.

import assert from 'node:assert/strict';
import { EventEmitter, on } from 'node:events';
import { chromium } from 'playwright';
import { PSP } from '../../js/dist/index.js';
import { optionsFor } from '../support/rotating-site.mjs';
import { call, open, withoutBrowser } from './visitors.mjs';

const { name, site, agents, ttlSeconds } = JSON.parse(process.argv[2]);
const inbox = new EventEmitter();
process.on('message', (order) => inbox.emit(order.agent, order));
process.on('disconnect', () => process.exit());

async function runBrowser(agent, orders) {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
  const options = {
    ...optionsFor(site.url), refresh: undefined, context: { userAgent: agent }, lock: { ttlSeconds, holder: agent },
  };
  const next = async () => (await orders.next()).value[0];
  for (;;) {
    let order = await next();
    await new PSP().use(name, browser, options, async (context) => {
      context.setDefaultTimeout(180_000);
      const page = await open(context, site);
      for (; ; order = await next()) {
        assert.ok(await call(page), `${agent} is logged out`);
        if (order.endsWork) return;
        process.send(agent);
      }
    });
    process.send(agent);
  }
}

/** A killed agent may have spent the token. `refresh` throws the site's refusal once, and the next call logs in. */
function unlessSpent(error) {
  if (error.message !== '/api/refresh answered with 401') throw error;
}

async function runPlain(agent, orders) {
  const { renew, login, works } = withoutBrowser(site, agent);
  const psp = new PSP();
  const renewIfNeeded = async (state) => ((await works(state)) ? state : renew(state));
  for (let state; await orders.next(); process.send(agent)) {
    for (let attempt = 1; !state || !(await works(state)); attempt++) {
      assert.ok(attempt <= 20, `${agent} is logged out`);
      const lock = { ttlSeconds, holder: agent };
      state = await psp.refresh(name, renewIfNeeded, { login, lock }).catch(unlessSpent);
    }
  }
}

const run = (agent) => (agent.startsWith('browser') ? runBrowser : runPlain)(agent, on(inbox, agent));
await Promise.all(agents.map(run));
