// Plans, payment and closing, over HTTP. The tests follow a few customers from April to June, so their order matters.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { RARE, until } from './support/cluster.mjs';
import { bodyOf, caller, login, saveAndLoad, setUpService, storedValue } from './support/service.mjs';

const service = await setUpService();
const { site, smtp, stripe, clock, signUp, addMember, mailTo, metric, moveTo } = service;
// A jump of the clock is an outage, for which an SLA would refund the month. The change applies from April on.
const { plans } = await site.operator('GET', '/plans');
for (const [name, plan] of Object.entries(plans))
  await site.operator('PUT', `/plans/${name}`, { ...plan, availabilityPpm: null });
await moveTo('2041-04-10T12:00Z');
const [switcher, debtor, leaver, small, renewer, defaulter] = await Promise.all(
  ['switcher', 'debtor', 'leaver', 'small', 'renewer', 'defaulter'].map((name) =>
    signUp(`${name}@example.com`, `${name} & Söhne=1`),
  ),
);
const accountant = await addMember(debtor, 'accountant@example.com', 'billing');
const FAILED = /failed|could not/i;

const accountOf = ({ api }) => api('GET', '/account');
const choose = ({ api }, plan) => api('PUT', '/account/plan', { plan });
const chargesOf = ({ name }) => stripe.charges.filter(({ tenant }) => tenant === name).map(({ amount }) => amount);
const atStripe = ({ name }) => stripe.account.all('customer').find(({ metadata }) => metadata.psp_tenant === name);
const save = ({ api }, name, value) => api.send('PUT', `/sessions/@${name}`, login(value));
const reminders = () => smtp.mails.filter(({ to, text }) => to.includes(debtor.email) && FAILED.test(text));
const threeRounds = () => sleep(1500);
const refusal = (response) => bodyOf(response, 402).code;

/** Waits until three responses in a row, one from each node, show such an account. */
const untilAccount = (customer, holds) =>
  until(`${customer.email}: ${holds}`, async () =>
    (await Promise.all([0, 1, 2].map(() => accountOf(customer)))).every(holds),
  );
const untilStanding = (customer, wanted) => untilAccount(customer, ({ standing }) => standing === wanted);
const untilPayment = (customer, month, status) =>
  untilAccount(customer, ({ payments }) => payments.find((payment) => payment.month === month)?.status === status);

async function pressAt({ api }, path, query = '') {
  const { url } = await api('POST', path);
  service.secrets.push(url);
  await stripe.press(url + query);
}

test("a paid plan needs a card, of which Stripe's event tells", async () => {
  assert.equal(refusal(await debtor.api.send('PUT', '/account/plan', { plan: 'payg' })), 'card_required');
  for (const customer of [switcher, debtor, leaver, small, renewer, defaulter]) {
    await pressAt(customer, '/billing/checkout');
    await untilAccount(customer, ({ hasCard }) => hasCard);
    await choose(customer, [debtor, renewer, defaulter].includes(customer) ? 'professional' : 'payg');
    await saveAndLoad(customer.api);
  }
  assert.equal(atStripe(debtor).name, 'debtor & Söhne=1');
});

test('a card that is replaced or removed in the portal stays so', async () => {
  await pressAt(small, '/billing/portal');
  const chosen = { ...atStripe(small).invoice_settings };
  await small.api('POST', '/billing/refresh');
  assert.deepEqual(atStripe(small).invoice_settings, chosen);
  await pressAt(small, '/billing/portal', '?remove');
  assert.equal((await small.api('POST', '/billing/refresh')).hasCard, false);
});

test('going from payg to enterprise and back costs the fee until the end of the month', async () => {
  const up = await choose(switcher, 'enterprise');
  assert.deepEqual([up.immediate, up.feeThisMonthMicroDollars], [true, (199_000_000 * 21) / 30]);
  for (let index = 0; index < 10; index += 1) await switcher.api('POST', '/sessions', {});
  const down = await choose(switcher, 'payg');
  assert.deepEqual([down.immediate, Date.parse(down.from)], [false, Date.parse('2041-05-01')]);
  const invoice = () => switcher.api('GET', '/invoices/2041-04');
  await until('the sessions are booked', async () => (await invoice()).activeSessions === 11);
  assert.equal((await invoice()).totalCents, 13_930 + 1);
  bodyOf(await switcher.api.send('PUT', '/account/plan', { plan: 'free' }), 400);
});

test('the billing role sees money and no login, and members and readers cannot pay', async () => {
  const keyOf = async (role) => caller(site.url, (await debtor.api('POST', '/keys', { name: role, role })).key);
  const hidden =
    'sessions sessions/@shop sessions/@shop/sites search events edges analytics conflicts keys webhooks audit';
  const pages = ['/billing/checkout', '/billing/portal', '/billing/refresh'];
  for (const api of [accountant, await keyOf('billing')]) {
    for (const path of ['tenant', 'account', 'usage', 'usage/export', 'invoices/2041-04', 'sla'])
      await api('GET', `/${path}`);
    for (const path of pages) await api('POST', path);
    for (const path of hidden.split(' ')) assert.equal((await api.send('GET', `/${path}`)).status, 403, path);
    bodyOf(await save({ api }, 'shop', 'billing'), 403);
    bodyOf(await api.send('PUT', '/account/plan', { plan: 'enterprise' }), 403);
    bodyOf(await api.send('POST', '/account/close', { name: debtor.name }), 403);
  }
  for (const api of [await keyOf('member'), await keyOf('reader')])
    for (const path of pages) bodyOf(await api.send('POST', path), 403);
  assert.equal((await accountant('GET', '/invoices/2041-04')).developers, 1);
});

test("a member's open stream ends when the member gets the billing role", async () => {
  await small.api('PUT', '/members', { name: 'watcher', role: 'reader' });
  const { key } = await small.api('POST', '/keys', { name: 'watcher', role: 'reader', member: 'watcher' });
  const headers = { Authorization: `Bearer ${key}` };
  const stream = await fetch(`${site.url}/api/v2/events`, { headers, signal: AbortSignal.timeout(30_000) });
  assert.equal(stream.status, 200);
  await small.api('PUT', '/members', { name: 'watcher', role: 'billing' });
  await stream.text();
});

test('a closed account is read-only until it is reopened', async () => {
  bodyOf(await debtor.api.send('POST', '/account/close', { name: leaver.name }), 400);
  await debtor.api('POST', '/account/close', { name: debtor.name });
  await untilStanding(debtor, 'closing');
  assert.equal(refusal(await save(debtor, 'shop', 'closed')), 'account_closing');
  assert.equal(await storedValue(debtor.api), '3');
  await mailTo(debtor.email, /erased/);
  await debtor.api('DELETE', '/account/close');
  await untilStanding(debtor, 'good');
  await saveAndLoad(debtor.api);
});

test('loads and saves finish while Stripe hangs, and the metrics show it', async (t) => {
  t.after(() => stripe.fail());
  t.after(stripe.release);
  stripe.fail({ hang: 1 });
  const waiting = [switcher, debtor, leaver].map(({ api }) => api.send('POST', '/billing/portal'));
  await until('the requests hang', () => stripe.hanging() >= 3);
  assert.equal(await Promise.race([saveAndLoad(debtor.api).then(() => 'saved'), ...waiting]), 'saved');
  // Only RARE=1 waits for the nodes' own timeout.
  if (RARE.skip) {
    stripe.fail({ outage: 1 });
    stripe.release();
  }
  for (const response of await Promise.all(waiting)) bodyOf(response, 503);
  assert.ok((await metric('psp_stripe_requests_total{outcome="failed"}')) >= 3);
});

test('a month that closes during an outage is collected afterwards, and a decline is mailed', async () => {
  stripe.fail({ outage: 1 });
  stripe.declineCards(true);
  await moveTo('2041-05-01T12:00Z');
  await until('accounts are behind', async () => (await metric('psp_accounts_behind')) > 0);
  stripe.fail({ repeatEvent: 1 });
  for (const customer of [switcher, debtor, renewer, defaulter]) await untilPayment(customer, '2041-04', 'failed');
  for (const address of [debtor.email, 'accountant@example.com'])
    assert.match((await mailTo(address, FAILED)).text, /\$24\.16/);
  await until('no account is behind', async () => (await metric('psp_accounts_behind')) === 0);
  assert.equal((await accountOf(debtor)).standing, 'good');
});

test("a sum below Stripe's minimum counts as paid", async () => {
  await untilPayment(small, '2041-04', 'paid');
  assert.deepEqual([chargesOf(small), atStripe(small).balance], [[], 1]);
});

test('an event needs a fresh signature, and even then it pays nothing', async () => {
  const invoice = stripe.invoices().find(({ metadata }) => metadata.psp_tenant === debtor.name);
  const body = JSON.stringify({ type: 'invoice.paid', data: { object: { ...invoice, status: 'paid' } } });
  const post = async (signature) =>
    (await fetch(`${site.url}/stripe/events`, { method: 'POST', body, headers: { 'Stripe-Signature': signature } }))
      .status;
  const stale = stripe.sign(body, { timestamp: Math.floor(clock.now() / 1000) - 310 });
  const wrong = ['', 't=x,v1=y', stale, stripe.sign(`${body} `), stripe.sign(body, { secret: 'whsec_other' })];
  for (const signature of wrong) assert.equal(await post(signature), 400, signature);
  assert.equal(await metric('psp_stripe_events_total{outcome="rejected"}'), wrong.length);
  // While its secret is rotated, Stripe signs with both.
  assert.ok((await post(stripe.sign(body).replace(',', `,v1=${'0'.repeat(64)},`))) < 300);
  assert.equal((await accountOf(debtor)).payments[0].status, 'failed');
});

test('a new card from Checkout or the portal pays the failed invoice once, with tax', async (t) => {
  t.after(() => stripe.declineCards(true));
  stripe.declineCards(false);
  await pressAt(switcher, '/billing/checkout');
  await Promise.all([0, 1, 2].map(() => switcher.api('POST', '/billing/refresh')));
  await untilPayment(switcher, '2041-04', 'paid');
  assert.deepEqual(chargesOf(switcher), [13_931 + 2_647]);
  assert.equal((await switcher.api('GET', '/invoices/2041-04')).payment.taxCents, 2_647);
  assert.match((await mailTo(switcher.email, /receipt/i)).text, /\$165\.78/);
  const { plan, totalCents } = await switcher.api('GET', '/invoices/2041-05');
  assert.deepEqual([plan, totalCents], ['payg', 0]);
  await pressAt(renewer, '/billing/portal');
  await untilPayment(renewer, '2041-04', 'paid');
  assert.deepEqual(chargesOf(renewer), [2_030 + 386]);
});

test('after 14 days, a debtor keeps using stored logins, and a closed account is erased', async () => {
  await choose(leaver, 'professional');
  for (const { api, name, email } of [leaver, defaulter]) {
    await api('POST', '/account/close', { name });
    await mailTo(email, /erased/);
  }
  // The leader records a mail after it is sent, and erases only a week after that.
  await threeRounds();
  await moveTo('2041-05-15T11:00Z');
  await mailTo(debtor.email, FAILED);
  // Further rounds neither repeat the reminder of day 13, nor make up for that of day 7.
  await threeRounds();
  assert.equal(reminders().length, 2);
  assert.deepEqual([(await accountOf(debtor)).standing, (await accountOf(leaver)).standing], ['good', 'closing']);
  await moveTo('2041-05-15T13:00Z');
  await untilStanding(debtor, 'overdue');
  assert.equal(refusal(await save(debtor, 'new', '1')), 'payment_overdue');
  bodyOf(await save(debtor, 'shop', 'rotated'), 200);
  assert.equal(await storedValue(debtor.api), 'rotated');
  await mailTo(leaver.email, /erased[^]*receipt/i);
  bodyOf(await leaver.api.send('GET', '/sessions/@shop'), 401);
});

test('after an erasure, only a person without debts can sign up again', async () => {
  await signUp(leaver.email);
  await mailTo(defaulter.email, /erased[^]*receipt/i);
  const { browser, proof } = await service.verify(defaulter.email);
  bodyOf(await browser.send('POST', '/sign-up', { proof, title: 'Again' }), 400);
});

test('after 30 days, logins are read-only', async () => {
  await moveTo('2041-05-31T13:00Z');
  await untilStanding(debtor, 'readOnly');
  assert.equal(refusal(await save(debtor, 'shop', 'refused')), 'payment_overdue');
  assert.equal(await storedValue(debtor.api), 'rotated');
  await mailTo(debtor.email, FAILED);
  assert.equal(reminders().length, 3);
});

test('paying a written-off invoice lifts everything, and whole read-only days have no fee', async () => {
  stripe.account.mark(
    stripe.invoices().find(({ metadata }) => metadata.psp_tenant === debtor.name).id,
    'uncollectible',
  );
  stripe.declineCards(false);
  await moveTo('2041-06-11T12:00Z');
  await untilPayment(debtor, '2041-05', 'paid');
  assert.equal((await accountOf(debtor)).standing, 'readOnly');
  await pressAt(debtor, '/invoices/2041-04/receipt');
  await untilStanding(debtor, 'good');
  assert.equal(await storedValue(debtor.api), 'rotated');
  await saveAndLoad(debtor.api);
  bodyOf(await save(debtor, 'new', '1'), 201);
  assert.deepEqual(chargesOf(debtor), [2_900 + 551, 2_030 + 386]);
  assert.equal((await debtor.api('GET', '/invoices/2041-06')).totalCents, Math.round((2_900 * 20) / 30));
});

test("an erased account pays for its last 14 days, with tax and April's cent", async () => {
  await until('the last charge', () => chargesOf(leaver).length);
  assert.deepEqual(chargesOf(leaver), [1_310 + 249 + 1]);
});

test("an erased account's audit log ends after 30 days", async () => {
  const records = async ({ name }) => (await site.operator('GET', `/tenants/${name}/audit`)).records.length;
  assert.ok(await records(leaver));
  await moveTo('2041-06-15T12:00Z');
  await until('the log is deleted', async () => (await records(leaver)) === 0);
  assert.ok(await records(debtor));
});

test("an owner who has used up the day's calls can still add a card and upgrade in the console", async () => {
  const { free } = plans;
  await site.operator('PUT', '/plans/free', { ...free, limits: { ...free.limits, callsPerDay: 10 } });
  const { browser: api, api: agent } = await signUp('eager@example.com');
  const list = () => Promise.all([0, 1, 2].map(async () => (await agent.send('GET', '/sessions')).status));
  await until('the calls are used up', async () => (await list()).every((status) => status === 429));
  await accountOf({ api });
  await pressAt({ api }, '/billing/checkout');
  await api('POST', '/billing/refresh');
  await choose({ api }, 'payg');
  await until('calls work again', async () => (await list()).every((status) => status === 200));
});

test("every request fits the types of Stripe's SDK", async () => assert.deepEqual(await stripe.typeErrors(), []));

test('no node has logged a secret or the URL of a payment page', () => assert.deepEqual(service.loggedSecrets(), []));
