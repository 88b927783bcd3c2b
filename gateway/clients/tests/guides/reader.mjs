// Follows a guide from top to bottom in an empty project, as a reader of one language does.
//
//   js, python  is saved if its first line is a comment with a file name, and run otherwise
//   sh          is run in a shell that keeps its variables and folder
//   diff        is applied to the project
//   yaml        its `run:` steps are run
//   text        must be in the output of the section's last block. Times and "..." match anything
//
// Blocks that install packages run only with RARE=1. Otherwise the project gets the packages of the tests.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { chmod, cp, mkdir, readFile, readdir, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { CLIENTS, run } from '../support/programs.mjs';
import { applyDiff } from './diffs.mjs';

/** The folder of the manual. */
export const DOCS = join(CLIENTS, '../../docs');
const INSTALLS = /\b(npm|pip) (install|ci)\b/;

/**
 * @typedef {{ kind: string, code: string, place: string }} Block A heading is a block of the kind "heading".
 * @typedef {(run: (code?: string) => Promise<string>, code: string) => unknown} Step Wraps or replaces a block's run.
 */

/** @returns {Block[]} */
function blocksOf(page) {
  const text = readFileSync(join(DOCS, page), 'utf8');
  return [...text.matchAll(/^```(\w*)\n(.*?)^```$|^#+ /gms)].map(({ 1: kind = 'heading', 2: code = '', index }) =>
    ({ kind, code, place: `${page}:${text.slice(0, index).split('\n').length}` }));
}

/** The language whose readers use a block, or undefined for all readers. */
function languageOf({ kind, code }) {
  if (kind === 'js' || kind === 'python') return kind;
  if (/\b(python|pip|pytest) /.test(code)) return 'python';
  return /\b(node|npm|npx playwright) /.test(code) ? 'js' : undefined;
}

function assertShown(output, expected, place) {
  const lines = expected.split('\n').map((line) => line.trim()).filter(Boolean).map((line) => line
    .split(/\.\.\.|\d{4}-\d\d-\d\dT\S+/)
    .map((part) => part.replace(/[^\w\s]/g, '\\$&').replace(/ +/g, ' +'))
    .join('.*'));
  assert.match(output, new RegExp(lines.join('[^]*')), `${place} shows\n${expected}but the output is\n${output}`);
}

/** Gives a folder the built package and the tools of the tests, as `npm install` would. */
async function linkPackages(folder) {
  const modules = join(folder, 'node_modules');
  for (const name of ['package.json', 'dist']) {
    await cp(join(CLIENTS, 'js', name), join(modules, 'psp-edge', name), { recursive: true });
  }
  for (const name of await readdir(join(CLIENTS, 'js/node_modules'))) {
    if (!name.startsWith('.')) await symlink(join(CLIENTS, 'js/node_modules', name), join(modules, name));
  }
  await symlink(join(CLIENTS, 'tests/node_modules/puppeteer-core'), join(modules, 'puppeteer-core'));
  await mkdir(join(modules, '.bin'));
  await chmod(join(modules, 'psp-edge/dist/cli/main.js'), 0o755);
  await symlink('../psp-edge/dist/cli/main.js', join(modules, '.bin/psp-edge'));
  await symlink('../@playwright/test/cli.js', join(modules, '.bin/playwright'));
}

/** One reader of one page. `env` and `replacements` may be changed between blocks. */
export class Reader {
  /**
   * @param {{ page: string, language: 'js' | 'python', home: string, env: object, replacements: object }} settings
   *   `home` is an empty folder. `replacements` maps the page's addresses to those of the test.
   */
  constructor(settings) {
    Object.assign(this, settings);
    this.cwd = join(this.home, 'project');
    this.clone = join(this.home, 'clone');
  }

  /** Creates the project, and what the page lists as prerequisites. */
  async prepare() {
    await this.write('package.json', '{}');
    await symlink(process.env.PSPD, join(this.home, 'pspd'));
    Object.assign(this.env, { PATH: `${this.home}:${process.env.PATH}`, REPOSITORY: this.clone });
    const installs = process.env.RARE && blocksOf(this.page).some(({ code }) => code.includes('$REPOSITORY'));
    if (installs) {
      const filter = (path) => !/\/(node_modules|dist)$/.test(path);
      for (const name of ['js', 'python']) {
        await cp(join(CLIENTS, name), join(this.clone, 'gateway/clients', name), { recursive: true, filter });
      }
      this.env.PYTHONPATH = '';
    }
    if (!installs || this.language === 'python') await linkPackages(this.home);
  }

  /** Writes a file of the project. */
  async write(name, text) {
    await mkdir(dirname(join(this.cwd, name)), { recursive: true });
    await writeFile(join(this.cwd, name), text);
  }

  /** Saves the files that another page has the reader write. */
  async takeFilesOf(page) {
    for (const { code } of blocksOf(page)) await this.#saveIfFile(this.#adapt(code));
  }

  /** Runs commands, and returns their output. Variables that they export are kept for later commands. */
  async shell(commands) {
    const file = join(this.home, randomUUID());
    const script = `env -0 >'${file}.before'\n${commands}\nenv -0 >'${file}.after'`;
    const output = await run(['bash', '-eo', 'pipefail', '-c', script], this);
    const read = async (when) => (await readFile(`${file}.${when}`, 'utf8')).split('\0');
    const before = await read('before');
    for (const variable of (await read('after')).filter((it) => !before.includes(it))) {
      const [name, value] = variable.split(/=(.*)/s);
      if (name === 'PWD') this.cwd = value;
      else this.env[name] = value;
    }
    return output;
  }

  /**
   * Goes through the page.
   * @param {Record<string, Step>} steps By a text of their blocks. A step that does not call `run` skips its block.
   */
  async follow(steps = {}) {
    const blocks = blocksOf(this.page);
    for (const text of Object.keys(steps)) {
      assert.ok(blocks.some(({ code }) => code.includes(text)), `no block of ${this.page} contains ${text}`);
    }
    let output;
    for (const block of blocks) {
      const { kind, place } = block;
      const code = this.#adapt(block.code);
      if (kind === 'text' && output !== undefined) assertShown(output, code, place);
      if (['heading', 'text', 'json', 'toml'].includes(kind)) {
        output = undefined;
        continue;
      }
      if ((languageOf(block) ?? this.language) !== this.language) continue;
      output = undefined;
      if ((INSTALLS.test(code) && !process.env.RARE) || (await this.#saveIfFile(code))) continue;
      const runBlock = async (changed = code) => (output = await this.#run({ ...block, code: changed }));
      const [, step] = Object.entries(steps).find(([text]) => block.code.includes(text)) ?? [];
      await (step ? step(runBlock, code) : runBlock());
      assert.doesNotMatch(output ?? '', /PSPWarning/, `${place} warns:\n${output}`);
    }
  }

  #adapt(code) {
    return Object.entries(this.replacements).reduce((text, [from, to]) => text.replaceAll(from, to), code);
  }

  async #saveIfFile(code) {
    const [, name] = /^(?:\/\/|#) (\S+\.(?:mjs|py))\n/.exec(code) ?? [];
    if (name) await this.write(name, code);
    return name !== undefined;
  }

  async #run({ kind, code, place }) {
    if (kind === 'sh') return this.shell(code);
    if (kind === 'diff') return applyDiff(this.cwd, code);
    if (kind === 'yaml') {
      // The tests have their browser already.
      return this.shell(code.match(/(?<=- run: ).*/g).filter((it) => !it.includes('playwright install')).join('\n'));
    }
    assert.equal(kind, this.language, `${place} is of an unknown kind`);
    const [program, extension] = kind === 'js' ? ['node', 'mjs'] : ['python', 'py'];
    const file = `${randomUUID()}.${extension}`;
    await this.write(file, code);
    return this.shell(`${program} ${file}`);
  }
}
