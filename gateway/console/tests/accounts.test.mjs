// Sign-in by e-mail, the device flow and notices, over HTTP. Each step goes to another node.

import assert from 'node:assert/strict';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { MINUTE } from './support/clock.mjs';
import { RARE, report, until } from './support/cluster.mjs';
import { listen } from './support/proxy.mjs';
import { bodyOf, caller, login, randomId, saveAndLoad, setUpService } from './support/service.mjs';

const service = await setUpService();
const { site, smtp, clock, secrets, askForCode, verify, signUp, addMember, mailTo, metric, moveTo } = service;
const acme = await signUp('owner@example.com');
const GRANT = 'urn:ietf:params:oauth:grant-type:device_code';

const times = (count, act) => Promise.all(Array.from({ length: count }, (_, index) => act(index)));
const statuses = (responses) => responses.map(({ status }) => status).sort();
const askForMail = (email, browser = caller(site.url)) => browser.send('POST', '/sign-in/email', { email });
const enter = (browser, input, headers) => browser.send('POST', '/sign-in/verify', input, headers);

async function startDevice() {
  const program = caller(site.url);
  const codes = bodyOf(await program.form('/oauth/device', { client_id: 'test', device_name: 'laptop' }), 200);
  secrets.push(codes.device_code, codes.user_code);
  return {
    program,
    seconds: codes.expires_in,
    poll: (headers) => program.form('/oauth/token', { grant_type: GRANT, device_code: codes.device_code }, headers),
    decide: (person, approve) => person.send('POST', '/device', { userCode: codes.user_code, approve }),
  };
}

test('a mailed code works once, even in a race, and only its winner can retry', async () => {
  const browser = caller(site.url);
  const input = await askForCode(browser, 'once@example.com');
  const keys = await times(3, () => ({ 'Idempotency-Key': randomId() }));
  const responses = await times(3, (index) => enter(browser, input, keys[index]));
  assert.deepEqual(statuses(responses), [200, 401, 401]);
  bodyOf(await enter(browser, input, keys[responses.findIndex(({ status }) => status === 200)]), 200);
  bodyOf(await enter(browser, input), 401);
});

test('the fifth try of a code works, and the sixth does not', async () => {
  for (const mistakes of [4, 5]) {
    const browser = caller(site.url);
    const input = await askForCode(browser, 'typos@example.com');
    const mistyped = (index) => ({
      ...input,
      code: `${(Number(input.code[0]) + index + 1) % 10}${input.code.slice(1)}`,
    });
    await times(mistakes, async (index) => bodyOf(await enter(browser, mistyped(index)), 401));
    bodyOf(await enter(browser, input), mistakes === 4 ? 200 : 401);
  }
});

test("a code and its proof work only in the browser that asked, and only for the person's tenants", async () => {
  const [browser, other] = [caller(site.url), caller(site.url)];
  const input = await askForCode(browser, acme.email);
  bodyOf(await enter(other, input), 401);
  bodyOf(await enter(other, { ...(await askForCode(other, acme.email)), code: input.code }), 401);
  const { proof } = bodyOf(await enter(browser, input), 200);
  bodyOf(await other.send('POST', '/sign-in', { proof, tenant: acme.name }), 401);
  bodyOf(await browser.send('POST', '/sign-in', { proof, tenant: 'payg' }), 403);
  bodyOf(await browser.send('POST', '/sign-in', { proof, tenant: acme.name }), 204);
});

test('a known and an unknown address get the same response', async () => {
  const shapeFor = async (email) =>
    Object.entries(bodyOf(await askForMail(email), 202)).map(([field, value]) => [field, value.length]);
  assert.deepEqual(await shapeFor(acme.email), await shapeFor('other@example.com'));
});

test('a +tag gives neither a second account nor access to the first', async () => {
  await signUp('founder@example.com');
  const { browser, proof, canSignUp, tenants } = await verify('founder+more@example.com');
  assert.deepEqual({ canSignUp, tenants }, { canSignUp: false, tenants: [] });
  bodyOf(await browser.send('POST', '/sign-up', { proof, title: 'Second' }), 400);
});

test('a mailbox gets five codes an hour for each IP address and twenty in all, from all nodes together', async () => {
  const browser = caller(site.url);
  const responses = await times(7, (index) => askForMail(`Busy+${index}@example.com`, browser));
  assert.deepEqual(statuses(responses), [202, 202, 202, 202, 202, 429, 429]);
  await times(15, async () => bodyOf(await askForMail('busy@example.com'), 202));
  bodyOf(await askForMail('busy@example.com'), 429);
  assert.equal(smtp.mails.filter(({ to }) => /^busy/i.test(to[0])).length, 20);
});

test('the only owner cannot lock the account out', async () => {
  bodyOf(await acme.browser.send('PATCH', '/account', { emailSignIn: false }), 400);
  bodyOf(await acme.api.send('DELETE', `/members?name=${acme.email}`), 400);
});

test('a device code gives one key, which cannot delete and can be revoked', async () => {
  const { program, poll, decide } = await startDevice();
  assert.equal(bodyOf(await decide(acme.browser), 200).address, program.address);
  assert.equal(bodyOf(await poll(), 400).error, 'authorization_pending');
  bodyOf(await decide(acme.browser, true), 200);
  const keys = await times(3, () => ({ 'Idempotency-Key': randomId() }));
  const responses = await times(3, (index) => poll(keys[index]));
  assert.deepEqual(statuses(responses), [200, 400, 400]);
  const winner = responses.findIndex(({ status }) => status === 200);
  const { access_token: token, role, tenant } = responses[winner].body;
  secrets.push(token);
  assert.deepEqual([role, tenant], ['member', acme.name]);
  assert.equal(bodyOf(await poll(keys[winner]), 200).access_token, token);
  bodyOf(await poll(), 400);
  const api = caller(site.url, token);
  await saveAndLoad(api);
  bodyOf(await api.send('DELETE', '/sessions/@shop'), 403);
  bodyOf(await (await startDevice()).decide(api, true), 403);
  bodyOf(await program.form('/oauth/revoke', { token }), 200);
  await until('the key is revoked', async () => (await api.send('GET', '/sessions/@shop')).status === 401);
});

test("a denial is final, and a reader's approval gives a reader's key", async () => {
  const [denied, approved] = await times(2, startDevice);
  bodyOf(await denied.decide(acme.browser, false), 200);
  bodyOf(await denied.decide(acme.browser, true), 400);
  assert.equal(bodyOf(await denied.poll(), 400).error, 'access_denied');
  bodyOf(await approved.decide(await addMember(acme, 'reader@example.com', 'reader'), true), 200);
  assert.equal(bodyOf(await approved.poll(), 200).role, 'reader');
});

test('an address names one recipient, and notices go only to members who have signed in', async () => {
  const wrong = ['a@example.com\r\nBcc: b@example.com', 'a@example.com,b@example.com', 'A <a@example.com>', 'a', ''];
  for (const email of wrong) bodyOf(await askForMail(email), 400);
  await acme.api('PUT', '/members', { name: 'absent@example.com', role: 'member' });
  for (const to of [...wrong, 'stranger@example.com', 'absent@example.com', `${acme.email}?bcc=b@example.com`])
    bodyOf(await acme.api.send('POST', '/webhooks', { url: `mailto:${to}` }), 400);
});

test("a broken login is mailed after a 451, and users' text stays text there and in Slack", async (t) => {
  const title = 'Ünï <b>&</b> <!channel> =?utf-8?q?=0D=0ABcc:_x?=';
  const { browser, proof } = await verify('text@example.com');
  bodyOf(await browser.send('POST', '/sign-up', { proof, title: 'Acme\r\nBcc: b@example.com' }), 400);
  const { api, email, name } = await signUp('text@example.com', title);
  const messages = [];
  const slack = await listen(async (request, response) => {
    messages.push(await json(request));
    response.end('ok');
  });
  t.after(slack.stop);
  t.after(() => smtp.fail());
  await api('POST', '/webhooks', { url: slack.url, format: 'slack' });
  for (const markup of ['<!channel>', 'a\r\nBcc: b'])
    bodyOf(await api.send('PUT', `/sessions/@${encodeURIComponent(markup)}`, login('1')), 400);
  const { id } = await api('PUT', '/sessions/@my_own_shop', login('the-cookie'));
  const failed = await metric('psp_mails_total{outcome="failed"}');
  smtp.fail(451);
  await report(api, 'my_own_shop', 'needs_login');
  await until('the mail is deferred', async () => (await metric('psp_mails_total{outcome="failed"}')) > failed);
  bodyOf(await askForMail('deferred@example.com'), 503);
  smtp.fail();
  const notice = await mailTo(email, /my_own_shop/);
  assert.ok(notice.text.includes(`/console/logins/${id}`), notice.text);
  const message = JSON.stringify(await until('Slack has a message', () => messages[0]));
  assert.match(message, /my_own_shop/);
  assert.doesNotMatch(message, /<!channel>|<b>|the-cookie/);
  await api('POST', '/account/close', { name });
  const closing = await mailTo(email, /erased/);
  assert.ok(closing.text.includes(title), closing.text);
  for (const { to, subject, text, parsed } of [notice, closing]) {
    assert.deepEqual([to, parsed.bcc, parsed.html, parsed.attachments], [[email], undefined, false, []]);
    assert.doesNotMatch(subject, /[\r\n]/);
    assert.doesNotMatch(text, /the-cookie/);
  }
});

test('the events of the minute after a notice share one mail', RARE, async () => {
  const { api, email } = await signUp('digest@example.com');
  await api('POST', '/webhooks', { url: `mailto:${email}`, events: ['session.deleted'] });
  for (const name of ['login-1', 'login-2', 'login-3']) await api('PUT', `/sessions/@${name}`, login('1'));
  await api('DELETE', '/sessions/@login-1');
  await mailTo(email, /login-1/);
  const first = clock.now();
  await api('DELETE', '/sessions/@login-2');
  await until('half a minute has passed', () => clock.now() > first + MINUTE / 2);
  await api('DELETE', '/sessions/@login-3');
  assert.deepEqual((await mailTo(email, /login-2/)).text.match(/login-\d/g), ['login-2', 'login-3']);
});

test('loads and saves finish while mails hang', async (t) => {
  t.after(() => smtp.fail());
  const failed = await metric('psp_mails_total{outcome="failed"}');
  smtp.fail('hang');
  const waiting = [0, 1, 2, 3, 4, 5].map((index) => askForMail(`hung${index}@example.com`));
  await until('the mails hang', () => smtp.hanging() === 6);
  assert.equal(await Promise.race([saveAndLoad(acme.api).then(() => 'saved'), ...waiting]), 'saved');
  // Only RARE=1 waits for the nodes' own timeout.
  if (RARE.skip) smtp.fail();
  for (const response of await Promise.all(waiting)) bodyOf(response, 503);
  assert.equal(await metric('psp_mails_total{outcome="failed"}'), failed + 6);
});

test('codes and proofs survive a restart, and then expire', async () => {
  const browser = caller(site.url);
  const [early, late] = await times(2, (index) => askForCode(browser, `slow${index}@example.com`));
  const [approved, undecided] = await times(2, startDevice);
  const person = await verify('slow@example.com');
  const asked = clock.now();
  await moveTo(asked + 8 * MINUTE);
  bodyOf(await enter(browser, early), 200);
  bodyOf(await approved.decide(acme.api, true), 200);
  assert.equal(approved.seconds, 600);
  await moveTo(asked + 10.1 * MINUTE);
  bodyOf(await enter(browser, late), 401);
  bodyOf(await person.browser.send('POST', '/sign-up', { proof: person.proof, title: 'Late' }), 401);
  bodyOf(await undecided.decide(acme.api, true), 400);
  assert.equal(bodyOf(await approved.poll(), 400).error, 'expired_token');
});

test('a node limits the codes for each IP address and for all, by the address that a trusted proxy has added', async () => {
  await moveTo(clock.now() + MINUTE, ['accounts.codes_per_address=2', 'accounts.codes_per_hour=3']);
  const client = caller(site.nodes[0].http);
  const askers = [
    (headers) => client.send('POST', '/sign-in/email', { email: `${randomId()}@example.com` }, headers),
    (headers) => client.form('/oauth/device', {}, headers),
  ];
  for (const ask of askers) {
    const limited = [];
    for (const chain of ['192.0.2.1', '192.0.2.1', '192.0.2.9, 192.0.2.1', '192.0.2.2', '192.0.2.3'])
      limited.push((await ask({ 'X-Forwarded-For': chain })).status === 429);
    assert.deepEqual(limited, [false, false, true, false, true]);
  }
});

test('without a trusted proxy, X-Forwarded-For does not count', async () => {
  await moveTo(clock.now() + MINUTE, ['accounts.codes_per_address=2', 'accounts.trusted_proxies=[]']);
  const responses = await times(3, (index) => askForMail(`direct${index}@example.com`, caller(site.nodes[0].http)));
  assert.deepEqual(statuses(responses), [202, 202, 429]);
});

test('no node has logged a code or a secret', () => assert.deepEqual(service.loggedSecrets(), []));
