// Page tools, called by the official MCP clients of both revisions.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { ALWAYS, until } from './program/commands.mjs';
import { LOGIN_URL, agentAt, refOf } from './worker/agent-routes.mjs';
import { startLeakySite } from './worker/leaky-site.mjs';
import { startScriptedGateway } from './worker/scripted-gateway.mjs';

const TOOLS = ['open', 'read', 'click', 'type', 'select', 'press', 'screenshot', 'tabs'];
let gateway;

before(async () => (gateway = await startScriptedGateway({ args: ['--allow', '127.0.0.1'] })));
after(() => gateway?.stop());

/** The login has an earlier version, with other credentials. */
async function startShop(t) {
  const site = await startLeakySite(t);
  const name = await gateway.hosting.store(site.newLogin());
  await gateway.hosting.psp.save(name, site.newLogin());
  const browser = await gateway.lease(t, name, { allowedHosts: { version: 1, hosts: ['shop.test'] } });
  return { site, name, browser };
}

test('both official clients fill in a form, each in tabs of its own', ALWAYS, async (t) => {
  const { site, name, browser } = await startShop(t);
  let tools;
  for (const revision of ['2026-07-28', '2025-11-25']) {
    const agent = agentAt(browser, revision);
    const { client, call, fail } = (tools = await agent.connect(t, revision));
    const listed = (await client.listTools()).tools.map((tool) => tool.name);
    assert.deepEqual([listed, agent.log], [TOOLS, []]);
    assert.equal(await call('tabs'), '1: no web page (current)');

    const form = await call('open', { url: `${site.url}/form` });
    await call('type', { ref: refOf(form, 'textbox "Item"'), text: 'teas' });
    await call('press', { key: 'Backspace' });
    const size = refOf(form, 'combobox "Size"');
    assert.match(await fail('select', { ref: size, values: ['l'] }), /no such option/);
    await call('select', { ref: size, values: ['L'] });
    assert.match(await call('screenshot'), /image\/jpeg/);
    await call('click', { ref: refOf(form, 'link "Help"') });
    await until('the popup is listed', async () => /^2: .*\/help$/m.test(await call('tabs')));
    const buy = refOf(form, 'button "Buy"');
    assert.match(await call('click', { ref: buy }), /A dialog was dismissed: "Really\?"/);
    assert.match(await call('click', { ref: buy, confirm: true }), /Ada at \/orders item=tea&size=L/);
    const entry = { tool: 'click', host: 'shop.test', path: '/orders/*', status: 200, outcome: 'ok' };
    assert.deepEqual(agent.log.at(-1), entry);

    assert.match(await fail('click', { ref: buy }), /has no element/);
    assert.match(await fail('tabs', { select: 3 }), /no tab 3/);
    assert.match(await call('tabs', { select: 2, close: 1 }), /^2: .*\/help \(current\)$/);
    assert.match(await call('read'), /Ada at \/help/);
    await call('open', { url: `${site.url}/third`, newTab: true });
    assert.match(await call('tabs'), /^2: .*\/help\n3: .*\/third \(current\)$/);
  }

  await gateway.hosting.psp.report(name, { site: 'shop.test', status: 'needs_login' });
  const notice = `The login needs a person for shop.test. Ask your user to log in again at ${LOGIN_URL}\n`;
  await until('the tool asks for a person', async () => (await tools.call('read')).startsWith(notice));
});

test('no tool reveals a credential, or leaves the allowed hosts', ALWAYS, async (t) => {
  const { site, browser } = await startShop(t);
  const agent = agentAt(browser, 'curious');
  const { call, fail } = await agent.connect(t);
  const open = (path) => call('open', { url: site.url + path });
  const redirect = (to) => `/redirect?to=${encodeURIComponent(to)}`;

  const page = await open('/print');
  assert.match(page, /Title: \[redacted]/);
  assert.match(await fail('screenshot'), /shows a credential/);
  assert.match(await fail('press', { key: 'Backspace' }), /shows a credential/);
  await fail('press', { key: 'Control+C' });
  for (const offset of [1, 30, 100]) await call('read', { offset });
  await call('tabs');
  assert.match(await call('click', { ref: refOf(page, 'link "Script"') }), /A dialog was accepted: .*\[redacted]/);
  assert.match(await fail('click', { ref: refOf(page, 'link "Blob"') }), /must begin with http/);
  await fail('read');
  await fail('screenshot');

  const paths = ['/api/session', '/rotate', '/rotate', '/compressed?as=gzip', redirect('/a/SID?b=SID'), '/issued'];
  for (const path of [...paths, '/framed']) assert.match(await open(path), /\[redacted]/, path);
  assert.match(await fail('screenshot'), /shows a credential/);

  const others = ['javascript:document.write(localStorage.auth)', 'data:text/html,a', 'file:///', 'chrome://version'];
  for (const url of [...others, `view-source:${site.url}/issued`, 'about:blank', 'shop.test']) {
    assert.match(await fail('open', { url }), /must begin with http/, url);
  }
  await fail('open', { url: site.url + redirect('data:text/html,SID') });
  const other = `http://other.test:${site.port}/SID`;
  for (const url of [other, site.url + redirect(other)]) {
    assert.match(await fail('open', { url }), /^other\.test is not among this login's allowed hosts/);
    const { host, outcome } = agent.log.at(-1);
    assert.deepEqual([host, outcome], ['other.test', 'refused']);
  }
  await fail('read');
  assert.match(await open('/last'), /Ada at \/last/);

  assert.ok(site.requests.every(({ headers }) => headers.host.startsWith('shop.test')));
  assert.deepEqual(site.leakedIn(site.issued), site.issued);
  assert.deepEqual(site.leakedIn([...agent.heard, gateway.worker.output()]), []);
});
