// The examples of the quickstart and of docs/guides run as written, and print what their pages show.
// RARE=1 adds the slower guides, the installations and the login windows. mcp.test.mjs runs the MCP configuration.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync, readdirSync } from 'node:fs';
import { cp, mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { after, before, test } from 'node:test';
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';
import { until } from '../../../chaos-tests/browser/cluster.mjs';
import { PSP } from '../js/dist/index.js';
import { DOCS, Reader } from './guides/reader.mjs';
import { startShop } from '../demo/shop.mjs';
import { startOwnChrome } from './program/own-chrome.mjs';
import { startDisplay } from './program/person.mjs';
import { startCluster } from './support/cluster.mjs';
import { decide } from './support/home.mjs';
import { CLIENTS, run as runProgram } from './support/programs.mjs';
import { startWorker } from './support/worker.mjs';
import { checksum, startFileSite } from './worker/file-site.mjs';

const RARE = { skip: !process.env.RARE && 'part of `make test-tools`' };
const SITE = '127.0.0.1';
const COOKIES = [{ name: 'sid', value: 'secret', domain: SITE, path: '/', httpOnly: true }];
const skip = () => {};
/** The guides that have a test. fixtures-move.test.mjs follows this one. */
const followed = new Set(['guides/replace-a-setup-project.md']);
let cluster, display;
let tenants = 0;

before(async () => {
  // A reader gives all tools one CHROMIUM, and so one user agent.
  process.env.HEADLESS_SHELL = '';
  cluster = await startCluster(1, { args: ['--browsers', '--set', 'webhooks.allow=["127.0.0.1"]'] });
  if (process.env.RARE) display = await startDisplay();
});

after(async () => {
  display?.stop();
  await cluster?.stop();
});

const operate = (words) => runProgram([process.env.PSPD, ...words.split(' '), '--data', cluster.folder], { cwd: '/' });
const clientOf = (apiKey) => new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey, onWarning: skip });

async function freePort() {
  const server = createServer();
  await once(server.listen(0, SITE), 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

/** Tests a page with a new tenant and shop. `languages` has the options of each language's test. */
function guide(page, languages, follow) {
  followed.add(page);
  for (const [language, options] of Object.entries(languages)) {
    test(`${page} in ${language}`, options, async (t) => {
      const home = await mkdtemp(join(tmpdir(), 'clients-guides-'));
      t.after(() => rm(home, { recursive: true, force: true }));
      const shop = await startShop();
      t.after(shop.stop);
      const tenant = `reader-${++tenants}`;
      await operate(`tenant make ${tenant} --plan payg`);
      const keyFor = async (name) => JSON.parse(await operate(`key make ${tenant} --name ${name} --role owner`)).key;
      const env = { ...cluster.env, PSP_API_KEY: await keyFor('ci'), SHOP_PASSWORD: 'sesame' };
      const replacements = {
        'https://shop.example': shop.url,
        'shop.example': SITE,
        'http://127.0.0.1:8700': shop.url,
        'http://127.0.0.1:7300': env.PSP_ENDPOINT,
      };
      const reader = new Reader({ page, language, home, env, replacements });
      await reader.prepare();
      await follow({ t, reader, shop, keyFor, psp: clientOf(env.PSP_API_KEY) });
      assert.equal(shop.counts.reuses, 0);
    });
  }
}

/** A step whose block opens a window, in which a person repeats `keys` until `isDone`. It is skipped unless rare. */
function inWindow({ reader }, keys, isDone) {
  return async (run, code) => {
    if (!display) return;
    const window = { DISPLAY: display.name, CHROMIUM: join(CLIENTS, 'tests/support/chromium-window') };
    const { env } = reader;
    reader.env = { ...env, ...window };
    let hasEnded = false;
    // The step ends only with its command. A window that stayed open would get the next test's keys.
    const act = async () => {
      while (!hasEnded && !isDone()) {
        await runProgram(`xdotool mousemove 300 500 click 1 sleep 0.3 ${keys()}`.trim().split(' '), reader);
      }
    };
    await Promise.all([run(code).finally(() => (hasEnded = true)), act()]);
    reader.env = env;
  };
}

/** A step in which a person types the password. */
const logsIn = (scene) => (run, code) => {
  const { counts } = scene.shop;
  const { logins } = counts;
  return inWindow(scene, () => 'key s e s a m e Return sleep 1', () => counts.logins > logins)(run, code);
};

/** A step in which a person closes the window once it is logged in. */
const looks = (scene) => (run, code) => {
  const { counts } = scene.shop;
  const { visits } = counts;
  // A second press would close the tab in which the save reads the storage.
  let isClosed = false;
  const keys = () => {
    isClosed = counts.visits > visits;
    return isClosed ? 'key ctrl+shift+w' : '';
  };
  return inWindow(scene, keys, () => isClosed)(run, code);
};

/** Stores a good login as `shop`, which the key `crawler` then overwrites with a logged-out state. */
async function overwrite({ psp, keyFor }) {
  await psp.save('shop', COOKIES);
  await psp.report('shop', { site: SITE, status: 'ok' });
  await clientOf(await keyFor('crawler')).save('shop', [{ name: 'theme', value: 'dark', domain: SITE, path: '/' }]);
}

guide('start/quickstart.md', { js: RARE, python: RARE }, async ({ reader, shop }) => {
  for (const file of ['Makefile', '.ci/env']) await cp(join(DOCS, '..', file), join(reader.clone, file));
  reader.cwd = reader.clone;
  await reader.write('.run/dev/dev.json', JSON.stringify({ api_key: reader.env.PSP_API_KEY }, null, 2));
  Object.assign(reader.env, { PSP_ENDPOINT: '', PSP_API_KEY: '', SHOP_PASSWORD: '', REPOSITORY: '', MAKEFLAGS: '' });
  await reader.follow({
    'make run': skip,
    'make tools': skip,
    'demo/shop.mjs': async (run, code) =>
      assert.match(await run(`head -1 <(cd '${DOCS}/..' && ${code.trim()} 0)`), /practice shop is at/),
  });
  assert.equal(shop.counts.logins, 1);
});

guide('guides/account.md', { js: RARE }, async ({ reader, psp }) => {
  const { PSP_ENDPOINT, PSP_API_KEY } = reader.env;
  await psp.save('shop', COOKIES);
  Object.assign(reader.env, { PSP_ENDPOINT: '', PSP_API_KEY: '', PSP_CLIENT_CONFIG: join(reader.home, 'client.toml') });
  const shownCode = () => /the code (\S+)\n/.exec(readFileSync(join(reader.cwd, 'auth.log'), 'utf8'))?.[1];
  await reader.follow({
    'auth http': (run, code) => Promise.all([
      run(`${code.trim()} 2>auth.log`),
      until('it shows a code', async () => shownCode()).then((shown) => decide({ PSP_ENDPOINT, PSP_API_KEY }, shown)),
    ]),
  });
  assert.ok(readdirSync(join(reader.cwd, 'my-logins')).includes('shop.json'));
});

guide('guides/share-a-login.md', { js: {}, python: {} }, async (scene) => {
  await scene.reader.follow({
    'PSP_API_KEY=psp_...': skip,
    '& wait': async (run) => {
      await run();
      assert.equal(scene.shop.counts.logins, 1);
    },
    'psp-edge login': logsIn(scene),
  });
});

guide('guides/keep-logins-alive.md', { js: RARE }, async ({ reader, shop }) => {
  await reader.takeFilesOf('guides/share-a-login.md');
  await reader.shell('node agent.mjs');
  shop.expire();
  await reader.follow({ '--every': (run, code) => run(`grep -m1 'shop works' <(${code})`) });
  assert.deepEqual([shop.counts.logins, shop.counts.refreshes > 0], [1, true]);
});

guide('guides/hosted-browsers.md', { js: RARE, python: {} }, async ({ reader, shop, psp }) => {
  await reader.takeFilesOf('guides/share-a-login.md');
  await reader.shell('node agent.mjs');
  shop.expire();
  const worker = await startWorker(cluster, { args: ['--allow', new URL(shop.url).host, '--prestart', '0'] });
  try {
    await reader.follow({ 'psp-edge schedule': (run) => process.env.RARE && run() });
    assert.match(await reader.shell('npx --no psp-edge schedule shop --off'), /has no schedule/);
    if (process.env.RARE) assert.equal((await psp.connect('shop', (hosted) => hosted.capture())).originCount, 1);
  } finally {
    await worker.stop();
  }
  assert.deepEqual([shop.counts.logins, shop.counts.refreshes > 0], [1, true]);
});

guide('guides/hosted-files.md', { js: RARE, python: RARE }, async ({ t, reader, psp }) => {
  const site = await startFileSite(t, 1_000);
  reader.replacements = { 'https://shop.example': site.url };
  await psp.save('shop', COOKIES);
  const worker = await startWorker(cluster, { args: ['--allow', 'shop.localhost', '--prestart', '0'] });
  await reader.follow().finally(worker.stop);
  assert.deepEqual(site.received, { 'invoice.txt': checksum('Tea, 3 boxes\n') });
  for (const file of ['report.bin', 'saved/report.bin']) {
    assert.equal(checksum(readFileSync(join(reader.cwd, file))), site.offered);
  }
});

guide('guides/refresh-tokens.md', { js: RARE, python: RARE }, async ({ reader, shop }) => {
  await reader.takeFilesOf('guides/share-a-login.md');
  await reader.shell('node agent.mjs');
  // Each method must get two concurrent agents across an expiry.
  const twice = async (run) => {
    const { refreshes } = shop.counts;
    shop.expire();
    const outputs = await Promise.all([run(), run()]);
    assert.ok(shop.counts.refreshes > refreshes);
    return outputs;
  };
  await reader.follow({
    'PSP()': async (run) => assert.equal(...(await twice(run))),
    'psp-edge browser': async (run) => {
      for (const output of await twice(run)) assert.match(output, /^3 orders$/m);
    },
  });
  assert.equal(shop.counts.logins, 1);
});

guide('guides/tests-in-ci.md', { js: {}, python: RARE }, async (scene) => {
  const { reader, shop } = scene;
  await reader.follow({
    '/api/v2/keys': async (run) => (reader.env.PSP_API_KEY = JSON.parse(await run()).key),
    'test roles pool': (run) => process.env.RARE && run(),
    'runs-on': async (run) => {
      await rm(reader.clone, { recursive: true });
      shop.expire();
      assert.match(await run(), /2 passed/);
    },
    'psp-edge login': (run, code) => {
      assert.equal(shop.counts.logins, 1);
      return logsIn(scene)(run, code);
    },
  });
});

guide('guides/troubleshooting.md', { js: RARE, python: {} }, async (scene) => {
  const { reader, shop, psp } = scene;
  await overwrite(scene);
  let probe;
  await reader.follow({ 'check.png': (run) => void (probe = run), 'psp-edge login': logsIn(scene) });
  if (!process.env.RARE) return;

  // A false alarm corrects itself.
  await psp.report('shop', { site: SITE, status: 'needs_login' });
  assert.match(await probe(), /The login works/);
  await reader.shell('test -s check.png');
  assert.equal((await psp.status('shop')).sites[SITE].health, 'ok');

  // A login that the site has ended leads to "The site ended the login".
  const { value } = (await psp.load('shop')).origins[0].localStorage.find(({ name }) => name === 'access_token');
  await fetch(`${shop.url}/api/logout`, { method: 'POST', headers: { Authorization: `Bearer ${value}` } });
  assert.match(await probe(), /`check` returned false/);
  assert.equal((await psp.status('shop')).sites[SITE].reason, 'reported');
});

guide('guides/log-in-by-hand.md', { js: RARE }, async (scene) => {
  const { reader, shop } = scene;
  reader.replacements = { 9222: await freePort(), $HOME: reader.home, ...reader.replacements };
  let browser;
  await reader.follow({
    '--in chrome': async (run) => {
      const chrome = await startOwnChrome(scene.t);
      Object.assign(reader.env, chrome.env);
      const signIn = async (tab) => {
        await tab.fill('[type=password]', 'sesame');
        // The window may close before the key is released.
        await tab.press('[type=password]', 'Enter').catch(skip);
      };
      await Promise.all([chrome.clicks('Allow', chrome.newTab(chrome.context.pages(), /^http/)).then(signIn), run()]);
      await chrome.quit();
    },
    // Background programs end with their block, so the next block starts this one.
    '--user-data-dir': (_, code) => {
      browser = code.replace('chromium', `"$CHROMIUM" --no-sandbox --no-first-run ${shop.url}`);
    },
    '--from-cdp': (run, code) => logsIn(scene)(async () => {
      const { visits } = shop.counts;
      const ready = until('the tab is logged in', () => shop.counts.visits > visits).then(() => reader.write('in', ''));
      await Promise.all([ready, run(`${browser}until [ -e in ]; do sleep 1; done\n${code}`)]);
    }),
    'psp-edge login': logsIn(scene),
    'psp-edge open': looks(scene),
  });
  // On a slow machine, the person may submit the form twice.
  assert.ok(shop.counts.logins >= 3);
});

guide('guides/ai-agents.md', { js: RARE, python: RARE }, (scene) =>
  scene.reader.follow({ 'psp-edge login': logsIn(scene) }));

/** The official MCP client, with the page's configuration and the key that its reader has created. */
async function connectAsConfigured(reader, key) {
  const [, configuration] = /```json\n(.*?)```/s.exec(readFileSync(join(DOCS, reader.page), 'utf8'));
  const filled = configuration.replace('http://127.0.0.1:7300', reader.env.PSP_ENDPOINT).replace('psp_...', key);
  const { url, headers } = JSON.parse(filled).mcpServers.shop;
  const client = new Client({ name: 'reader', version: '1' });
  await client.connect(new StreamableHTTPClientTransport(new URL(url), { requestInit: { headers } }));
  return client;
}

guide('guides/agent-keys.md', { js: {} }, async ({ t, reader, shop }) => {
  // An IP address has no subdomains to propose, so the shop gets names.
  const addressOf = (host) => shop.url.replace(SITE, host);
  reader.replacements = { 'https://shop.example': addressOf('shop.localhost') };
  await reader.takeFilesOf('guides/share-a-login.md');
  await reader.shell('node agent.mjs');
  reader.replacements = { 'shop.example': 'shop.localhost', 'help.example': 'help.localhost' };
  const worker = await startWorker(cluster, { args: ['--allow', SITE, '--prestart', '0'] });
  t.after(worker.stop);
  let key, client;
  const open = (host, path) => client.callTool({ name: 'open', arguments: { url: addressOf(host) + path } });
  await reader.follow({
    '/api/v2/keys': async (run) => {
      key = (await run()).trim();
      client = await connectAsConfigured(reader, key);
      t.after(() => client.close());
      assert.match((await open('shop.localhost', '/orders')).content[0].text, /3 orders/);
      assert.match((await open('help.localhost', '/returns')).content[0].text, /not among this login's allowed hosts/);
    },
  });
  assert.equal((await open('help.localhost', '/returns')).isError, false);
  await assert.rejects(clientOf(key).load('shop'), { code: 'forbidden' });
});

/** A shop that takes each value of its cookie once. `orders` has the bodies of its writes. */
async function startCookieShop(t) {
  const orders = [];
  let value = randomUUID();
  const server = createServer(async (request, response) => {
    if (request.headers.cookie !== `sid=${value}`) return response.writeHead(401).end();
    value = randomUUID();
    response.setHeader('Set-Cookie', `sid=${value}; Path=/; HttpOnly`);
    if (request.method === 'GET') return response.end(JSON.stringify({ orders: 3 }));
    orders.push(await json(request));
    response.writeHead(201).end(JSON.stringify(orders.at(-1)));
  });
  await once(server.listen(0, SITE), 'listening');
  t.after(() => server.close().closeAllConnections());
  return { url: `http://${SITE}:${server.address().port}`, cookies: [{ ...COOKIES[0], value }], orders };
}

guide('guides/fetch.md', { js: {}, python: RARE }, async ({ t, reader, psp }) => {
  const site = await startCookieShop(t);
  reader.replacements = { 'https://shop.example': site.url };
  await psp.save('shop', site.cookies);
  const worker = await startWorker(cluster, { args: ['--allow', SITE, '--prestart', '0'] });
  await reader.follow().finally(worker.stop);
  assert.deepEqual(site.orders, [{ item: 'tea' }, { item: 'tea' }]);
});

guide('guides/roll-back.md', { js: RARE, python: RARE }, async (scene) => {
  const { reader, psp } = scene;
  await overwrite(scene);
  await reader.follow({
    'psp.rollback': async (run) => {
      await psp.delete('shop');
      await overwrite(scene);
      await run();
    },
    'psp-edge undelete': (run) => psp.delete('shop').then(() => run()),
    OLD_ID: async (run) => {
      reader.env.OLD_ID = (await psp.status('shop')).id;
      await psp.delete('shop');
      await psp.save('shop', []);
      await assert.rejects(reader.shell('npx --no psp-edge undelete shop'), new RegExp(reader.env.OLD_ID));
      await run();
    },
  });
  assert.equal((await psp.load('shop')).cookies[0].value, 'secret');
});

guide('guides/import-and-export.md', { js: RARE, python: RARE }, async ({ reader }) => {
  if (reader.language === 'python') reader.replacements['npx --no psp-edge'] = 'pspd session';
  for (const name of ['shop', 'mail']) await reader.write(`logins/${name}.json`, JSON.stringify(COOKIES));
  await reader.follow();
  await reader.shell('for file in copy/mail.json state.json cookies.txt; do grep -q secret $file; done');
});

guide('guides/notifications.md', { js: RARE, python: RARE }, async ({ reader }) => {
  reader.replacements = { 8080: await freePort() };
  if (reader.language === 'python') await reader.shell('python3 -m venv .venv && . .venv/bin/activate');
  const url = `http://${SITE}:${reader.replacements[8080]}`;
  let receiver;
  await reader.follow({
    'pspd dev': skip,
    ' &\n': async (run, code) => {
      receiver = run(`grep -m1 login.needs_login <(${code})`);
      await until('an unsigned request is refused', async () => (await fetch(url, { method: 'POST' })).status === 401);
    },
    'webhook deliveries': (run) => receiver.then(() => run()),
  });
});

guide('guides/team-and-keys.md', { js: {}, python: RARE }, async ({ reader, psp }) => {
  await psp.save('shop', COOKIES);
  let crawler;
  await reader.follow({
    'pspd dev': skip,
    'key make': async (run) => {
      const { id, key } = JSON.parse(await run());
      [reader.env.KEY_ID, crawler] = [id, clientOf(key)];
      await crawler.save('crawler.shop', COOKIES);
      await assert.rejects(crawler.delete('crawler.shop'), { code: 'forbidden' });
      await assert.rejects(crawler.load('shop'), { code: 'out_of_scope' });
    },
  });
  await assert.rejects(crawler.load('crawler.shop'), { code: 'unauthorized' });
});

guide('guides/costs.md', { js: RARE }, async ({ reader, psp }) => {
  for (const name of ['shop', 'mail']) await psp.save(name, COOKIES);
  await until('both are billed', async () => (await reader.shell('pspd usage invoice')).includes('$0.02'));
  await reader.follow();
});

guide('guides/access-log.md', { js: {} }, async ({ reader }) => {
  await reader.follow({
    'select(.gap)': async (run) => assert.equal(await run(), ''),
    '--after': async (run) => {
      await run();
      assert.equal(await reader.shell('jq -cj .number access.jsonl'), '12');
    },
    '--address': async (run) => {
      const { key } = JSON.parse(await run());
      await assert.rejects(clientOf(key).load('demo'), { code: 'forbidden', message: /comes from 127\.0\.0\.1/ });
    },
  });
});

// It has no commands. The console's browsers.test.mjs takes its steps.
followed.add('guides/log-in-from-a-phone.md');

test('every guide is followed', () => {
  assert.deepEqual(readdirSync(join(DOCS, 'guides')).filter((name) => !followed.has(`guides/${name}`)), []);
});

test('the packages have the messages that troubleshooting.md quotes', () => {
  const quotes = readFileSync(join(DOCS, 'guides/troubleshooting.md'), 'utf8').match(/(?<=^> ).*/gm);
  const source = ['js/src', 'python/src'].flatMap((folder) => readdirSync(join(CLIENTS, folder), { recursive: true })
    .filter((name) => /\.(ts|py)$/.test(name)).map((name) => readFileSync(join(CLIENTS, folder, name), 'utf8')))
    .join().replaceAll('\\`', '`');
  assert.deepEqual(quotes.flatMap((quote) => quote.split('…')).filter((part) => !source.includes(part.trim())), []);
});
