// The first page and searches in Chromium, with 1,000 logins and then with more: `node large.mjs COUNT`.
// It reports the load times, and fails if the nodes read more records for the larger tenant. PSPD names the program.

import assert from 'node:assert/strict';
import { launch, openPage, sees, settled, signIn } from './support/browser.mjs';
import { client, login, report, startSite, until } from './support/cluster.mjs';

const SMALL = 1000;
const LARGE = Number(process.argv[2]);
assert.ok(LARGE > SMALL, `usage: large.mjs COUNT, with more than ${SMALL}`);
const RUNS = 5;
const LIMIT_MS = 1000;
const WRITERS = 48;
/** So many logins have the rare prefix, tag and site, and as many need a person. */
const FEW = 5;

/** Each case has its address, and the rows that it must show at least. */
const CASES = {
  'first page': ['', FEW],
  'all logins': ['logins', 50],
  'rare prefix': ['logins?name=rare', FEW],
  'common prefix': ['logins?name=agent', 50],
  'no match': ['logins?name=agent-x', 0],
  'rare tag': ['logins?tag=rare', FEW],
  'common tag': ['logins?tag=fleet', 50],
  'rare site': ['logins?site=rare.example', FEW],
  'common site': ['logins?site=shop.example', 50],
  'needs login': ['logins?health=needs_login', FEW],
  'ends soon': ['logins?health=ends_soon', 0],
  unusable: ['logins?health=unusable', 0],
};

async function store(site, from, to) {
  let next = from;
  async function write(_, writer) {
    const api = client(`${site.nodes[writer % site.nodes.length].http}/api/v2`, site.keys.payg);
    for (let index = next++; index < to; index = next++) {
      const [prefix, tag, domain] = index < FEW ? ['rare', 'rare', 'rare.example'] : ['agent', 'fleet', 'shop.example'];
      // Every tenth has no known end.
      const body = { ...login(`token-${index}`, { domain, ...(index % 10 === 9 && { expires: -1 }) }), tags: [tag] };
      const save = () => api('PUT', `/sessions/@${prefix}-${index}`, body, { Prefer: 'return=minimal' });
      await until(`login ${index} is stored`, () => save().then(() => true));
      if (index >= FEW && index < 2 * FEW) await report(api, `agent-${index}`, 'needs_login');
      if (index % 10_000 === 9999) console.log(`${index + 1} logins are stored`);
    }
  }
  await Promise.all(Array.from({ length: WRITERS }, write));
}

async function recordsRead({ nodes }) {
  const texts = await Promise.all(nodes.map(async ({ admin }) => (await fetch(`${admin}/metrics`)).text()));
  const series = [...texts.join('\n').matchAll(/^psp_list_records_total\S* (\S+)$/gm)];
  return series.reduce((sum, [, value]) => sum + Number(value), 0);
}

/** Runs in the page: notes the time from the navigation's start to the first frame in which nothing is loading. */
function noteReady() {
  window.ready = new Promise(function look(resolve) {
    if (document.querySelector('body:has(h1):not(:has([aria-busy=true]))')) resolve(performance.now());
    else requestAnimationFrame(() => look(resolve));
  });
}

async function loadOnce(site, page, [path, rows]) {
  const before = await recordsRead(site);
  await page.goto(`/console/${path}`);
  await settled(page);
  const ms = await page.evaluate(() => window.ready);
  assert.deepEqual(await page.getByRole('alert').allTextContents(), []);
  if (rows) assert.ok((await page.locator('tbody a[href*="/logins/"]').count()) >= rows, `${path} shows its logins`);
  else assert.ok(await page.getByText('No login matches').isVisible(), `${path} has a final answer`);
  // The stream's first event makes the page ask again, which is work too.
  await sees(page, /^Live$/);
  await until('the searches have ended', () => page.searches.size === 0);
  await page.goto('about:blank');
  return { ms, records: (await recordsRead(site)) - before };
}

async function measure(site, page) {
  const results = {};
  for (const [name, wanted] of Object.entries(CASES)) {
    const runs = [];
    while (runs.length < RUNS) runs.push(await loadOnce(site, page, wanted));
    const sorted = (field) => runs.map((run) => Math.round(run[field])).sort((one, other) => one - other);
    results[name] = {
      'median ms': sorted('ms')[RUNS >> 1],
      'worst ms': sorted('ms').at(-1),
      'most records': sorted('records').at(-1),
    };
  }
  return results;
}

function printFigure(label, value, aim) {
  console.log(`${label}: ${value}, at most ${aim}: ${value <= aim ? 'met' : 'MISSED'}`);
}

const browser = await launch();
let site;
try {
  site = await startSite(3);
  const page = Object.assign(await openPage(browser, site.url), { searches: new Set() });
  await signIn(page, site.keys.payg);
  await page.goto('about:blank');
  await page.addInitScript(noteReady);
  page.on('request', (request) => request.url().includes('/search') && page.searches.add(request));
  for (const end of ['requestfinished', 'requestfailed']) page.on(end, (request) => page.searches.delete(request));
  page.on('domcontentloaded', () => page.url() === 'about:blank' && page.searches.clear());
  const tables = [];
  for (const [from, to] of [
    [0, SMALL],
    [SMALL, LARGE],
  ]) {
    await store(site, from, to);
    tables.push(await measure(site, page));
    console.log(`With ${to} logins, ${RUNS} loads of each address:`);
    console.table(tables.at(-1));
  }
  const [small, large] = tables.map((table) => (name) => table[name]['most records']);
  assert.ok(small('all logins') > 0, 'psp_list_records_total counts');
  for (const name of Object.keys(CASES)) {
    printFigure(`${name}, slower median in ms`, Math.max(...tables.map((table) => table[name]['median ms'])), LIMIT_MS);
  }
  // The margin is for a small tenant whose shards have less than a page each, and for repeated requests.
  assert.deepEqual(
    Object.keys(CASES).filter((name) => large(name) > 2 * small(name) + 50),
    [],
  );
} finally {
  await browser.close();
  await site?.stop();
}
