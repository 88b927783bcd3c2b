// A short session id that never changes. The page lists its storage, and keeps an id for each tab in sessionStorage.
/* global crypto, localStorage, sessionStorage */

import { randomUUID } from 'node:crypto';
import { cookieSite } from '../support/cookie-site.mjs';
import { USER } from '../support/site.mjs';
import { WORKSPACE_STEPS } from '../support/workspaces.mjs';

const sessionId = randomUUID();

/** Runs in the first page of a tab. */
function createTabId() {
  const isInherited = 'tabId' in sessionStorage;
  sessionStorage.tabId ??= crypto.randomUUID();
  return !isInherited || 'a new tab has the id of another tab';
}

/** Runs in the page. */
function storeFilter(filter) {
  localStorage.filter = filter;
  return true;
}

/** Runs in the page. */
function listStorage() {
  const [local, session] = [localStorage, sessionStorage].map((storage) => Object.keys(storage).sort());
  return `Filter: ${localStorage.filter}. localStorage: ${local}. sessionStorage: ${session}`;
}

const NEW_TAB = { check: `(${createTabId})()` };

export default {
  kind: 'a page that lists its storage, and an id for each tab',
  ...cookieSite({
    encode: ({ workspace }) => ({ sid: sessionId, workspace }),
    decode: (cookies) => (cookies.sid === sessionId ? { user: USER, workspace: cookies.workspace } : undefined),
  }),
  steps: {
    ...WORKSPACE_STEPS,
    login: [...WORKSPACE_STEPS.login, NEW_TAB],
    choose: [...WORKSPACE_STEPS.choose, NEW_TAB, { expect: `(${storeFilter})("$CHOICE")` }],
    secondTab: [...WORKSPACE_STEPS.visit, NEW_TAB],
    look: [...WORKSPACE_STEPS.look, { see: `(${listStorage})()` }],
  },
};
