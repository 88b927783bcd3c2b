// Bundles the sharing engine and src/sidecar into the one file that the Python package runs.
//
//   node bundle.mjs            writes the file
//   node bundle.mjs --check    fails if the file is out of date

import { readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const ROOT = fileURLToPath(new URL('.', import.meta.url));
const OUTPUT = join(ROOT, '../python/src/psp_edge/_engine.cjs');
const NETWORK = join(ROOT, 'src/sidecar/network.ts');
const COMMAND = '`npm run bundle` in gateway/clients/js';

const replaceNetwork = {
  name: 'replace-network',
  setup(bundler) {
    bundler.onResolve({ filter: /\/network\.js$/ }, ({ importer, resolveDir, path }) =>
      (importer !== NETWORK && join(resolveDir, path) === join(ROOT, 'src/network.js') ? { path: NETWORK } : null));
  },
};

const { outputFiles: [{ text }] } = await build({
  absWorkingDir: ROOT,
  entryPoints: ['src/sidecar/main.ts'],
  bundle: true,
  packages: 'external',
  alias: { 'fastest-levenshtein': './src/sidecar/distance.ts' },
  platform: 'node',
  target: 'node20',
  // Names stay, for stack traces.
  minifyWhitespace: true,
  lineLimit: 500,
  banner: { js: `// Generated from gateway/clients/js/src by ${COMMAND}. Do not edit.` },
  plugins: [replaceNetwork],
  write: false,
});

const needed = /\b(?:require|import)\("(?!node:)([^"]+)"/.exec(text)?.[1];
if (needed) {
  console.error(`The engine imports "${needed}", but the Python package carries no npm packages.`);
  process.exitCode = 1;
} else if (!process.argv.includes('--check')) {
  writeFileSync(OUTPUT, text);
} else if (readFileSync(OUTPUT, 'utf8') !== text) {
  console.error(`${relative(process.cwd(), OUTPUT)} is out of date: run ${COMMAND}.`);
  process.exitCode = 1;
}
