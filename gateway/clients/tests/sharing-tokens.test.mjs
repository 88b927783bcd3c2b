// Tokens that a page's script holds, with a real node and a scripted page. Most agents name no pattern.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { SITE, storage } from './sharing/scripted.mjs';
import { client, fail, loggedIn, psp, refresh, scripted } from './sharing/scripted-logins.mjs';

const json = (path, value) => (page) => (token) => page.fetch(path, { body: JSON.stringify(value(token)) });
const reversed = (text) => [...text].reverse().join('');
const SPENDS = {
  'a form': (page) => (token) =>
    page.fetch('https://id.example/oauth', { body: `grant_type=refresh_token&refresh_token=${token}` }),
  'JSON under a plain name': json('/api/session', (token) => ({ t: token })),
  'a query': (page) => (token) => page.fetch(`/api/renew?refreshToken=${token}`),
  'a header': (page) => (token) => page.fetch('/api/me', { headers: { 'x-refresh-token': token } }),
  'Authorization': (page) => (token) =>
    page.fetch('/api/keep', { method: 'POST', headers: { authorization: `Bearer ${token}` } }),
  'a variable of GraphQL': json('/graphql', (token) =>
    ({ query: 'mutation ($t: ID) { again(t: $t) { ok } }', variables: { t: token } })),
  'a GraphQL document': json('/graphql', (token) => ({ query: `mutation { again(refreshToken: "${token}") { ok } }` })),
};

for (const [where, spend] of Object.entries(SPENDS)) {
  test(`agents spend a token in ${where} once, also after more rotations than the server keeps`, async () => {
    const { site, use, stored, warnings } = await loggedIn();
    const options = { script: (page) => ({ spend: spend(page) }) };
    await use((idle) => use((one) => use(async (other) => {
      for (let round = 0; round < 10; round++) {
        const responses = await Promise.all([one, other].map(refresh));
        assert.deepEqual(responses.map(({ status }) => status), [200, 200]);
        assert.ok(site.rotations > round);
      }
      assert.equal((await idle.refresh()).status, 200);
      assert.ok(!idle.events.includes('restore'));
    }, options), options), options);
    assert.ok(site.works(await stored()));
    assert.deepEqual([site.reuses, warnings], [0, []]);
  });
}

/** A page that encrypts its token. */
const hiding = (page) => ({
  token: () => reversed(page.entries.vault),
  store: ({ refresh_token: token }) => page.set({ vault: reversed(token) }),
});

test('an encrypted token is followed on the wire, and its ciphertext is saved', async () => {
  const { site, use, stored, warnings } = await loggedIn((token) => storage({ vault: reversed(token) }));
  await use(async (idle) => {
    for (let round = 0; round < 3; round++) await use(refresh, { script: hiding });
    assert.ok(site.works(reversed(await stored())));
    assert.equal((await idle.refresh()).status, 200);
  }, { script: hiding });
  assert.deepEqual([site.reuses, warnings], [0, []]);
});

test('a successor without a telling name is found by its place, or by a restore if it is hidden', async () => {
  for (const [wrap, events] of [[String, []], [reversed, ['restore']]]) {
    const { site, use } = await loggedIn((token) => storage({ token: wrap(token) }));
    site.serve = ({ body }) => ({ json: { token: site.rotate(body) } });
    const script = (page) => ({
      token: () => wrap(page.entries.token),
      spend: json('/api/renew', (token) => ({ token }))(page),
      store: ({ token }) => page.set({ token: wrap(token) }),
    });
    await use(async (idle) => {
      await use(refresh, { script });
      await idle.refresh();
      await idle.refresh();
      assert.deepEqual([idle.events, site.reuses], [events, 0]);
    }, { script });
  }
});

test('a rotation is saved at once and without other changes, also if the work throws or the page is gone', async () => {
  for (const stores of [true, false]) {
    const { name, site, use, stored } = await loggedIn();
    await assert.rejects(use(async (page) => {
      page.set({ cart: 'tea' });
      await (stores ? page.refresh() : page.spend(page.token()));
      await until('the token is saved', async () => site.works(await stored()));
      await fail();
    }), /mine/);
    assert.doesNotMatch(await stored(), /tea/);
    assert.deepEqual((await psp.history(name)).flatMap(({ goodFor }) => goodFor), []);
  }
});

test('a successor goes only to the origin and the field where its predecessor was spent', async () => {
  const { site, first, use, warnings } = await loggedIn();
  await use(async (idle) => {
    await use(refresh);
    site.serve = () => ({});
    await idle.fetch('https://tracker.example/api/refresh', { body: `refresh_token=${first}` });
    await idle.fetch('/api/notes', { body: `text=${first}` });
    assert.ok(site.requests.slice(1).every(({ body }) => body.endsWith(first)));
    site.serve = () => ({ status: 307, headers: { location: 'https://other.example/' } });
    assert.equal((await idle.fetch('/api/refresh', { body: `refresh_token=${first}&page=2` })).status, 0);
    assert.ok(site.works(site.requests.at(-1).body));
  });
  assert.match(warnings.join(), /redirected to another origin/);
});

test('no token is swapped across a new login: the page is restored', async () => {
  const { name, site, use, warnings } = await loggedIn();
  await use(async (page) => {
    const other = site.issue();
    page.set({ draft: 'Dear Bob' });
    await psp.save(name, storage({ refresh: other }));
    assert.deepEqual([(await page.refresh()).status, site.requests, page.entries], [0, [], { refresh: other }]);
    assert.equal((await page.refresh()).status, 200);
  });
  assert.match(warnings.join(), /unsaved changes to shop.example are lost/);
});

test('a sign-in as another user is saved only at the end, also if its token has rotated', async () => {
  for (const [script, wrap] of [[undefined, String], [hiding, reversed]]) {
    const { site, first, use, stored } =
      await loggedIn((token) => storage({ [script ? 'vault' : 'refresh']: wrap(token) }));
    const asBob = async (page) => {
      await page.fetch('/api/login', { body: 'user=bob&password=secret' });
      page.store({ refresh_token: site.issue() });
      assert.equal((await page.refresh()).status, 200);
      assert.ok((await stored()).includes(wrap(first)));
    };
    await assert.rejects(use((page) => asBob(page).then(fail), { script }), /mine/);
    await use(async (running) => {
      await use(asBob, { script });
      await running.refresh();
      assert.deepEqual(running.events, ['restore']);
    }, { script });
    assert.ok(!(await stored()).includes(wrap(first)));
  }
});

test('agents that refresh together get one response, without a stale lifetime, unlike a later one', async (t) => {
  const { site, use } = await loggedIn();
  const { serve } = site;
  site.serve = (request) => ({ json: { ...serve(request).json, expires_in: 60 } });
  await use((soon) => use(async (late) => {
    t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
    await use(refresh);
    t.mock.timers.tick(5_000);
    const { json: { expires_in: seconds } } = await soon.refresh();
    assert.deepEqual([soon.events, site.rotations, seconds], [['replay'], 1, 55]);
    t.mock.timers.tick(6_000);
    assert.deepEqual([(await late.refresh()).json.expires_in, late.events, site.rotations], [60, [], 2]);
  }));
});

test('a request that does more than refresh is never replayed', async () => {
  const { site, use } = await loggedIn();
  const spend = json('/api/refresh', (token) => [{ refreshToken: token }, { order: 'tea' }]);
  const options = { script: (page) => ({ spend: spend(page) }) };
  await use((one) => use((other) => Promise.all([one, other].map(refresh)), options), options);
  assert.deepEqual([site.requests.length, site.reuses], [2, 0]);
});

test('an access token that a refresh has replaced is swapped, since the site may have revoked it', async () => {
  const { site, use } = await loggedIn((token) => storage({ refresh: token, access_token: 'a0-0123456789abcdef' }));
  const script = (page) => ({ store: ({ refresh_token: token, access_token }) =>
    page.set({ refresh: token, access_token }) });
  await use(async (idle) => {
    await use(refresh, { script });
    await until('the new token has arrived', async () => {
      await idle.fetch('/api/me', { headers: { authorization: `Bearer ${idle.entries.access_token}` } });
      return site.requests.at(-1).headers.authorization === 'Bearer a1-0123456789abcdef';
    });
  }, { script });
});

test('after a 503, 502 or 429 the login recovers by itself, and the logout of the page is not saved', async () => {
  for (const [status, options] of [[503, {}], [502, { refresh: '**/refresh' }], [429, { login: scripted }]]) {
    const { site, use, health, warnings } = await loggedIn();
    site.status = status;
    await use(async (page) => {
      assert.equal((await page.refresh()).status, status);
      page.set({ refresh: undefined, visitor: '1' });
    }, options);
    site.status = 200;
    assert.notEqual(await health(), 'needs_login');
    assert.deepEqual([(await use(refresh, options)).status, site.logins], [200, 0]);
    assert.match(warnings.join(), /lost its credentials/);
  }
});

test('the token of an interrupted refresh gets one more try, and a refusal then calls for a person', async () => {
  for (const status of [200, 400]) {
    const { site, use, http, health } = await loggedIn();
    const { token } = await (await http('/lock', 'POST', {}, '{}')).json();
    await http('/refresh', 'POST', { 'PSP-Lock': token }, JSON.stringify({ site: SITE, generation: 1 }));
    await http('/lock', 'DELETE', { 'PSP-Lock': token });
    assert.equal(await health(), 'needs_login');
    site.status = status;
    const outcome = await use(refresh, { refresh: '**/refresh' }).catch(({ code }) => code);
    assert.deepEqual([outcome.status ?? outcome, await health() === 'needs_login'],
      status === 200 ? [200, false] : ['needs_login', true]);
  }
});

test('a logout that comes from a stale token never beats the live one', async () => {
  const { site, use, stored, health } = await loggedIn();
  await use(async (idle) => {
    await use(refresh);
    idle.set({ refresh: undefined, visitor: '1' });
  });
  assert.deepEqual([site.works(await stored()), await health() === 'needs_login'], [true, false]);
});

test('the changes of agents are joined around a rotation, and a lost one warns', async () => {
  const { site, use, stored, warnings } = await loggedIn();
  await use((one) => use(async (other) => {
    await use(refresh);
    one.set({ cart: 'tea' });
    other.set({ theme: 'dark' });
  }));
  assert.match(await stored(), /(?=.*tea)(?=.*dark)/);
  assert.deepEqual([site.works(await stored()), warnings], [true, []]);
  await use((one) => use((other) => (one.set({ cart: 'milk' }), other.set({ cart: 'rice' }))));
  assert.match(await stored(), /rice/);
  assert.match(warnings.join(), /Some changes to shop.example were not saved/);
});

test('a response that is too large to store costs no login', async () => {
  const { site, use } = await loggedIn();
  const { serve } = site;
  site.serve = (request) => ({ json: { ...serve(request).json, padding: 'x '.repeat(50_000) } });
  await use((one) => use((other) => Promise.all([one, other].map(refresh))));
  assert.deepEqual([site.rotations, site.reuses], [2, 0]);
});

test('a rotation is stored although its lock was broken meanwhile', async () => {
  const { site, use, http, stored } = await loggedIn();
  const { serve } = site;
  site.serve = (request) => http('/lock?force=true', 'DELETE').then(() => serve(request));
  await assert.rejects(use((page) => page.refresh().then(fail)), /mine/);
  assert.ok(site.works(await stored()));
});

test("a reader's key works, and is warned of a refresh that it cannot share", async () => {
  const [{ name, use }, warnings] = [await loggedIn(), []];
  const { key } = await psp.createKey(name, { role: 'reader' });
  await use((page) => page.spend(page.token()), { by: client((it) => warnings.push(it), key) });
  assert.match(warnings.join(), /refresh was not shared/);
});

test('an encrypted token is shared also if its ciphertext is named like a refresh token', async () => {
  const { site, use } = await loggedIn((token) => storage({ refresh_token: reversed(token) }));
  const script = (page) => ({
    token: () => reversed(page.entries.refresh_token),
    store: ({ refresh_token: token }) => page.set({ refresh_token: reversed(token) }),
  });
  await use((idle) => use(refresh, { script }).then(() => use(refresh, { script }))
    .then(() => idle.refresh()), { script });
  assert.deepEqual([site.rotations >= 2, site.reuses], [true, 0]);
});

test('the failure of another request to the same URL does not end the turn of a refresh', async () => {
  const { site, use, stored } = await loggedIn();
  const { serve } = site;
  await assert.rejects(use(async (page) => {
    site.serve = async (request) => {
      page.engine.cancelled(request.url, 'another body');
      await sleep(100);
      return serve(request);
    };
    await page.refresh().then(fail);
  }), /mine/);
  assert.ok(site.works(await stored()));
});
