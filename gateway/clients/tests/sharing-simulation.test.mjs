// Seeded mixes of agents that join, refresh, change, fail and leave, while the site fails at times. SEED repeats the
// choices of one run, but not its timing.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { cookie, jar, storage } from './sharing/scripted.mjs';
import { fail, loggedIn } from './sharing/scripted-logins.mjs';

const SEEDS = process.env.SEED ? [Number(process.env.SEED)] : [...Array(process.env.RARE ? 60 : 6).keys()];
const reversed = (text) => [...text].reverse().join('');
const KINDS = [
  { name: 'a token', stateOf: (token) => storage({ refresh: token }), act: (page) => page.refresh(), read: String },
  {
    name: 'an encrypted token',
    stateOf: (token) => storage({ vault: reversed(token) }),
    script: (page) => ({
      token: () => reversed(page.entries.vault),
      store: ({ refresh_token: token }) => page.set({ vault: reversed(token) }),
    }),
    act: (page) => page.refresh(),
    read: reversed,
  },
  { name: 'a cookie', stateOf: (token) => jar(cookie('sid', token)), act: (page) => page.goto(), read: String },
];

for (const seed of SEEDS) {
  const { name, stateOf, script, act, read } = KINDS[seed % KINDS.length];
  test(`seed ${seed}: ${name} is never spent twice, and the stored one works`, async () => {
    const { site, use, stored, health } = await loggedIn(stateOf);
    const { serve } = site;
    const drawsOf = (stream) => {
      let count = 0;
      return (bound) => createHash('sha256').update(`${seed} ${stream} ${count++}`).digest().readUInt32BE() % bound;
    };
    const forSite = drawsOf('site');
    site.serve = async (request) => {
      const response = forSite(10) === 0 ? { status: 503 } : serve(request);
      await sleep(forSite(10));
      return response;
    };
    await Promise.all([0, 1, 2, 3].map(async (agent) => {
      const below = drawsOf(agent);
      for (let run = 0; run < 3; run++) {
        await use(async (page) => {
          for (let steps = below(5); steps > 0; steps--) {
            await sleep(below(40));
            if (below(4) === 0) page.set({ [`note ${agent}`]: String(below(100)) });
            const responses = await Promise.all(Array.from({ length: 1 + below(2) }, () => act(page)));
            for (const { status } of responses) assert.ok(status === 200 || status === 503, `status ${status}`);
          }
          if (below(4) === 0) await fail();
        }, { script, exclusive: below(12) === 0 }).catch((error) => assert.equal(error.message, 'mine'));
      }
    }));
    assert.deepEqual([site.reuses, site.works(read(await stored())), await health() === 'needs_login'],
      [0, true, false]);
  });
}
