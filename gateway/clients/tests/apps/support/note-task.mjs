// Fills in the form of `pages.mjs` with page tools, as a model would: it finds each element in a snapshot.

import { textOf } from '../../hosted/agent-client.mjs';
import { refOf } from '../../worker/agent-routes.mjs';

const PAGE_LIMIT_MS = 60_000;

/** Saves a note with a client of `mcp-clients.mjs`. Returns the id of the write once the page has confirmed it. */
export async function writeNote(client, url, title) {
  async function call(tool, input = {}) {
    const result = await client.callTool(tool, input);
    if (result.isError) throw new Error(`${tool} failed: ${textOf(result)}`);
    return textOf(result);
  }

  /** The page's scripts can still be at work when a tool returns. */
  async function readUntil(wanted, first) {
    const end = performance.now() + PAGE_LIMIT_MS;
    for (let snapshot = first; ; snapshot = await call('read')) {
      if (snapshot.includes(wanted)) return snapshot;
      if (snapshot.includes('Failed: ') || performance.now() > end) throw new Error(`No ${wanted} in:\n${snapshot}`);
    }
  }

  let page = await readUntil('button "Save"', await call('open', { url: `${url}/?new` }));
  page = await call('type', { ref: refOf(page, 'textbox "Title"'), text: title });
  page = await call('select', { ref: refOf(page, 'combobox "Folder"'), values: ['work'] });
  await readUntil(`Saved ${title}`, await call('click', { ref: refOf(page, 'button "Save"') }));
  return `work-${title}`;
}
