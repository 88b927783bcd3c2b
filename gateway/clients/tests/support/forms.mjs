// Gives the forms of a login to the real tools, and looks at the cookies that a site gets from them.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { chromium } from 'playwright';
import { Builder } from 'selenium-webdriver';
import { PSP } from '../../js/dist/index.js';
import { run } from './programs.mjs';

const URLLIB = `
import http.cookiejar, sys, urllib.request
jar = http.cookiejar.MozillaCookieJar()
jar.load("shop.txt", **dict.fromkeys(sys.argv[2:], True))
urllib.request.build_opener(urllib.request.HTTPCookieProcessor(jar)).open(sys.argv[1])`;

/** Declares the tests. `envOf` returns the variables of a running cluster. */
export function testForms(envOf) {
  /** The `Cookie` header of the last request. */
  let received;
  let cwd, psp;
  const server = createServer((request, response) => {
    received = request.headers.cookie ?? '';
    if (request.url === '/logout') response.setHeader('Set-Cookie', 'sid=; Max-Age=0');
    if (request.url === '/account') return response.writeHead(302, { Location: at('sign-in.localhost') }).end();
    response.setHeader('Content-Type', request.url.endsWith('.mp4') ? 'video/mp4' : 'text/html');
    response.end('<!doctype html><link rel="icon" href="data:,">');
  });
  const at = (host, path = '/') => `http://${host}:${server.address().port}${path}`;
  const cookie = (name, domain, more) => ({ name, value: '1', domain, path: '/', ...more });
  const names = () => received.split('; ').map((pair) => pair.split('=')[0]).sort().join(' ');

  before(async () => {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    cwd = await mkdtemp(join(tmpdir(), 'clients-forms-'));
    psp = new PSP({ endpoint: envOf().PSP_ENDPOINT, apiKey: envOf().PSP_API_KEY, onWarning: () => {} });
  });

  after(async () => {
    server.close();
    server.closeAllConnections();
    if (cwd) await rm(cwd, { recursive: true, force: true });
  });

  test('curl, wget, Python and yt-dlp send each cookie of a cookies.txt once', async () => {
    const expires = Date.now() / 1000 + 86_400;
    await psp.save('file', [
      cookie('a', '127.0.0.1', { httpOnly: true }),
      cookie('b', '127.0.0.1', { httpOnly: true, expires }),
      cookie('c', '127.0.0.1'),
      cookie('d', '127.0.0.1', { path: '/café', expires }),
      cookie('expired', '127.0.0.1', { httpOnly: true, expires: 1_700_000_000 }),
    ]);
    await writeFile(join(cwd, 'shop.txt'), await psp.load('file', { format: 'netscape' }));
    const url = at('127.0.0.1', '/caf%C3%A9/clip.mp4');
    const sent = {};
    const commands = {
      curl: ['curl', '-fsS', '--cookie', 'shop.txt', '--cookie-jar', 'again.txt', url],
      wget: ['wget', '-qO-', '--load-cookies', 'shop.txt', url],
      Python: ['python', '-c', URLLIB, url],
      'Python with both options': ['python', '-c', URLLIB, url, 'ignore_discard', 'ignore_expires'],
      // It comes last, because it writes the file anew.
      'yt-dlp': ['yt-dlp', '--ignore-config', '--no-cache-dir', '--simulate', '--cookies', 'shop.txt', url],
    };
    for (const [tool, command] of Object.entries(commands)) {
      received = '';
      await run(command, { cwd });
      sent[tool] = names();
    }
    assert.deepEqual(sent, Object.fromEntries(Object.keys(commands).map((tool) => [tool, 'a b c d'])));

    await psp.save('again', await readFile(join(cwd, 'again.txt')), { format: 'netscape' });
    const { cookies } = await psp.load('again');
    const kinds = cookies.map(({ name, httpOnly, expires }) => [name, httpOnly, expires === -1]).sort();
    assert.deepEqual(kinds, [['a', true, true], ['b', true, false], ['c', false, true], ['d', false, false]]);
  });

  test('in Selenium, a host-only cookie reaches no subdomain and ends with the logout', async (t) => {
    const driver = await new Builder().forBrowser('chrome').build();
    t.after(() => driver.quit());
    const visit = (host, path) => driver.get(at(host, path)).then(names);
    for (const [host, hasOtherSite] of [['one.localhost', false], ['two.localhost', true]]) {
      const own = [cookie('sid', host), cookie('__Host-id', host, { secure: true }), cookie('wide', `.${host}`)];
      await psp.save('selenium', hasOtherSite ? [...own, cookie('other', 'other.localhost')] : own);
      await visit(host);
      const url = await driver.getCurrentUrl();
      for (const each of await psp.load('selenium', { format: 'selenium', url })) await driver.manage().addCookie(each);
      assert.equal(await visit(host), '__Host-id sid wide');
      assert.equal(await visit(`www.${host}`), 'wide');
      await visit(host, '/logout');
      assert.equal(await visit(host), '__Host-id wide');
    }
  });

  test('in Selenium, no cookie reaches a sign-in host to which the browser was redirected', async (t) => {
    const driver = await new Builder().forBrowser('chrome').build();
    t.after(() => driver.quit());
    const host = 'shop.localhost';
    await psp.save('redirected', [cookie('sid', host), cookie('__Host-id', host, { secure: true })]);
    await driver.get(at(host, '/account'));
    for (const url of [await driver.getCurrentUrl(), undefined]) {
      for (const each of await psp.load('redirected', { format: 'selenium', url })) {
        await driver.manage().addCookie(each).catch(({ name }) => assert.equal(name, 'InvalidCookieDomainError'));
      }
      await driver.navigate().refresh();
      assert.equal(received, '', `with the url ${url}`);
    }
  });

  test('Chromium takes the cookies beside a refused one, and sends what cookie-header has', async (t) => {
    const browser = await chromium.launch({ executablePath: process.env.CHROMIUM });
    t.after(() => browser.close());
    const paths = ['/café', '/th%C3%A9', '/a b', '/^|{', '/x/../y', '/a%41'];
    const host = 'bücher.localhost';
    await psp.save('spelled', [
      ...paths.map((path, index) => cookie(`c${index}`, host, { path })),
      ...['999.1.1.1', 'shop.1', 'shop.test..', 'aא.test'].map((refused) => cookie('refused', refused)),
      cookie('refused', host, { path: `/${'é'.repeat(300)}` }),
      cookie('refused', host, { secure: true, partitionKey: 'moz-extension://a' }),
    ]);
    const { state, warnings } = await psp.get('spelled');
    const page = await browser.newPage({ storageState: state });
    assert.match(warnings.join(), /not given out to browsers: `refused`/);
    const sent = [];
    for (const path of [...paths, '/caf%C3%A9', '/thé', '/caf%c3%a9', '/aA']) {
      const url = at(host, `${path}/x`);
      await page.goto(url);
      sent.push(names());
      assert.equal(await psp.load('spelled', { format: 'cookie-header', url }), received, path);
    }
    assert.deepEqual(sent, ['c0', 'c1', 'c2', 'c3', 'c4', 'c5', 'c0', 'c1', '', '']);
  });

  test('both packages show what a load lacks', async () => {
    const origins = [{ origin: 'https://shop.test', localStorage: [], sessionStorage: [{ name: 'k', value: 'v' }] }];
    await psp.save('lacking', { cookies: [cookie('sid', 'shop.test', { expires: 1_700_000_000 })], origins });
    const script = `import { PSP } from '${new URL('../../js/dist/index.js', import.meta.url)}';
      await new PSP().load('lacking');`;
    for (const command of [
      ['node', '--input-type=module', '-e', script],
      ['python', '-c', 'from psp_edge import PSP; PSP().load("lacking")'],
    ]) {
      assert.match(await run(command, { cwd, env: envOf() }), /PSPWarning.*all cookies have expired.*sessionStorage/s);
    }
  });
}
