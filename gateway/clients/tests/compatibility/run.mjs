// Saves a login with each tool, opens it with each tool, and prints what each pair keeps.
//
//   node run.mjs FOLDER
//
// Each tool gets a project in FOLDER, with its own version of Playwright. The run fails if a pair loses anything but
// what a Playwright before 1.64 cannot handle, loses something without a warning, or if docs/tools has another table.

import assert from 'node:assert/strict';
import { cp, mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { startCluster } from '../support/cluster.mjs';
import { CLIENTS, run } from '../support/programs.mjs';
import { PARTS, startSite } from '../support/site.mjs';

const TOOLS = [
  { title: 'JS 1.60', tool: 'playwright', npm: ['playwright-core@1.60.0'], lacks: ['Map', 'Set'] },
  { title: 'JS 1.65', tool: 'playwright', npm: ['playwright-core@1.65.2'] },
  { title: 'JS 1.66', tool: 'playwright', npm: ['playwright-core@1.66.1'] },
  { title: 'Python 1.60', tool: 'playwright', pip: ['playwright==1.60.0'], lacks: ['Map', 'Set'] },
  { title: 'Python 1.65', tool: 'playwright', pip: ['playwright==1.65.3'] },
  { title: 'Python 1.66', tool: 'playwright', pip: ['playwright==1.66.1'] },
  { title: 'Puppeteer', tool: 'puppeteer', npm: ['puppeteer-core@24.43.1', 'playwright-core@1.66.1'] },
  { title: 'Selenium', tool: 'selenium', pip: ['selenium==4.51.0', 'playwright==1.66.1'] },
].map((tool) => ({ lacks: [], name: tool.title.replace(' ', '-'), ...tool }));

/** Makes the project of a tool. Returns the command that drives it. */
async function install({ npm, pip }, cwd) {
  await mkdir(cwd, { recursive: true });
  if (pip) {
    await run(['uv', 'venv', '--quiet', '--allow-existing', '--no-project', '--python', 'python3', '.venv'], { cwd });
    await run(['uv', 'pip', 'install', '--quiet', '--python', '.venv', 'httpx==0.28.1', ...pip], { cwd });
    return [join(cwd, '.venv/bin/python'), join(CLIENTS, 'tests/compatibility/drive.py')];
  }
  const { dependencies } = JSON.parse(await readFile(join(CLIENTS, 'js/package.json'), 'utf8'));
  await writeFile(join(cwd, 'package.json'), JSON.stringify({ dependencies }));
  await run(['npm', 'install', '--ignore-scripts', ...npm], { cwd });
  for (const name of ['package.json', 'dist']) {
    await cp(join(CLIENTS, 'js', name), join(cwd, 'node_modules/psp-edge', name), { recursive: true });
  }
  await cp(join(CLIENTS, 'tests/compatibility/drive.mjs'), join(cwd, 'drive.mjs'));
  return ['node', 'drive.mjs'];
}

const row = (cells) => `| ${cells.join(' | ')} |`;
const cluster = await startCluster(1);
const site = await startSite();
try {
  for (const tool of TOOLS) {
    console.error(`saving with ${tool.title}`);
    const cwd = join(process.argv[2], tool.name);
    const command = await install(tool, cwd);
    tool.drive = (...options) => run([...command, tool.tool, ...options], { cwd, env: cluster.env });
    tool.saidOnSave = await tool.drive('save', `${site.url}/login`, tool.name);
  }
  const faults = [];
  const rows = TOOLS.map(({ title }) => [title]);
  for (const to of TOOLS) {
    console.error(`loading with ${to.title}`);
    const said = await to.drive('load', site.url, ...TOOLS.map(({ name }) => name));
    assert.equal(site.visits.length, TOOLS.length);
    for (const [index, kept] of site.visits.splice(0).entries()) {
      const from = TOOLS[index];
      const lost = PARTS.filter((part) => !kept.includes(part));
      const pair = `${from.title} to ${to.title} loses ${lost.join(', ')}`;
      if (lost.some((part) => ![...from.lacks, ...to.lacks].includes(part))) faults.push(pair);
      const isWarned = (from.saidOnSave + said).includes(`warning: Session "${from.name}"`);
      if (lost.length > 0 && !isWarned) faults.push(`${pair} without a warning`);
      rows[index].push(lost.length === 0 ? 'all' : `no ${lost.join(', ')}`);
    }
  }
  const head = [row(['saved with', ...TOOLS.map(({ title }) => title)]), `|${'---|'.repeat(TOOLS.length + 1)}`];
  const table = [...head, ...rows.map(row)].join('\n').replaceAll('no Map, Set', 'not M, S');
  console.log(`${table}\n\nM, S: a Map and a Set in IndexedDB.`);
  const page = await readFile(join(CLIENTS, '../../docs/tools/README.md'), 'utf8');
  if (!page.includes(table)) faults.push('docs/tools/README.md has another table');
  for (const fault of faults) console.error(fault);
  process.exitCode = faults.length > 0 ? 1 : 0;
} finally {
  site.stop();
  await cluster.stop();
}
