// Writes the API's types: `npm run generate [-- URL_OR_FILE [OUTPUT]]`. The default is the node of `make run`.

import { writeFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import openapiTS, { astToString, COMMENT_HEADER } from 'openapi-typescript';

const [source = 'http://127.0.0.1:7300', output = new URL('../src/api/schema.d.ts', import.meta.url)] =
  process.argv.slice(2);
const url = /^https?:/.test(source) ? new URL('/openapi.json', source) : pathToFileURL(source);
const types = await openapiTS(url, { defaultNonNullable: false });
writeFileSync(output, COMMENT_HEADER + astToString(types, { formatOptions: { removeComments: true } }));
