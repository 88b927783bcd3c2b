// The steps on a page of `pageOf` whose client also has `choose(workspace)`, and whose `read()` names the workspace.
/* global app */

import { STEPS } from './pages.mjs';

/** Runs in the page. */
async function choose(workspace) {
  await (await app.client).choose(workspace);
  return true;
}

/** Runs in the page. */
async function readNotes() {
  const response = await (await app.client).read();
  return response.text();
}

export const WORKSPACE_STEPS = {
  ...STEPS,
  choose: [...STEPS.visit, { expect: `(${choose})("$CHOICE")` }],
  look: [{ see: `(${readNotes})()` }],
};
