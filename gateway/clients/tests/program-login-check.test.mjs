// What `psp-edge login` remembers of a login, and which sites a confirmed one takes.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { chromium } from 'playwright';
import { PSP } from '../js/dist/index.js';
import { RARE, start } from './program/commands.mjs';
import { startDisplay, startPerson } from './program/person.mjs';
import { startSignOn } from './program/sign-on.mjs';
import { startCluster } from './support/cluster.mjs';
import { startPages } from './support/pages.mjs';

const UNTIL = ['--until', 'text=Welcome'];

describe('a login by hand', { skip: RARE.skip }, () => {
  let cluster, display, psp;
  before(async () => {
    [cluster, display] = await Promise.all([startCluster(1), startDisplay()]);
    Object.assign(process.env, cluster.env, { DISPLAY: display.name });
    psp = new PSP({ onWarning: () => undefined });
  });
  after(async () => {
    display?.stop();
    await cluster?.stop();
  });

  async function sites(name, init) {
    const headers = { Authorization: `Bearer ${cluster.env.PSP_API_KEY}`, 'Content-Type': 'application/json' };
    const response = await fetch(`${cluster.nodes[0].http}/api/v2/sessions/@${name}/sites`, { headers, ...init });
    return (await response.json()).sites;
  }
  const checksOf = async (name) => Object.entries(await sites(name))
    .flatMap(([site, { hosts = [] }]) => hosts.flatMap(({ check }) => (check ? { site, ...check } : [])));
  const storeCheck = (name, check) =>
    sites(name, { method: 'PATCH', body: JSON.stringify({ site: 'shop.localhost', check }) });
  const goodFor = async (name) => (await psp.history(name))[0].goodFor;

  async function scene(t, settings) {
    const [name, person] = [randomUUID(), await startPerson(t, display)];
    const logIn = async (words, options) => {
      const login = start(t, ['login', name, ...words], options);
      // Unlike a person, this one could log in before the command has looked at the page.
      await login.says(settings?.banner ? /shows text=Welcome before the login/ : /Log in in the window/);
      await person.givesPassword();
      return login;
    };
    return { name, person, logIn, site: await startSignOn(t, person, settings) };
  }

  test('stores its check, and the next one needs only the name', RARE, async (t) => {
    const { name, site, logIn } = await scene(t);
    for (const [words, said] of [[[site.at('shop'), ...UNTIL], /^/], [[], /Opening .*orders.*stored.*text=Welcome/s]]) {
      assert.match(await (await logIn(words)).ends(0, /Saved shop\.localhost as/), said);
      assert.deepEqual(await checksOf(name), [{ site: 'shop.localhost', url: site.orders, until: 'text=Welcome' }]);
      assert.deepEqual(await goodFor(name), ['shop.localhost']);
    }
    await storeCheck(name, { url: site.at('staging.shop') });
    await start(t, ['login', name]).ends(2, /several pages.*staging\.shop/);
  });

  for (const [how, settings] of [['never', { greeting: 'Hello' }], ['too early', { banner: 'Welcome' }]]) {
    test(`is saved if the stored selector shows ${how}`, RARE, async (t) => {
      const { name, person, site, logIn } = await scene(t, settings);
      await psp.save(name, [{ name: 'sid', value: 'ended', domain: 'shop.localhost', path: '/' }]);
      await psp.report(name, { site: 'shop.localhost', status: 'needs_login' });
      await storeCheck(name, { url: site.orders, until: 'text=Welcome' });
      const terminal = how === 'never';
      const login = await logIn([site.at('shop'), '--sites', 'shop.localhost'], { terminal });
      await person.sees('/orders');
      await (terminal ? login.child.stdin.write('\n') : person.closesWindow());
      await login.ends(0, /text=Welcome did not confirm/);
      assert.deepEqual(await checksOf(name), [{ site: 'shop.localhost', url: site.orders }]);
      assert.deepEqual(await goodFor(name), []);
    });
  }

  test('takes the provider that has all of its state, and not the one behind that', RARE, async (t) => {
    const { name, site, logIn } = await scene(t, { cookie: undefined });
    await (await logIn([site.at('shop'), ...UNTIL])).ends(0, /Left out: social\.localhost.*Saved id\.localhost as/s);
    assert.deepEqual(await checksOf(name), [{ site: 'id.localhost', url: site.orders, until: 'text=Welcome' }]);
    assert.deepEqual(await goodFor(name), ['id.localhost']);
    await (await logIn([])).ends(0, /Saved id\.localhost as/);
    const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
    t.after(() => browser.close());
    await psp.use(name, browser, { url: site.orders }, async (context) => {
      assert.match(await (await (await context.newPage()).goto(site.orders)).text(), /Welcome/);
    });
  });

  test('renews a provider that only --sites has added, without making a group', RARE, async (t) => {
    const { site, logIn } = await scene(t);
    const renewals = [[], ['--renew-providers', '--sites', 'shop.localhost']];
    for (const words of [[site.at('shop'), ...UNTIL, '--sites', 'shop.localhost,id.localhost'], ...renewals]) {
      await (await logIn(words)).ends(0, /Saved shop\.localhost, id\.localhost as/);
    }
    await (await logIn(['--sites', 'shop.localhost'])).ends(0, /Saved shop\.localhost as/);
  });

  test("does not replace the name's own login at its provider", RARE, async (t) => {
    const { name, site, logIn } = await scene(t, { cookie: undefined });
    await psp.save(name, [{ name: 'sso', value: 'bob', domain: 'id.localhost', path: '/', httpOnly: true }]);
    const login = await logIn([site.at('shop'), ...UNTIL]);
    const said = await login.ends(1, /stored login of id\.localhost may still work/);
    await rm(dirname(/--from-file "(.*login\.json)"/.exec(said)[1]), { recursive: true });
    assert.equal((await psp.load(name)).cookies[0].value, 'bob');
  });

  test('takes a provider in a popup, and stores no page that needs a POST', RARE, async (t) => {
    const { at } = await startPages(t, {
      '/app': (at) => `<form method=post action=/callback></form><script>
        onmessage = () => document.forms[0].submit(); open('${at('id')}/popup')</script>`,
      '/popup': () => `<script>localStorage.token = '0123456789abcdef';
        setTimeout(() => { opener.postMessage('', '*'); close(); }, 2000)</script>`,
      '/callback': () => 'Welcome<script>document.cookie = "_ga=GA1.1.1234567890.1234567890"</script>',
    });
    const url = `${at('shop')}/app`;
    await start(t, ['login', 'popup', url, ...UNTIL]).ends(0, /Saved shop\.localhost, id\.localhost as/);
    assert.deepEqual(await checksOf('popup'), [{ site: 'shop.localhost', url, until: 'text=Welcome' }]);
  });

  test('takes no site for its provider whose address the person has typed', RARE, async (t) => {
    const person = await startPerson(t, display);
    const { at } = await startPages(t, {
      '/inbox': (at) => `<script>localStorage.token = '0123456789abcdef'; location = '${at('shop')}/in'</script>`,
      '/in': () => 'Welcome',
    });
    const login = start(t, ['login', 'typed', `${person.url}/password`, ...UNTIL]);
    await person.sees('/password');
    await person.typesAddress(`${at('mail')}/inbox`);
    await login.ends(1, /Left out: mail\.localhost.*nothing was saved/s);
  });
});
