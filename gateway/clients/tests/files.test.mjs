// `ls`, `save`, `load`, `import` and `export`: the same tests for `psp-edge` and `pspd session`.

import assert from 'node:assert/strict';
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, describe, test } from 'node:test';
import { dollars, mostAdded } from '../js/dist/cli/files/cost.js';
import { PSP } from '../js/dist/index.js';
import { startCluster } from './support/cluster.mjs';
import { command, contentsOf, folderWith, proxyFor, stateWith } from './support/commands.mjs';

const RARE = { skip: !process.env.RARE && 'needs RARE=1', timeout: 180_000 };

let cluster, psp;
before(async () => {
  cluster = await startCluster(1);
  cluster.env.PSP_API_KEY = cluster.keys.payg;
  psp = new PSP({ endpoint: cluster.env.PSP_ENDPOINT, apiKey: cluster.keys.payg, onWarning: () => {} });
});
after(() => cluster.stop());

async function api(method, route, body, key = cluster.keys.payg) {
  const headers = { Authorization: `Bearer ${key}`, 'Content-Type': 'application/json' };
  const url = `${cluster.nodes[0].http}/api/v2${route}`;
  const answer = await fetch(url, { method, headers, body: JSON.stringify(body) });
  assert.ok(answer.ok, `${method} ${route}: ${answer.status}`);
  return answer.json();
}

async function deleteAll(key) {
  const { sessions } = await api('GET', '/sessions', undefined, key);
  await Promise.all(sessions.map(({ id }) => api('DELETE', `/sessions/${id}`, undefined, key)));
}

async function expectExit(code, program, args, env = {}, input = '') {
  const result = await command(program, args, { ...cluster.env, ...env }, input);
  assert.equal(result.code, code, `${program} ${args.join(' ')} ended with ${result.code}:\n${result.output}`);
  return result;
}

const names = async () => (await psp.list()).map(({ name }) => name).sort();
const valueOf = async (name) => (await psp.load(name)).cookies[0].value;
const modeOf = (path) => statSync(path).mode & 0o777;
const isRead = ({ method, url }) => method === 'GET' && url.startsWith('/api/v2/sessions/');
const through = async (t, handle) => ({ PSP_ENDPOINT: await proxyFor(t, cluster.nodes[0].http, handle) });
const numbered = (length) => Object.fromEntries(Array.from({ length }, (_, n) => [`n${n}.json`, stateWith(`v${n}`)]));

test('the cost is the most that any part of the sessions adds', () => {
  const tiers = [{ upTo: 10, microDollars: 100 }, { upTo: null, microDollars: 10 }];
  const lines = [{ item: 'sessions', plan: 'now', quantity: 8 }, { item: 'sessions', plan: 'before', quantity: 50 }];
  const added = (pricing) => mostAdded({ plan: 'now', pricing, lines }, 5);
  assert.equal(added({ model: 'graduated', tiers }), 230);
  assert.equal(added({ model: 'volume', tiers }), 200);
  assert.equal(added({ model: 'included' }), 0);
  assert.equal(added({ model: 'auction' }), undefined);
  assert.deepEqual([0, 4_000, 1_234_560_000].map(dollars), ['$0.00', '$0.01', '$1,234.56']);
});

for (const [program, other] of [['psp-edge', 'pspd'], ['pspd', 'psp-edge']]) describe(program, () => {
  const exits = (code, ...rest) => expectExit(code, program, ...rest);
  afterEach(() => deleteAll());

  test('saves, lists and loads a login, and names similar ones', async (t) => {
    const folder = folderWith(t, { 'state.json': stateWith('one') });
    await exits(0, ['save', 'shop', join(folder, 'state.json'), '--tag', 'a\x1b[2J', '--name', 'The shop']);
    await exits(7, ['save', 'shop', join(folder, 'state.json'), '--if-absent']);
    await exits(7, ['save', 'shop', join(folder, 'state.json'), '--if-match', '1.99']);
    await exits(0, ['save', 'mail', '-', '--url', 'https://mail.example/'], {}, 'sid=two');
    const table = (await exits(0, ['ls'])).stdout;
    assert.match(table, /mail\.example:unknown\n.*shop\.example:unknown/);
    assert.ok(!table.includes('\x1b'));
    const { sessions } = JSON.parse((await exits(0, ['ls', '--site', 'shop.example', '-o', 'json'])).stdout);
    assert.deepEqual(sessions.map((it) => [it.pspName, it.name, it.tags]), [['shop', 'The shop', ['a\x1b[2J']]]);
    await exits(0, ['load', 'shop', join(folder, 'out.json')]);
    assert.deepEqual(contentsOf(folder)['out.json'], stateWith('one'));
    assert.equal(modeOf(join(folder, 'out.json')), 0o600);
    const { stderr } = await exits(6, ['load', 'shpo']);
    assert.match(stderr, /shpo.*shop/s);
    assert.doesNotMatch(stderr, /mail/);
  });

  test('imports files in any encoding, and lists each failure', async (t) => {
    const json = JSON.stringify(stateWith('tea'), null, 2).replaceAll('\n', '\r\n');
    const netscape = '# Netscape HTTP Cookie File\r\n#HttpOnly_shop.example\tFALSE\t/\tTRUE\t0\tsid\ttea\r\n';
    const harWith = (headers) => ({ log: { entries: [{ request: { url: 'https://shop.example/', headers } }] } });
    const good = {
      'bom.JSON': `\ufeff${json}`, 'le.json': Buffer.from(`\ufeff${json}`, 'utf16le'), 'curl.txt': netscape,
      'be.json': Buffer.from(`\ufeff${json}`, 'utf16le').swap16(),
      'wide.txt': Buffer.from(`\ufeff${netscape}`, 'utf16le'),
      list: stateWith('tea').cookies, 'trace.har': harWith([{ name: 'Cookie', value: 'sid=tea' }]),
    };
    const bad = {
      'empty.json': '\ufeff\r\n', 'torn.json': JSON.stringify(stateWith('s3cret')).slice(0, -20), 'a b.json': json,
      'twice.json': json, 'twice.txt': netscape, 'package.json': { name: 'app', version: '1.0.0' }, 'none.json': [],
      'out.json': { cookies: [], origins: [{ origin: 'https://shop.example', localStorage: [] }] },
      'out16.json': Buffer.from('\ufeff{"cookies": []}', 'utf16le'), 'comments.txt': '# Netscape HTTP Cookie File\n',
      'clean.har': harWith([{ name: 'Accept', value: '*/*' }]),
    };
    const folder = folderWith(t, { ...good, ...bad, 'x\x1b[2J.json': json, '.DS_Store': 'x', 'Thumbs.db': 'x' });
    mkdirSync(join(folder, 'deeper'));
    const { output } = await exits(1, ['import', folder]);
    assert.deepEqual(await names(), ['be', 'bom', 'curl', 'le', 'list', 'trace', 'wide'], output);
    for (const name of await names()) assert.equal(await valueOf(name), 'tea');
    for (const file of [...Object.keys(bad), 'deeper']) assert.ok(output.includes(file), `${file} in ${output}`);
    for (const hidden of ['s3cret', '\x1b', 'DS_Store', 'Thumbs']) assert.ok(!output.includes(hidden), output);
    await exits(2, ['import', folderWith(t)]);
  });

  test('overwrites a login only with --replace', async (t) => {
    await psp.save('n0', stateWith('mine'));
    const folder = folderWith(t, numbered(2));
    assert.match((await exits(1, ['import', folder])).output, /n0\.json.*--replace/);
    await psp.save('n1', stateWith('renewed'));
    assert.doesNotMatch((await exits(1, ['import', folder, '--tag', 'late'])).output, /n1\.json/);
    assert.deepEqual([await valueOf('n0'), await valueOf('n1')], ['mine', 'renewed']);
    assert.deepEqual((await psp.list({ tag: 'late' })).map(({ name }) => name), ['n1']);
    await exits(0, ['import', folder, '--replace']);
    assert.deepEqual([await valueOf('n0'), await valueOf('n1')], ['v0', 'v1']);
    await psp.delete('n0');
    await exits(0, ['import', folder]);
    assert.equal(await valueOf('n0'), 'v0');
  });

  test('replaces no login by empty storage or by settings', async (t) => {
    await psp.save('steel', stateWith('mine'));
    const folder = folderWith(t, {
      'steel.json': { cookies: [], localStorage: { 'https://shop.example': {} } },
      'settings.json': { name: 'app', credentials: { user: 'ada' } },
    });
    await exits(1, ['import', folder, '--replace']);
    assert.deepEqual([await names(), await valueOf('steel')], [['steel'], 'mine']);
  });

  test('fails an export whose filter matches nothing', async (t) => {
    await psp.save('untagged', stateWith('mine'));
    for (const filter of [['--tag', 'crawlre'], ['--site', 'shpo.example']]) {
      assert.match((await exits(6, ['export', folderWith(t), ...filter])).output, /nothing was exported/);
    }
  });

  test('gives up on a cluster that has fallen silent', RARE, async (t) => {
    const env = await through(t, (request, pass) => (request.method === 'PUT' ? new Promise(() => {}) : pass()));
    assert.match((await exits(5, ['import', folderWith(t, numbered(20))], env)).output, /again/);
  });

  test(`is killed during an import and an export, and ${other} goes on`, async (t) => {
    const files = numbered(30);
    const [folder, exported] = [folderWith(t, files), folderWith(t)];
    const interrupt = async (args) => {
      let answers = 0;
      // The node applies the last requests, and the program never learns of it.
      const env = await through(t, async (request, pass) => {
        const answer = await pass();
        if (request.method === 'PATCH' || ++answers < 16) return answer;
        running.child.kill('SIGKILL');
      });
      const running = command(program, args, { ...cluster.env, ...env });
      assert.equal((await running).code, null);
    };
    await interrupt(['import', folder, '--tag', 'moved']);
    assert.ok((await names()).length < 30);
    assert.equal(modeOf(join(folder, '.psp-import.jsonl')), 0o600);
    appendFileSync(join(folder, '.psp-import.jsonl'), '{"name":"n');
    await expectExit(0, other, ['import', folder, '--tag', 'moved']);
    assert.equal((await psp.list({ tag: 'moved' })).length, 30);
    await interrupt(['export', exported, '--format', 'playwright']);
    const missing = 30 - Object.keys(contentsOf(exported)).length;
    let transfers = 0;
    const counting = await through(t, (request, pass) => {
      transfers += request.url.startsWith('/api/v2/sessions/');
      return pass();
    });
    await expectExit(0, other, ['export', exported, '--format', 'playwright'], counting);
    await exits(0, ['import', folder], counting);
    assert.equal(transfers, missing);
    assert.deepEqual(contentsOf(exported), files);
  });

  test('repeats a write whose answer is lost, and goes on without a journal', async (t) => {
    let puts = 0;
    const env = await through(t, async (request, pass) => {
      if (request.method !== 'PUT' || ++puts > 6) return pass();
      if (puts === 1) return void (await pass());
      return { status: 503, headers: { 'Retry-After': '0' }, body: '{"code": "overloaded", "error": "Too busy"}' };
    });
    const folder = folderWith(t, numbered(1));
    mkdirSync(join(folder, '.psp-import.jsonl'));
    assert.match((await exits(0, ['import', folder], env)).stderr, /psp-import/);
    assert.deepEqual((await psp.list()).map(({ version }) => version), ['1.1']);
  });

  test('stops at a limit of the plan, and says how to go on', async (t) => {
    t.after(() => deleteAll(cluster.keys.free));
    let puts = 0;
    const env = await through(t, (request, pass) => {
      puts += request.method === 'PUT';
      return pass();
    });
    env.PSP_API_KEY = cluster.keys.free;
    const { output } = await exits(7, ['import', folderWith(t, numbered(90))], env);
    assert.match(output, /again/);
    assert.ok(puts < 90, `${puts} writes`);
  });

  test(`exports files that stay apart, and ${other} imports them`, async (t) => {
    const files = {
      github: 'github.json', GitHub: 'GitHub=9.json', 'CON.x': '=CON.x=7.json', '..': '=...json', '-rf': '=-rf.json',
      'a.json': 'a.json.json', 'ada+1@mail.example': 'ada+1@mail.example.json', 'desktop.ini': 'desktop.ini.json',
      ['Z'.repeat(128)]: `${'Z'.repeat(128)}=${'f'.repeat(32)}.json`,
    };
    const tags = ['kept'];
    for (const name of Object.keys(files)) await api('PUT', `/sessions/@${name}`, { ...stateWith(name), tags });
    const { id } = await api('POST', '/sessions', { name: 'without a login' });
    const folder = join(folderWith(t), 'new');
    await exits(0, ['export', folder]);
    assert.deepEqual(Object.keys(contentsOf(folder)).sort(), [...Object.values(files), `${id}=id.json`].sort());
    assert.deepEqual([modeOf(folder), modeOf(join(folder, 'github.json'))], [0o700, 0o600]);
    await deleteAll();
    renameSync(join(folder, 'GitHub=9.json'), join(folder, 'GITHUB=9.JSON'));
    await expectExit(0, other, ['import', folder]);
    assert.deepEqual(await names(), [...Object.keys(files), id].sort());
    for (const name of Object.keys(files)) assert.equal(await valueOf(name), name);
    assert.equal((await psp.list({ tag: 'kept' })).length, Object.keys(files).length);
  });

  test('keeps the whole login through an import and an export', async (t) => {
    const origin = { origin: 'https://shop.example', localStorage: [{ name: 'a', value: 'café' }] };
    const state = {
      ...stateWith('1'), origins: [{ ...origin, sessionStorage: [{ name: 'token', value: '2' }] }],
      browserContext: { userAgent: 'Agent/1', locale: 'de-DE' },
    };
    const exported = folderWith(t);
    await exits(0, ['import', folderWith(t, { 'shop.json': state })]);
    await exits(0, ['export', exported, '--format', 'playwright']);
    assert.deepEqual(contentsOf(exported), { 'shop.json': state });
  });

  test('renews its own files, and leaves others alone', async (t) => {
    for (const name of ['mine', 'changed', 'gone', 'old']) await psp.save(name, stateWith('first'));
    await api('PATCH', '/sessions/@old', { timestamps: { expires: new Date(Date.now() - 1000).toISOString() } });
    const folder = folderWith(t);
    const values = () => Object.values(contentsOf(folder)).map(({ cookies }) => cookies[0].value);
    assert.match((await exits(0, ['export', folder])).output, /expired/);
    writeFileSync(join(folder, 'mine.json'), JSON.stringify(stateWith('edited')));
    await psp.save('changed', stateWith('second'));
    await psp.delete('gone');
    assert.match((await exits(1, ['export', folder])).output, /mine\.json.*--replace/);
    assert.deepEqual(values(), ['second', 'first', 'edited']);
    assert.match((await exits(0, ['export', folder, '--replace'])).output, /earlier export/);
    assert.deepEqual(values(), ['second', 'first', 'first']);
  });

  test('says the cost in dollars, and reads nothing until it is accepted', async (t) => {
    for (const name of ['n1', 'n2', 'n3']) await psp.save(name, stateWith(name));
    let reads = 0;
    const env = await through(t, async (request, pass) => {
      reads += isRead(request);
      const answer = await pass();
      if (!/\/sessions(\?|$)/.test(request.url)) return answer;
      const page = JSON.parse(answer.body);
      for (const session of page.sessions) {
        session.updated = '2020-01-01T00:00:00.000Z';
        if (session.pspName !== 'n3') session.lastUsed = session.updated;
      }
      return { ...answer, body: JSON.stringify(page) };
    });
    const folder = join(folderWith(t), 'new');
    assert.match((await exits(0, ['export', folder, '--dry-run'], env)).output, /3 logins.*\$0\.02\b/s);
    assert.match((await exits(2, ['export', folder], env)).output, /\$0\.02\b.*--yes/s);
    const { key } = await api('POST', '/keys', { name: program, role: 'reader', prefix: 'n' });
    assert.match((await exits(2, ['export', folder], { ...env, PSP_API_KEY: key })).output, /^[^$]*--yes/);
    assert.deepEqual([reads, existsSync(folder)], [0, false]);
    await exits(0, ['export', folder, '--yes', '--format', 'netscape'], env);
    assert.match(readFileSync(join(folder, 'n2.txt'), 'utf8'), /\tsid\tn2\n/);
  });
});
