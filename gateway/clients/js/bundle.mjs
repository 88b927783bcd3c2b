// Bundles what the Python package runs: the sharing engine and the program, with the licenses of their npm packages.
//
//   node bundle.mjs [FOLDER]    default: the package in ../python/src

import { readFileSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

const ROOT = fileURLToPath(new URL('.', import.meta.url));
const FOLDER = process.argv[2] ?? join(ROOT, '../python/src/psp_edge');
const NETWORK = join(ROOT, 'src/sidecar/network.ts');
const LICENSES = 'THIRD-PARTY-LICENSES.txt';

const replaceNetwork = {
  name: 'replace-network',
  setup(bundler) {
    bundler.onResolve({ filter: /\/network\.js$/ }, ({ importer, resolveDir, path }) =>
      (importer !== NETWORK && join(resolveDir, path) === join(ROOT, 'src/network.js') ? { path: NETWORK } : null));
  },
};

/** The MCP SDK embeds Ajv and four more packages without their licenses. Our tools use Zod instead. */
const omitAjv = {
  name: 'omit-ajv',
  setup(bundler) {
    const contents = `export { default as process } from 'node:process';
      export class DefaultJsonSchemaValidator { getValidator() { throw new Error('bundle.mjs omits Ajv.'); } }`;
    bundler.onLoad({ filter: /@modelcontextprotocol.server.dist.shimsNode\./ }, () => ({ contents }));
  },
};

/** A process that starts meanwhile never reads half a file. */
function write(name, content) {
  const draft = join(FOLDER, `${name}.${process.pid}`);
  writeFileSync(draft, content);
  renameSync(draft, join(FOLDER, name));
}

/** Writes one bundle, and returns the folders of the npm packages in it. */
async function bundle(name, entry, options) {
  const { outputFiles, metafile } = await build({
    absWorkingDir: ROOT,
    entryPoints: [entry],
    bundle: true,
    platform: 'node',
    // Playwright for Python brings its own Node.js, and release 0.11.0 ran on version 20.
    target: 'node20',
    // Names stay, for stack traces.
    minifyWhitespace: true,
    lineLimit: 500,
    banner: { js: `// Generated from gateway/clients/js/src by bundle.mjs. Do not edit. See also ${LICENSES}.` },
    metafile: true,
    write: false,
    ...options,
  });
  write(name, outputFiles[0].contents);
  const [{ inputs }] = Object.values(metafile.outputs);
  return Object.keys(inputs).flatMap((path) => /.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []);
}

function licenseOf(folder) {
  const read = (file) => readFileSync(join(ROOT, folder, file), 'utf8').trim();
  const { name, version } = JSON.parse(read('package.json'));
  const files = readdirSync(join(ROOT, folder)).filter((file) => /^(licen[cs]e|notice)/i.test(file));
  if (files.length === 0) throw new Error(`${name} has no license file, so the Python package cannot carry it.`);
  return `===== ${name} ${version} =====\n\n${files.map(read).join('\n\n')}\n`;
}

const folders = await Promise.all([
  // Python carries the engine's requests through a proxy.
  bundle('_engine.cjs', 'src/sidecar/main.ts', { plugins: [replaceNetwork], external: ['undici'] }),
  bundle('_program.cjs', 'src/cli/main.ts', { plugins: [omitAjv] }),
]);
write(LICENSES, [...new Set(folders.flat())].sort().map(licenseOf).join('\n'));
