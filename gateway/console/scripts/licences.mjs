import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** A Vite plugin that appends the licence of every bundled package to the script. It fails if one is missing. */
export function licences() {
  return {
    name: 'licences',
    generateBundle(_options, bundle) {
      const script = bundle['console.js'];
      const folders = new Set(script.moduleIds.flatMap((id) => id.match(/\/.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
      const notices = [...folders].map((folder) => {
        const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
        const file = readdirSync(folder)
          .sort()
          .find((entry) => /^licen[cs]e/i.test(entry));
        if (!file) throw new Error(`The bundled package ${name} has no licence file.`);
        return `${name} ${version}\n\n${readFileSync(join(folder, file), 'utf8').trim()}`;
      });
      const text = notices.sort().join('\n\n---\n\n').replaceAll('*/', '* /').replaceAll('\r', '');
      script.code += `\n/*! This file includes the following packages.\n\n${text}\n*/\n`;
    },
  };
}
