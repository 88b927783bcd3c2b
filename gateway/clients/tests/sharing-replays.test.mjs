// What follows a replayed answer, with a real node and a scripted page in the place of a browser.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { SessionApi } from '../js/dist/sharing/api.js';
import { SITE, storage } from './sharing/scripted.mjs';
import { EXPIRED, FIRST, base64, client, loggedIn, psp, refresh, scripted } from './sharing/scripted-logins.mjs';

/** A page that sets these entries together with its new token. */
const storing = (entries) =>
  ({ script: (page) => ({ store: (answer) => page.set({ refresh: answer.refresh, ...entries }) }) });

test('what the work sets just after a replayed answer is saved, and the time of the answer is no change', async () => {
  for (const entries of [{ cart: 'tea' }, { theme: 'dark' }, { ends: '1790000001' }]) {
    const { use, stored } = await loggedIn(storage({ refresh: FIRST, theme: 'light', ends: '1790000000' }));
    const warnings = [];
    const script = (page) => ({ store: (answer) => page.set({ refresh: answer.refresh, ...entries }) });
    await use(async (page) => {
      await use(refresh, storing(entries.ends && { ends: '1790000002' }));
      await page.refresh();
    }, { script, by: client((warning) => warnings.push(warning)) });
    assert.deepEqual([(await stored()).includes(Object.values(entries)[0]), warnings], [!entries.ends, []]);
  }
});

/** One page stores a refresh as `theirs` does, and another its replay as `ours` does. Returns the result. */
async function replayed(first, theirs, ours, work = refresh) {
  const [{ use, stored }, warnings] = [await loggedIn(first), []];
  const script = (stateOf) => (page) => ({ token: () => FIRST, store: (it) => (page.state = stateOf(it.refresh)) });
  await use(async (page) => {
    await use(refresh, { script: script(theirs) });
    await work(page, use);
  }, { script: script(ours), by: client((warning) => warnings.push(warning)) });
  return { stored: await stored(), warnings: warnings.join() };
}

const database = (...values) => {
  const records = values.map((value) => ({ value }));
  const stores = [{ name: 'all', keyPath: 'id', autoIncrement: false, indexes: [], records }];
  return { cookies: [], origins: [{ ...storage({}).origins[0], indexedDB: [{ name: 'app', version: 1, stores }] }] };
};
const TEA = '2031-01-01T00:00:00Z';
const NO_TEA = '2030-01-01T00:00:00Z';
/** Pages by where they keep a token, its end, and a value of the work. */
const LAYOUTS = {
  'a time': (refresh, ends, due) => storage({ refresh, ends: `at ${ends}`, due }),
  'the entry of the token': (refresh, ends, due) => storage({ app: JSON.stringify({ refresh, ends, due }) }),
  'a database': (refresh, ends, due) =>
    database(...(due === NO_TEA ? [] : [{ id: 'due', due }]), { id: 'login', refresh, ends }),
  'an entry beside a hidden token': (refresh, ends, due) => storage({ sealed: base64(refresh), ends: `${ends}`, due }),
};

for (const [place, layout] of Object.entries(LAYOUTS)) {
  test(`a change of ${place} just after a replayed answer is saved`, async () => {
    const now = Date.now();
    const { stored, warnings } = await replayed(layout(FIRST, now - 900_000, NO_TEA),
      (token) => layout(token, now, NO_TEA), (token) => layout(token, now + 1, TEA));
    assert.deepEqual([stored.includes(TEA), warnings], [true, '']);
  });
}

test('a change just after a replayed answer warns if another agent has saved one, which stays', async () => {
  const pairs = [[{ due: TEA }, { due: '2032-01-01T00:00:00Z' }], [{ cart: TEA }, { due: 'soon' }],
    [{ cart: TEA, order: '4000000001' }, { cart: TEA, order: '4000000002' }]];
  for (const [theirs, ours] of pairs) {
    const page = (entries) => (refresh) => storage({ refresh, due: NO_TEA, ...entries });
    const { stored, warnings } = await replayed(page({})(FIRST), page(theirs), page(ours));
    assert.ok(stored.includes(TEA));
    assert.match(warnings, /changes to shop.example were not saved/);
  }
});

test('changes before and long after a replayed answer are saved, although each page notes its own time', async () => {
  const page = (ends, entries) => (refresh) => storage({ refresh, ends, ...entries });
  const early = (it) => (it.set({ cart: 'tea' }), it.refresh());
  const late = (it) => it.refresh().then(() => it.set({ cart: 'tea' }));
  for (const [work, entries] of [[early, { cart: 'tea' }], [late, {}]]) {
    const { stored, warnings } =
      await replayed(page('1790000000')(FIRST), page('1790000900'), page('1790000901', entries), work);
    assert.deepEqual([stored.includes('tea'), warnings], [true, '']);
  }
});

test('a replay is no change if the context has the answer already, or the next one overtakes it', async () => {
  const [{ name, use }, warnings] = [await loggedIn(), []];
  let ends = 1_790_000_000;
  const script = (page) => ({ store: (answer) => page.set({ refresh: answer.refresh, ends: `${ends++}` }) });
  const options = { script, by: client((warning) => warnings.push(warning)) };
  await use((page) => Promise.all([page.refresh(), page.refresh()]), options);
  await use(async (page) => {
    await use(refresh, options);
    page.read = async () => {
      delete page.read;
      await use(refresh, options);
      return page.state;
    };
    await page.refresh();
  }, options);
  assert.deepEqual([(await psp.history(name))[0].version, warnings], ['1.4', []]);
});

test('an overtaken replay is no change, however the page writes its token and its time', async () => {
  let ends = Date.now();
  const encoded = (access) => encodeURIComponent(JSON.stringify({ access, ends: new Date(ends += 1000) }));
  for (const form of [JSON.stringify, (access) => `Bearer ${access}`, encoded]) {
    const [{ use }, warnings] = [await loggedIn(), []];
    const script = (page) => ({ store: (answer) => page.set({ refresh: answer.refresh, app: form(answer.refresh) }) });
    await use(async (page) => {
      await use(refresh, { script });
      page.read = async () => {
        delete page.read;
        await use(refresh, { script });
        return page.state;
      };
      await page.refresh();
    }, { script, by: client((warning) => warnings.push(warning)) });
    assert.deepEqual(warnings, []);
  }
});

/** Runs `change` and a restore twice, in the work or else in the first `check`. Returns the warnings. */
async function restoredAfter(change, { isInCheck = false } = {}) {
  const fresh = () => storage({ refresh: randomUUID(), theme: 'light', ends: '1790000000' });
  const [{ name, use }, warnings] = [await loggedIn(fresh()), []];
  const work = async (page) => {
    for (let count = 0; count < 2; count++) {
      await change(page, use);
      await psp.save(name, fresh());
      await page.refresh();
      assert.equal(page.events.at(-1), 'restore');
    }
    return (page.isLoggedIn = () => true)();
  };
  const options = isInCheck ? { check: scripted, script: (page) => ({ isLoggedIn: () => work(page) }) } : {};
  await use(isInCheck ? () => {} : work, { ...options, by: client((warning) => warnings.push(warning)) });
  return warnings;
}

test('a restore warns once of the changes that the work loses', async () => {
  const removeTheme = (page) => (page.state = storage({ refresh: page.entries.refresh }));
  for (const change of [(page) => page.set({ cart: 'tea' }), (page) => page.set({ tel: '4155550123' }), removeTheme]) {
    const warnings = await restoredAfter(change);
    assert.equal(warnings.length, 1);
    assert.match(warnings[0], /unsaved changes to shop.example are lost.*restored/);
  }
});

test('a restore does not warn of tokens, times, a logout, or changes before the work', async () => {
  const noise = (page) => page.set({ csrfToken: randomUUID(), ends: '1790000900', seen: TEA });
  for (const change of [() => {}, noise, (page) => ((page.token = () => FIRST), (page.state = storage({})))]) {
    assert.deepEqual(await restoredAfter(change), []);
  }
  assert.deepEqual(await restoredAfter((page) => page.set({ cart: 'tea' }), { isInCheck: true }), []);
});

test('a restore does not warn of a replayed answer that the page has encrypted', async () => {
  const [{ name, use }, warnings] = [await loggedIn(storage({ sealed: base64(FIRST) })), []];
  const script = (page) =>
    ({ token: () => FIRST, store: (it) => page.set({ sealed: base64(randomUUID() + it.refresh) }) });
  await use(async (page) => {
    await use(refresh, { script });
    await page.refresh();
    await psp.save(name, storage({ sealed: base64(randomUUID()) }));
    await page.refresh();
    assert.equal(page.events.at(-1), 'restore');
  }, { script, by: client((warning) => warnings.push(warning)) });
  assert.deepEqual(warnings, []);
});

test('a tab that keeps a replayed token over a restore does not send it', async () => {
  const { name, site, use } = await loggedIn();
  await use(async (page) => {
    page.set({ cart: 'tea' });
    await use(refresh, storing({ cart: 'milk' }));
    await page.refresh();
    const { refresh: token } = page.entries;
    await use(refresh);
    await psp.save(name, storage({ refresh: randomUUID() }));
    page.token = () => token;
    await page.refresh();
    await page.refresh();
    assert.deepEqual(site.seen, [FIRST, token]);
  });
});

/** A login whose hidden `token` stays valid, after one refresh. The answer's `token` is an access token. */
async function withLastingToken(members, store = (page, token) => page.set({ access: token })) {
  const [login, warnings] = [await loggedIn(storage({ sealed: base64(FIRST) })), []];
  login.site.members = { refresh: undefined, token: randomUUID(), ...members };
  const script = (page) => ({ field: 'token', token: () => FIRST, store: ({ token }) => store(page, token) });
  await login.use(refresh, { script });
  return { ...login, warnings, options: { script, by: client((warning) => warnings.push(warning)) } };
}
const twice = (page) => page.refresh().then(() => page.refresh()).then(() => page.events);
const WAY_OUT = /hidden `token`.*never changes.*PATCH/;

test('a hidden `token` that comes again after an expired answer leads to a new login', async () => {
  for (const store of [undefined, () => {}]) {
    const { site, use, options, warnings } = await withLastingToken({ id: EXPIRED }, store);
    assert.deepEqual(await use(twice, { ...options, login: scripted }), ['paused answer', 'reload', 'restore']);
    assert.deepEqual([site.seen, site.logins], [[FIRST], 1]);
    assert.match(warnings.join(), WAY_OUT);
  }
});

test('without `login`, a hidden `token` that comes again warns, and fails once its answer has expired', async (t) => {
  const { site, use, options, warnings } = await withLastingToken({});
  assert.deepEqual(await use(twice, options), ['answer', 'answer']);
  assert.match(warnings.join(), WAY_OUT);
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() + 31_000 });
  await assert.rejects(use(twice, options), { code: 'needs_login', message: WAY_OUT });
  assert.deepEqual(site.seen, [FIRST]);
});

test('a hidden `token` that does rotate needs no login after an expired answer', async () => {
  const { site, use, options } = await withLastingToken({ id: EXPIRED });
  const { token } = site.members;
  await use(async (page) => {
    await page.refresh();
    page.token = () => token;
    await page.refresh();
  }, options);
  assert.deepEqual(site.seen, [FIRST, token]);
});

test("a refresh warns if its save replaces another agent's changes, and names their version", async () => {
  for (const isReplayed of [false, true]) {
    const [{ use, http, stored }, warnings] = [await loggedIn(), []];
    await use(async (page) => {
      await use((other) => (other.set({ cart: 'tea' }), isReplayed && other.refresh()));
      if (isReplayed) await page.refresh();
      await page.refresh();
      await page.refresh();
    }, { by: client((warning) => warnings.push(warning)) });
    assert.equal(warnings.length, 1);
    assert.match(warnings[0], /another agent's changes to shop.example.*Version 1\.2 .*`exclusive`/);
    assert.match(await (await http('/revisions/1.2')).text(), /tea/);
    assert.doesNotMatch(await stored(), /tea/);
  }
});

test('a refresh warns of replaced changes if their version is not kept or cannot be read', async (t) => {
  const { fetch } = globalThis;
  let missing;
  t.mock.method(globalThis, 'fetch', async (url, init) => (init.method === 'GET' && missing?.test(url)
    ? globalThis.Response.json({ code: 'not_found' }, { status: 404 })
    : fetch(url, init)));
  for (const [reads, warning] of [[/revisions/, /has replaced/], [/format=/, /may have replaced/]]) {
    const [{ use }, warnings] = [await loggedIn(), []];
    await use(async (page) => {
      await use((other) => other.set({ cart: 'tea' }));
      missing = reads;
      await page.refresh();
      missing = undefined;
    }, { by: client((it) => warnings.push(it)) });
    assert.match(warnings.join(), warning);
  }
});

test('a refresh does not warn of the tokens, times and ciphertexts that it replaces, or of other sites', async () => {
  const [{ name, use }, warnings] = [await loggedIn(), []];
  const script = (page) => ({ store: (it) => page.set({ refresh: it.refresh, sealed: base64(randomUUID()) }) });
  await use(async (page) => {
    await use((other) => other.set({ csrfToken: randomUUID(), seen: TEA }));
    await psp.save(name, storage({ cart: 'tea' }, 'mail.example'), { sites: ['mail.example'] });
    await page.refresh();
    await use(refresh, { script });
    await page.refresh();
    await page.refresh();
  }, { script, by: client((warning) => warnings.push(warning)) });
  assert.deepEqual(warnings, []);
});

test('an agent that has a pattern and loses its changes is advised only of `exclusive`', async () => {
  const [{ use }, warnings] = [await loggedIn(), []];
  await use(async (page) => {
    await use((other) => other.set({ cart: 'tea' }));
    page.set({ cart: 'milk' });
  }, { by: client((warning) => warnings.push(warning)) });
  assert.match(warnings.join(), /were not saved.*`exclusive`/);
  assert.doesNotMatch(warnings.join(), /`refresh`/);
});

test('the errors after a deletion name the way back', async () => {
  const { name, use, http } = await loggedIn();
  const { id } = await (await http('/sites')).json();
  await psp.delete(name);
  await assert.rejects(use(assert.fail, { check: scripted }), /no login is stored.*`undelete`.*`last-good`.*`login`/);
  await psp.save(name, storage({ refresh: FIRST }));
  await assert.rejects(psp.undelete(name), { code: 'name_taken', message: /run these commands in order\.$/ });
  await assert.rejects(psp.undelete(id), new RegExp(`takes a name.*pspd session undelete ${id}`));
});

test("a misspelt name is an error with similar ones, and a visitor's cookie gets a warning", async () => {
  const [{ name, use }, warnings] = [await loggedIn(), []];
  const by = client((warning) => warnings.push(warning));
  await psp.delete(name);
  await psp.save(`${name}s`, storage({ refresh: FIRST }));
  const similar = new RegExp(`Similar names: ${name}s`);
  await assert.rejects(use(assert.fail, { check: scripted }), similar);
  const cookies = [{ name: 'visitor', value: randomUUID(), domain: SITE, path: '/', expires: -1 }];
  await assert.rejects(use(() => undefined), { name: 'NotLoggedInError', message: /`create`.*Similar names/ });
  await assert.rejects(use(assert.fail, { create: true, check: scripted }), { code: 'invalid_argument' });
  await use((page) => (page.state = { cookies, origins: [] }), { by, create: true });
  assert.deepEqual(warnings, []);
  await use(() => undefined, { by });
  assert.match(warnings.join(), /may begin logged out/);
  await assert.rejects(psp.use(name, { launch() {} }, assert.fail), /chromium\.launch/);
});

const CALLS = JSON.parse(readFileSync(new URL('sharing/calls.json', import.meta.url), 'utf8'));

/** Runs `work` with the pages of two agents whose pattern matches a shared endpoint. */
async function atEndpoint(work) {
  const [{ use, site }, warnings] = [await loggedIn(), []];
  const options = { refresh: '**/{api,session}', by: client((warning) => warnings.push(warning)) };
  await use((first) => use((second) => work(first, second, site), options), options);
  return warnings.join();
}

for (const [renewal, order] of CALLS.pairs) {
  test(`endpoint: ${JSON.stringify(order)} always reaches the site`, () => atEndpoint(async (first, second, site) => {
    const place = (page, id) => page.call(order, { refresh: null, id });
    await place(first, randomUUID());
    await place(second);
    assert.equal(site.seen.length, 2);
    await first.call(renewal, { access: EXPIRED });
    await place(second);
    assert.deepEqual([site.seen.length, second.token()], [4, FIRST]);
    site.status = 422;
    await place(first);
    site.status = 200;
    await first.call(renewal);
    await second.call(renewal);
    assert.deepEqual([site.seen.length, second.token()], [6, first.token()]);
    assert.deepEqual(second.events, ['answer', 'answer']);
  }));
}

test('endpoint: a refresh is still shared with an unnamed token, a varying body, or an agent of 0.10.0', async (t) => {
  const shares = (call) => atEndpoint(async (first, second, site) => {
    for (const [index, page] of [first, second].entries()) await call(page, index);
    assert.deepEqual([site.seen.length, second.token(), first.events], [1, first.token(), ['answer']]);
  });
  await shares((page) => {
    page.store = ({ next }) => page.set({ refresh: next });
    return page.call({ id: '17' }, { refresh: null, next: randomUUID() });
  });
  await shares((page, attempt) => page.call({ attempt }, {}, '/session'));
  await shares((page, attempt) => page.call({ method: 'refreshToken', attempt }));
  const { storeAnswer } = SessionApi.prototype;
  t.mock.method(SessionApi.prototype, 'storeAnswer', function (token, site, answer) {
    const headers = answer.headers.filter(({ value }) => !value.startsWith('call '));
    return storeAnswer.call(this, token, site, { ...answer, headers });
  });
  await shares((page) => page.call({ id: '17' }));
});

test('endpoint: a batch warns if it contains the refresh', async () => {
  for (const batch of CALLS.batches) assert.match(await atEndpoint((page) => page.call(batch)), /combines the refresh/);
  assert.doesNotMatch(await atEndpoint((page) => page.call({ query: '{ cart orders }' })), /combines/);
});
