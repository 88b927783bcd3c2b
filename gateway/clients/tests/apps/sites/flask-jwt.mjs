// Flask-JWT-Extended with cookies. Each JWT has a CSRF cookie, which the page copies into a header. A refresh renews
// the access token with its CSRF cookie, and spends nothing. The page keeps its workspace in sessionStorage.
/* global document, sessionStorage */

import { startFlask } from '../support/flask.mjs';
import { pageOf } from '../support/pages.mjs';
import { WORKSPACE_STEPS } from '../support/workspaces.mjs';

const lifetime = 4;

async function connect() {
  function send(method, path, kind) {
    const csrf = new RegExp(`csrf_${kind}_token=([^;]*)`).exec(document.cookie)?.[1] ?? '';
    return fetch(path, { method, headers: { 'X-CSRF-TOKEN': csrf } });
  }
  async function call(method, query = '') {
    const path = `/api/notes?workspace=${sessionStorage.workspace ?? 'home'}${query}`;
    const response = await send(method, path, 'access');
    // A refresh after every 401 would hide a CSRF cookie that does not match.
    if (response.ok || !(await response.clone().text()).includes('expired')) return response;
    const refreshed = await send('POST', '/token/refresh', 'refresh');
    return refreshed.ok ? send(method, path, 'access') : refreshed;
  }
  return {
    logIn(account) {
      const headers = { 'Content-Type': 'application/json' };
      return fetch('/token/auth', { method: 'POST', headers, body: JSON.stringify(account) });
    },
    choose: (workspace) => sessionStorage.setItem('workspace', workspace),
    read: () => call('GET'),
    write: (id) => call('POST', `&id=${id}`),
  };
}

export default {
  kind: 'a JWT in a cookie, and its CSRF cookie',
  needs: ['flask'],
  lifetime,
  rotates: false,
  endsSessions: false,
  steps: WORKSPACE_STEPS,
  start: (site) => startFlask(site, 'flask_jwt_project.py', { lifetime, page: pageOf(connect) }),
};
