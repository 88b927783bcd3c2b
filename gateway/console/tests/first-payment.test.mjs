// From signing up to the first charge, over HTTP on one node. payments.test.mjs has the other cases.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from './support/cluster.mjs';
import { saveAndLoad, setUpService } from './support/service.mjs';

const { site, stripe, signUp, mailTo, moveTo, loggedSecrets } = await setUpService([], 1);
const MONTH = '2041-04';
/** The plan's fee for the last 21 days of April, and its tax. */
const [FEE_CENTS, TAX_CENTS] = [2_030, 386];

const chargesOf = ({ name }) => stripe.charges.filter(({ tenant }) => tenant === name).map(({ amount }) => amount);
const untilPaid = ({ api, email }) =>
  until(`${email} has paid`, async () => (await api('GET', `/invoices/${MONTH}`)).payment?.status === 'paid');

async function subscribe(email) {
  const customer = await signUp(email);
  await stripe.press((await customer.api('POST', '/billing/checkout')).url);
  await until(`${email} has a card`, async () => (await customer.api('GET', '/account')).hasCard);
  await customer.api('PUT', '/account/plan', { plan: 'professional' });
  await saveAndLoad(customer.api);
  return customer;
}

/** Charges the month at Stripe alone. A cluster that is restored from an earlier backup finds such an invoice. */
function chargeAtStripe({ name }) {
  const { account } = stripe;
  const { id: customer } = account.all('customer').find(({ metadata }) => metadata.psp_tenant === name);
  const { id } = account.createInvoice({ customer, metadata: { psp_tenant: name, psp_month: MONTH } });
  account.createItem({ customer, invoice: id, amount: FEE_CENTS });
  account.pay(id, {});
}

// A jump of the clock is an outage, for which an SLA would refund the month. The change applies from April on.
const { plans } = await site.operator('GET', '/plans');
await site.operator('PUT', '/plans/professional', { ...plans.professional, availabilityPpm: null });
await moveTo('2041-04-10T12:00Z');
const [customer, restored] = [await subscribe('new@example.com'), await subscribe('restored@example.com')];
chargeAtStripe(restored);
stripe.fail({ repeatEvent: 1 });
await moveTo('2041-05-01T12:00Z');

test('a new customer pays the first month once, with tax, although each event arrives twice', async () => {
  await untilPaid(customer);
  assert.match((await mailTo(customer.email, /receipt/i)).text, /\$24\.16/);
  await until('all events have arrived', () => stripe.waitingEvents() === 0);
  await customer.api('POST', '/billing/refresh');
  assert.deepEqual(chargesOf(customer), [FEE_CENTS + TAX_CENTS]);
});

test('a month that Stripe has already charged is not charged again', async () => {
  await untilPaid(restored);
  assert.deepEqual(chargesOf(restored), [FEE_CENTS]);
});

test('no node has logged a secret', () => assert.deepEqual(loggedSecrets(), []));
