// Takes the code blocks out of a Markdown page and runs them.
//
// The line before each block says what it must show, as `<!-- test: WHAT -->`. A block without one is an error.
//
//   saves     it ends well, and leaves a session named "shop"
//   restores  it opens the site with the whole login
//   cookies   it opens the site with the cookies of the login
//   installs  install.test.mjs runs it in an empty folder

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { copyFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { PSP } from '../../js/dist/index.js';
import { run } from './programs.mjs';
import { PARTS } from './site.mjs';

const LANGUAGES = {
  js: { file: 'snippet.mjs', command: ['node'] },
  python: { file: 'snippet.py', command: ['python'] },
  sh: { file: 'snippet.sh', command: ['bash', '-euo', 'pipefail'] },
};
const SCRIPTED_AGENT = '__import__("scripted_agent").visit(browser, "$1")';

/** The blocks of a page, in their order. */
export function snippetsOf(path) {
  const text = readFileSync(path, 'utf8');
  const blocks = text.matchAll(/^(?:<!-- test: (\w+) -->\n)?```(\w*)\n(.*?)^```$/gms);
  return [...blocks].map(({ 1: shows, 2: language, 3: code, index }) => {
    const line = text.slice(0, index).split('\n').length;
    assert.match(shows ?? '', /^(saves|restores|cookies|installs)$/, `${path}:${line} does not say what it shows`);
    return { shows, language, code, line };
  });
}

/** Runs a block as it stands, with the test's site in the place of shop.example, and checks what it must show. */
export async function runSnippet({ shows, language, code }, { site, cwd, env, mayWarn = false }) {
  const { file, command } = LANGUAGES[language];
  // An agent of browser-use needs a model, so a script opens the address in its task.
  const scripted = code.replace(/Agent\(task=".*?(https:[^ "]+).*\.run\(\)/, SCRIPTED_AGENT);
  if (scripted !== code) await copyFile(join(import.meta.dirname, 'scripted_agent.py'), join(cwd, 'scripted_agent.py'));
  await writeFile(join(cwd, file), scripted.replaceAll('https://shop.example', site.url));
  site.visits.length = 0;
  const output = await run([...command, file], { cwd, env });
  if (shows === 'saves') await new PSP({ endpoint: env.PSP_ENDPOINT, apiKey: env.PSP_API_KEY }).load('shop');
  if (shows === 'restores') assert.deepEqual(site.visits.at(-1), PARTS, output);
  if (shows === 'cookies') assert.deepEqual(site.visits.at(-1), ['cookies'], output);
  if (!mayWarn) assert.doesNotMatch(output, /PSPWarning/);
}
