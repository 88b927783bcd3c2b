// Pictures of every page of `pspd dev --demo` in all four looks: `node screenshots.mjs FOLDER [PATTERN]`.
// PATTERN is a regular expression for names such as `tenant-keys-dark-wide`. PSPD names the program.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { LOOKS, launch, openPage, setLook, signIn, visit } from './support/browser.mjs';
import { login, report, startSite } from './support/cluster.mjs';
import { eachPage } from './support/pages.mjs';
import { listen } from './support/proxy.mjs';

const [folder, pattern = ''] = process.argv.slice(2);
assert.ok(folder, 'usage: screenshots.mjs FOLDER [PATTERN]');

async function shoot(page, name) {
  for (const look of Object.keys(LOOKS).filter((look) => new RegExp(pattern).test(`${name}-${look}`))) {
    await setLook(page, look);
    await page.screenshot({ path: join(folder, `${name}-${look}.png`), fullPage: true });
  }
  await setLook(page, 'light-wide');
  console.log(name, ...page.faults.splice(0));
}

const browser = await launch();
const receiver = await listen((_, response) => response.end());
let site;
try {
  site = await startSite(3, ['--demo', '--set', 'webhooks.allow=["127.0.0.1"]']);
  const owner = site.api(site.keys.payg);
  const { id } = await owner('POST', '/webhooks', { url: `${receiver.url}/hooks`, events: ['login.needs_login'] });
  await owner('POST', `/webhooks/${id}/test`);
  for (const [kind, url, key] of [
    ['tenant', site.url, site.keys.payg],
    ['operator', site.adminUrl, site.operatorKey],
  ]) {
    const page = await openPage(browser, url);
    await visit(page, '/console/sign-in');
    await shoot(page, `${kind}-sign-in`);
    await signIn(page, key);
    for await (const name of eachPage(page)) await shoot(page, `${kind}-${name}`);
    await page.close();
  }
  const page = await openPage(browser, site.url);
  const { invitation } = await site.api(site.keys.free)('POST', '/invitations', {
    name: 'ada@example.com',
    role: 'member',
  });
  await visit(page, `/console/invitation#${invitation}`);
  await shoot(page, 'tenant-invitation');
  await visit(page, '/console/sso?error=access_denied');
  await shoot(page, 'tenant-sso');
  await signIn(page, site.keys.free);
  await visit(page, '/console');
  await shoot(page, 'tenant-new');
  const free = site.api(site.keys.free);
  const bank = login('1', { domain: 'bank.example' });
  await free('PUT', '/sessions/@shop', [...login('1').cookies, ...bank.cookies]);
  await report(free, 'shop', 'ok');
  await free('PUT', '/sessions/@shop?replace=login', bank);
  await visit(page, '/console/logins/@shop');
  await shoot(page, 'tenant-site-removed');
} finally {
  receiver.stop();
  await browser.close();
  await site?.stop();
}
