// Orders of events in `use`, `lock` and `refresh`, with a real node and a scripted page in the place of a browser.

import assert from 'node:assert/strict';
import { AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSPError } from '../js/dist/index.js';
import { bridge, textOf } from '../js/dist/sharing/answers.js';
import { Lent } from '../js/dist/sharing/playwright/driver.js';
import { unshared } from '../js/dist/sharing/playwright/exchanges.js';
import { SessionApi } from '../js/dist/sharing/api.js';
import { Step } from '../js/dist/sharing/tokens.js';
import { SITE, ScriptedDriver, storage } from './sharing/scripted.mjs';
import {
  EXPIRED, FIRST, base64, browserOf, client, loggedIn, psp, refresh, scripted,
} from './sharing/scripted-logins.mjs';

const fail = () => Promise.reject(new Error('mine'));

test('`check` marks a loaded, a saved and a refreshed login as good, and no state that it has not seen', async () => {
  const { name, use } = await loggedIn();
  const goodAfter = async (work) => {
    await use(work, { check: scripted });
    return (await psp.history(name)).find(({ goodFor }) => goodFor.includes(SITE))?.version;
  };
  assert.equal(await goodAfter(() => {}), '1.1');
  assert.equal(await goodAfter((page) => page.set({ cart: 'tea' })), '1.2');
  assert.equal(await goodAfter(refresh), '1.3');
  const overtaken = (page) => {
    page.set({ cart: 'milk' });
    return psp.save(name, storage({ guest: 'yes' }));
  };
  assert.equal(await goodAfter(overtaken), '1.3');
  await assert.rejects(psp.rollback(name, '1.2'), { code: 'spent_token', sites: [SITE] });
  assert.deepEqual((await psp.rollback(name, 'last-good')).restored, { [SITE]: '1.3' });
});

test('a login in the middle of the work is marked as good', async () => {
  const { name, site, use } = await loggedIn();
  site.status = 401;
  await use(refresh, { check: scripted, login: scripted });
  const [{ version, goodFor }] = await psp.history(name);
  assert.deepEqual([site.logins, version, goodFor], [1, '1.2', [SITE]]);
});

test('an answer without a Date expires', async (t) => {
  const { use } = await loggedIn();
  await use(async (idle) => {
    await use(refresh);
    t.mock.timers.enable({ apis: ['Date'], now: Date.now() + 31_000 });
    await idle.refresh();
    assert.deepEqual(idle.events, ['restore']);
  });
});

test('a page stores an expired answer that no agent has saved, and cannot use it', async () => {
  const { site, use, stored } = await loggedIn();
  site.members = { access: EXPIRED, refresh: 'second' };
  await assert.rejects(use(refresh, { script: () => ({ store: () => assert.fail('dies') }) }), /dies/);
  await use(async (page) => {
    await page.refresh();
    assert.deepEqual(page.events, ['paused answer', 'reload']);
  });
  assert.match(await stored(), /second/);
});

test('a token that a saved state hides is not sent twice', async () => {
  const { site, use } = await loggedIn();
  // Each new page decrypts the first token, although the storage seems to show the answer.
  const script = () => ({ token: () => FIRST });
  site.members = { access: EXPIRED };
  await use(refresh, { script });
  await use(async (page) => {
    await page.refresh();
    assert.deepEqual(site.seen, [FIRST]);
    assert.deepEqual(page.answer.headers.map(({ name }) => name), ['date']);
  }, { script });
});

test('neither a logout nor a small change passes for an encrypted token', () => {
  const [sealed, access] = [base64(FIRST), randomUUID()];
  const request = { url: `https://${SITE}`, headers: {}, body: `refresh=${FIRST}` };
  const answer = { headers: [], body: base64(JSON.stringify({ access, refresh: randomUUID() })) };
  const step = new Step(request, answer, storage({ sealed, seen: '1' }));
  const states = [{ seen: '1' }, { sealed, seen: '2' }, { sealed, access }, { sealed: base64(access) }];
  assert.deepEqual(states.map((it) => step.isShownBy(storage(it), 4_000, true)), [false, false, false, true]);
});

test('a time in an answer is no new token', async () => {
  for (const due of [1_800_000_000, '2027-01-01T00:00:00Z']) {
    const { site, use, stored } = await loggedIn();
    site.members = { refresh: null, next_refresh: due, access: 'second' };
    await use(refresh, { script: (page) => ({ store: ({ access }) => page.set({ access }) }) });
    assert.match(await stored(), /second/);
  }
});

test('a page is restored if the joined answers lack the newest token', async () => {
  const { site, use } = await loggedIn();
  await use(async (idle) => {
    await use(refresh);
    site.members = { refresh: null };
    await use(refresh);
    await idle.refresh();
    assert.deepEqual(idle.events, ['restore']);
  });
});

test('joined answers keep large numbers', () => {
  const bodies = ['{"refresh":"r \\" 1"}', '{"id":12345678901234567891}'];
  const stored = bodies.map((body, index) => ({ url: SITE, generation: index + 1, body: base64(body) }));
  assert.equal(textOf(bridge(stored, SITE, { from: 0, to: 2 })), '{"id":12345678901234567891,"refresh":"r \\" 1"}');
});

test('a false `check` names its page without secrets, its time, and what to try', async () => {
  const { use } = await loggedIn();
  await assert.rejects(use(assert.fail, { check: scripted, script: () => ({ isLoggedIn: () => false }) }),
    /returned false for \d+ s \(at https:\/\/shop.example\/signin; if .*`url`.*make `check` wait/);
});

test('a false `check` after a 429 of the site reports nothing', async () => {
  const { site, use, health } = await loggedIn();
  site.status = 429;
  const script = (page) => ({ isLoggedIn: () => page.refresh().then(() => false) });
  await assert.rejects(use(assert.fail, { check: scripted, script }), { code: 'site_failed' });
  await use((page) => Object.assign(page, script(page)).set({ refresh: '' }), { check: scripted });
  assert.equal(await health(), 'ok');
});

const twoSites = { cookies: [], origins: [SITE, 'mail.example'].flatMap((it) => storage({ refresh: it }, it).origins) };
const both = { sites: [SITE, 'mail.example'], login: scripted };

test('a login leaves another of the `sites` that it has not touched', async () => {
  const { site, use, stored } = await loggedIn(twoSites);
  site.status = 401;
  await use(refresh, both);
  assert.equal(site.logins, 1);
  assert.match(await stored(), /mail.example/);
});

test('a login that does not mend the failed site fails the work', async () => {
  const { site, use } = await loggedIn(twoSites);
  site.status = 401;
  await assert.rejects(use((page) => page.refresh('mail.example'), both), /not logged in to mail.example/);
});

test('the wait for a login ends with the work', { timeout: 20_000 }, async () => {
  const { site, use, health } = await loggedIn();
  site.status = 401;
  await assert.rejects(use(async (page) => {
    void page.refresh();
    await until('the agent waits', async () => (await health()) === 'needs_login');
    await use(assert.fail).catch(fail);
  }, { waitForLogin: 30 }), /mine/);
});

test('an exclusive agent saves a rotation although `check` throws', async () => {
  const { use, stored } = await loggedIn();
  const options = { exclusive: true, check: scripted };
  const script = (page) => ({ isLoggedIn: () => (page.set({ refresh: 'second' }), fail()) });
  await assert.rejects(use(assert.fail, { ...options, script }), /mine/);
  assert.match(await stored(), /second/);
  for (const token of ['third', '']) {
    const work = (page) => Object.assign(page, { isLoggedIn: fail }).set({ refresh: token });
    await assert.rejects(use(work, options), /mine/);
    assert.match(await stored(), /third/);
  }
});

test('exclusive work that has lost its lock fails', async () => {
  const { use, http } = await loggedIn();
  await assert.rejects(use(() => http('/lock?force=true', 'DELETE'), { exclusive: true }), { code: 'lock_lost' });
});

test('work fails if its lock has run out while the cluster was out of reach', async (t) => {
  const { name } = await loggedIn();
  for (const method of ['renew', 'release']) {
    t.mock.method(SessionApi.prototype, method, () => Promise.reject(new PSPError('cut', { code: 'unreachable' })));
  }
  await assert.rejects(psp.lock(name, { ttlSeconds: 1 }, () => {
    const end = performance.now() + 1000;
    return until('the lock has run out', () => performance.now() > end);
  }), { code: 'lock_lost' });
});

test('a renewal that fails in an outage is retried before the next one is due', async (t) => {
  const { name } = await loggedIn();
  const times = [];
  t.mock.method(SessionApi.prototype, 'renew', () => {
    times.push(performance.now());
    return Promise.reject(new PSPError('cut', { code: 'unreachable' }));
  });
  await psp.lock(name, { ttlSeconds: 6 }, () => until('a second renewal', () => times.length > 1));
  assert.ok(times[1] - times[0] < 1900, `${times}`);
});

test('a page refreshes inside a `lock` of the work, which ends after the refresh', async () => {
  const { name, site, use, stored } = await loggedIn();
  await use(async (page) => {
    await psp.lock(name, () => page.refresh());
    assert.deepEqual(page.events, ['answer']);
    site.members = { refresh: 'third' };
    await psp.lock(name, () => new Promise((answered) => {
      page.store = (tokens) => answered(page.set(tokens));
      void page.refresh();
    }));
    assert.match(await stored(), /third/);
  }, { lock: { waitSeconds: 1 } });
});

test('a warning that throws does not prevent the save', async () => {
  const { use, stored } = await loggedIn();
  await assert.rejects(use((page) => page.set({ refresh: 'second' }), { by: client(assert.fail) }), /no pattern/);
  assert.match(await stored(), /second/);
});

test('`refresh` saves a cookie that only lasts longer', async () => {
  const now = Math.round(Date.now() / 1000);
  const cookie = { name: 'sid', value: FIRST, domain: SITE, path: '/', httpOnly: true };
  const jar = (seconds) => ({ cookies: [{ ...cookie, expires: now + seconds }], origins: [] });
  const { name, health } = await loggedIn(jar(600));
  await psp.refresh(name, () => jar(6_000));
  assert.equal((await psp.load(name)).cookies[0].expires, now + 6_000);
  assert.notEqual(await health(), 'needs_login');
});

test('`refresh` refuses a state that has lost its refresh token', async () => {
  const { name, stored } = await loggedIn();
  await assert.rejects(psp.refresh(name, () => storage({ error: 'invalid_grant' })), /no refresh token/);
  assert.ok((await stored()).includes(FIRST));
});

const withCookie = (value) =>
  ({ cookies: [{ name: 'sid', value, domain: SITE, path: '/', expires: -1, httpOnly: true }], origins: [] });

/** A refresh behind a redirect, as Playwright shows it. */
const redirected = (sent, issued, { postData = '', body = async () => Buffer.from('') } = {}) => unshared({
  url: () => `https://ada:secret@${SITE}/refresh`,
  method: () => 'POST',
  postData: () => postData,
  headers: () => ({}),
  allHeaders: async () => ({ cookie: `sid=${sent}` }),
  frame: () => undefined,
  isNavigationRequest: () => false,
  redirectedFrom: () => ({ url: () => `https://${SITE}/moved;jsessionid=secret` }),
  response: async () =>
    ({ status: () => 200, body, headersArray: async () => [{ name: 'Set-Cookie', value: `sid=${issued}` }] }),
});

test('an unshared refresh that is noticed before the last one is saved is saved, too', async () => {
  for (const postData of ['', `csrf=${FIRST}`]) {
    const { use, stored } = await loggedIn(withCookie('first'));
    await use(async (page) => {
      page.state = withCookie('second');
      const [first, second] = [['first', 'second'], ['second', 'third']]
        .map((tokens) => page.agent.contain(redirected(...tokens, { postData })));
      await first;
      page.state = withCookie('third');
      await second;
      assert.match(await stored(), /third/);
    });
  }
});

test('an unshared refresh in cookies needs no body', async () => {
  const { use, stored } = await loggedIn(withCookie('first'));
  await use((page) => {
    page.state = withCookie('second');
    return page.agent.contain(redirected('first', 'second', { body: fail }));
  });
  assert.match(await stored(), /second/);
  assert.equal(await redirected('first', 'first', { body: fail }).outcome(), 'unknown');
  assert.equal(await redirected('first', 'second', { body: fail, postData: `rt=${FIRST}` }).outcome(), 'unknown');
});

test('the warning of an unshared refresh has no secret of a URL', async () => {
  const [{ use }, warnings] = [await loggedIn(withCookie('first')), []];
  await use((page) => page.agent.contain(redirected('first', 'first')), { by: client((it) => warnings.push(it)) });
  assert.match(warnings.join(), /to https:\/\/shop.example\/refresh was not shared.*example\/moved redirects/);
});

test('after `check` has thrown, only a site that has lost its login is left out', async () => {
  const state = (shop, mail) =>
    ({ cookies: [], origins: [...storage(shop).origins, ...storage(mail, 'mail.example').origins] });
  for (const credential of ['sid', 'unnamed']) {
    const { use, stored, health } = await loggedIn(state({ [credential]: FIRST }, { sid: 'first', draft: FIRST }));
    const warnings = [];
    const options = { ...both, exclusive: true, check: scripted, by: client((it) => warnings.push(it)) };
    const work = (page) => Object.assign(page, { isLoggedIn: fail, state: state({ seen: '1' }, { sid: 'second' }) });
    await assert.rejects(use(work, options), /mine/);
    assert.match(await stored(), /second/);
    assert.ok((await stored()).includes(FIRST));
    assert.match(warnings.join(), /shop.example lost its credentials/);
    assert.equal(await health(), 'needs_login');
  }
});

for (const exclusive of [false, true]) {
  test(`a fixture's page refreshes inside a test's \`lock\`, with exclusive: ${exclusive}`, async () => {
    const { name, use } = await loggedIn();
    const lock = { waitSeconds: 0 };
    // A test runs outside the asynchronous context of its fixture.
    const body = AsyncResource.bind((page) => psp.lock(name, lock, () => page.refresh().then(() => page.events)));
    const browser = new Lent(browserOf('chromium'));
    assert.deepEqual(await use(body, { by: client(), browser, exclusive, lock }), ['answer']);
  });
}

test('a save inside `lock` does not hide a refresh that has got no answer', async () => {
  const { name, site, use, health } = await loggedIn();
  await assert.rejects(use((page) => psp.lock(name, async () => {
    await page.refresh();
    await psp.save(name, page.state);
    site.answer = () => 'unknown';
    await page.refresh();
    page.set({ cart: 'tea' });
    const save = (options) => psp.save(name, page.state, options).catch(({ code }) => code);
    site.codes = [await save(), await save({ sites: [`www.${SITE}`] }), await psp.lock(name, () => save())];
    site.other = await psp.save(name, twoSites, { sites: ['mail.example'] });
  })), /may be spent/);
  assert.deepEqual(site.codes, Array(3).fill('refresh_interrupted'));
  assert.deepEqual([site.other.kept, await health()], [[], 'needs_login']);
});

test('an exclusive agent cannot save over its own failed refresh', async () => {
  const { name, site, use, health } = await loggedIn();
  site.answer = () => 'unknown';
  await assert.rejects(use(async (page) => {
    await page.refresh();
    page.set({ cart: 'tea' });
    site.code = await psp.save(name, page.state).catch(({ code }) => code);
  }, { exclusive: true }), /may be spent/);
  assert.deepEqual([site.code, await health()], ['refresh_interrupted', 'needs_login']);
});

test('an exclusive agent without `login` that dies leaves no spent token, also after its own save', async () => {
  for (const saves of [false, true]) {
    const { name, use, http } = await loggedIn();
    await assert.rejects(use(async (page) => {
      page.set({ refresh: 'second' });
      if (saves) await psp.save(name, page.state);
      await http('/lock?force=true', 'DELETE');
    }, { exclusive: true }), { code: 'lock_lost' });
    await assert.rejects(use(() => undefined, { exclusive: true }), /may be spent/);
  }
});

test('an exclusive agent saves a rotation that follows its own save', async () => {
  const { name, use, stored } = await loggedIn();
  await use(async (page) => {
    page.set({ refresh: 'second' });
    await psp.save(name, page.state);
    page.set({ refresh: 'third' });
  }, { exclusive: true });
  assert.match(await stored(), /third/);
});

test('an exclusive agent keeps its note if a rotation cannot be saved', async () => {
  const { name, use } = await loggedIn();
  await use(async (page) => {
    page.set({ refresh: 'second' });
    const saving = psp.save(name, page.state);
    page.set({ refresh: 'third' });
    await saving;
  }, { exclusive: true });
  await assert.rejects(use(() => undefined, { exclusive: true }), /may be spent/);
});

test('an exclusive agent follows its own save while it serves a request', async () => {
  const { name, use, stored } = await loggedIn();
  await use(async (page) => {
    const pass = () => until('the save has arrived', async () => (await stored()).includes('second'))
      .then(() => psp.load(name));
    page.set({ refresh: 'second' });
    const preflight = page.agent.handle({ url: `https://${SITE}`, method: 'OPTIONS', headers: {}, body: '', pass });
    await Promise.all([preflight, psp.save(name, page.state)]);
    page.set({ refresh: 'third' });
  }, { exclusive: true });
  assert.match(await stored(), /third/);
});

test('the `login` of an exclusive agent may save in the middle of the work', { timeout: 20_000 }, async () => {
  const { name, site, use } = await loggedIn();
  site.status = 401;
  const script = (page) => ({
    logIn: () => psp.save(name, twoSites, { sites: ['mail.example'] })
      .then(() => ScriptedDriver.prototype.logIn.call(page)),
  });
  await use(refresh, { exclusive: true, login: scripted, script });
  assert.equal(site.logins, 1);
});

test('an exclusive agent has a note also after its own rollback', async () => {
  const { name, use, http } = await loggedIn();
  await psp.save(name, storage({ refresh: 'second' }));
  await use(async () => {
    await psp.rollback(name, '1.1', { force: true });
    assert.equal((await (await http('/sites')).json()).sites[SITE].refreshState, 'refreshing');
  }, { exclusive: true });
});

test('`refresh` inside exclusive work gets the token of the context, which gets the new one', async () => {
  const { name, use, http, stored, health } = await loggedIn();
  const seen = [];
  const renew = (state) => {
    seen.push(state.origins[0].localStorage[0].value);
    return storage({ refresh: `renewed ${seen.length}` });
  };
  await use(async (page) => {
    await psp.refresh(name, renew);
    page.set({ refresh: 'rotated' });
    await psp.lock(name, () => psp.refresh(name, renew));
    assert.deepEqual([seen, page.entries], [[FIRST, 'rotated'], { refresh: 'renewed 2' }]);
    assert.equal((await (await http('/sites')).json()).sites[SITE].refreshState, 'refreshing');
    page.set({ refresh: 'last' });
  }, { exclusive: true });
  assert.match(await stored(), /last/);
  assert.notEqual(await health(), 'needs_login');
});

test('a `refresh` that fails inside exclusive work leaves its note', { timeout: 20_000 }, async () => {
  const { name, use, health } = await loggedIn();
  await use(async () => {
    const renew = () => assert.rejects(psp.refresh(name, assert.fail), /may be spent/).then(fail);
    await assert.rejects(psp.refresh(name, renew), /mine/);
    await assert.rejects(psp.refresh(name, assert.fail), /may be spent/);
  }, { exclusive: true });
  assert.equal(await health(), 'needs_login');
});

test('an exclusive agent whose `check` is false keeps a token that has not changed', async () => {
  const { use } = await loggedIn();
  const options = { exclusive: true, check: scripted };
  await assert.rejects(use(assert.fail, { ...options, script: () => ({ isLoggedIn: () => false }) }), /returned false/);
  await use((page) => Object.assign(page, { isLoggedIn: () => false }).set({ cart: 'tea' }), options);
  await use(() => undefined, options);
});

test('a hidden token is not sent twice under a plain name, or after its answer is dropped', async () => {
  for (const [field, later] of [['token', 0], ['refresh', 10]]) {
    const { site, use } = await loggedIn(storage({ sealed: base64(FIRST) }));
    const script = () => ({ field, token: () => FIRST });
    await use(refresh, { script });
    for (let count = 0; count < later; count++) await use(refresh);
    await use(refresh, { script, login: scripted });
    assert.deepEqual([site.seen.lastIndexOf(FIRST), site.logins], [0, later ? 1 : 0]);
  }
});

test('a plain `token` that stays in the storage is sent for each refresh', async () => {
  const { site, use } = await loggedIn();
  const script = (page) => ({ field: 'token', store: ({ token }) => page.set({ access: token }) });
  for (let count = 0; count < 2; count++) {
    site.members = { refresh: undefined, token: randomUUID() };
    await use(refresh, { script });
  }
  assert.deepEqual(site.seen, [FIRST, FIRST]);
});

test('a hidden token that cannot be recognized warns', async () => {
  const [{ use }, warnings] = [await loggedIn(storage({ sealed: base64(FIRST) })), []];
  const script = (page) => ({ field: 'ticket', token: () => FIRST, store: () => page.set({ log: randomUUID() }) });
  await use(refresh, { script, by: client((it) => warnings.push(it)) });
  assert.match(warnings.join(), /encrypt.*`exclusive`/);
});

test('only Chromium shares a refresh, whether its pattern is given, stored or late', async () => {
  const { site, use } = await loggedIn();
  const [browser, refusal] = [browserOf('firefox'), /firefox.*Chromium.*`exclusive`/];
  const script = () => ({ open: assert.fail });
  await assert.rejects(use(assert.fail, { browser, script }), refusal);
  await assert.rejects(use(async (page) => {
    await use(() => {});
    await page.agent.learn('POST', [SITE]);
    await page.refresh();
  }, { browser, refresh: undefined }), refusal);
  await assert.rejects(use(assert.fail, { browser, script, refresh: undefined }), refusal);
  await use(refresh, { browser, exclusive: true });
  assert.deepEqual(site.seen, [FIRST]);
});

test('`refresh` in exclusive work is refused if a passed redirect has lost its answer', async () => {
  const { name, use, health } = await loggedIn();
  const content = { url: `https://${SITE}/refresh`, method: 'POST', headers: {}, body: `refresh=${FIRST}` };
  await assert.rejects(use(async (page) => {
    await page.agent.contain({ content, pageHost: SITE, outcome: async () => 'unknown' });
    await psp.refresh(name, (state) => state);
  }, { exclusive: true }), { code: 'refresh_interrupted' });
  assert.equal(await health(), 'needs_login');
});
