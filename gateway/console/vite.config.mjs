// The server embeds exactly four files, so their names have no hashes and the script has no chunks.

import { defineConfig } from 'vite';
import { licences } from './scripts/licences.mjs';

export default defineConfig({
  base: '/console/',
  plugins: [licences()],
  build: {
    // The first browsers with `light-dark()` and `AbortSignal.any`.
    target: ['chrome123', 'firefox124', 'safari17.5'],
    cssCodeSplit: false,
    modulePreload: false,
    chunkSizeWarningLimit: 800,
    rolldownOptions: {
      output: { codeSplitting: false, entryFileNames: 'console.js', assetFileNames: 'console[extname]' },
      onLog(level, log, print) {
        // The libraries' "use client" means nothing without rendering on a server.
        if (log.code !== 'MODULE_LEVEL_DIRECTIVE') print(level, log);
      },
    },
  },
});
