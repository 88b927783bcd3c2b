// Lints for the npm package and for the tests. Run from gateway/clients.

import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import typescript from 'typescript-eslint';

const globals = [
  'Blob', 'Buffer', 'Response', 'URL', 'atob', 'btoa', 'console', 'fetch', 'performance', 'process', 'setTimeout',
  'structuredClone',
];

export default defineConfig(
  { ignores: ['**/node_modules/', 'tests/types.mts'] },
  js.configs.recommended,
  {
    languageOptions: { globals: Object.fromEntries(globals.map((name) => [name, 'readonly'])) },
    rules: { 'max-len': ['error', 120], 'max-lines': ['error', 500] },
  },
  {
    files: ['js/src/**/*.ts'],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
  },
);
