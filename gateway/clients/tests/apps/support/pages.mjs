// The page of the applications that are only a library, and the steps that agents take on it.
/* global document, location, window, FormData */

import { createReadStream, existsSync } from 'node:fs';
import { installed } from './install.mjs';
import { PASSWORD, USER } from './site.mjs';

/** The steps that fill in and send a login form. */
export const formSteps = (user = '[name=username]', password = '[name=password]') => [
  { fill: user, value: USER },
  { fill: password, value: PASSWORD },
  { click: '[type=submit]' },
];

/** Runs in the page. */
function textsAt(selectors) {
  const missing = selectors.find((selector) => !document.querySelector(selector));
  if (missing) return `nothing at ${missing}`;
  return [...document.querySelectorAll(selectors.join())].map((element) => element.textContent.trim()).join(' | ');
}

/** An expression for a step `see`: the text of all matching elements. Each selector must match. */
export const textOf = (...selectors) => `(${textsAt})(${JSON.stringify(selectors)})`;

export const FORM = '<input name="username"> <input name="password" type="password"> <input type="submit">';

/** Runs in the page. */
function main(connecting) {
  const attempt = async (call) => {
    try {
      const response = await call(await connecting);
      return response.ok || `${response.status} ${(await response.text()).slice(0, 200)}`;
    } catch (error) {
      return String(error);
    }
  };
  const read = async () => {
    const result = await attempt((client) => client.read());
    document.body.id = result === true ? 'logged-in' : 'logged-out';
    document.querySelector('form').hidden = result === true;
    return result;
  };
  document.querySelector('form').onsubmit = async (event) => {
    event.preventDefault();
    await (await connecting).logIn(Object.fromEntries(new FormData(event.target)));
    await read();
  };
  window.app = {
    client: connecting,
    loaded: read(),
    write: (id) => attempt((client) => client.write(id)),
    leave: async () => (await connecting).leave?.(),
  };
}

/** Runs in the page. Only `/?new` has this form, which writes the note `FOLDER-TITLE`. */
async function addNoteForm() {
  if (location.search !== '?new') return;
  const result = await window.app.loaded;
  const form = document.body.appendChild(document.createElement('form'));
  if (result !== true) return form.append(`Failed: ${result}`);
  form.innerHTML = `<label>Title <input name="title" required></label>
    <label>Folder <select name="folder"><option>home<option>work</select></label>
    <button>Save</button> <output></output>`;
  form.onsubmit = async (event) => {
    event.preventDefault();
    const { folder, title } = Object.fromEntries(new FormData(form));
    const written = await window.app.write(`${folder}-${title}`);
    // The agent goes on to another page when it sees the result.
    await window.app.leave();
    form.querySelector('output').value = written === true ? `Saved ${title}` : `Failed: ${written}`;
  };
}

/**
 * The HTML of a page. The async function `connect` runs in it, so it can use only its argument, `settings`. It returns
 * `logIn({ username, password })`, `read()` and `write(id)`, of which the last two return a `Response`, and may
 * return `leave()`, which ends background work.
 */
export function pageOf(connect, settings = {}, scripts = []) {
  return `<!doctype html><meta charset="utf-8"><title>Notes</title>
    ${scripts.map((script) => `<script src="/lib/${script}"></script>`).join('')}
    <body><h1>Notes</h1><form hidden>${FORM}</form>
    <script>(${main})((${connect})(${JSON.stringify(settings)})); (${addNoteForm})()</script>`;
}

/** The steps on such a page, if its own form logs in. */
export const STEPS = {
  login: [{ goto: '/' }, { wait: '#logged-out' }, ...formSteps(), { wait: '#logged-in' }],
  visit: [{ goto: '/' }, { expect: 'app.loaded' }],
  write: [{ expect: 'app.write("$ID")' }],
  leave: [{ expect: 'app.leave().then(() => true)' }],
};

/** The steps on such a page, if its form leads to a provider's form. */
export const PROVIDER_STEPS = {
  ...STEPS,
  login: [
    { goto: '/' },
    { wait: '#logged-out' },
    { click: '[type=submit]' },
    { wait: '#provider' },
    ...formSteps(),
    { wait: '#logged-in' },
  ],
};

export function sendHtml(response, html) {
  response.writeHead(200, { 'Content-Type': 'text/html', 'Cache-Control': 'no-store' }).end(html);
}

/** Responds to `/lib/PATH` with that script of a set of npm packages. */
export function sendScript(response, set, pathname) {
  const file = installed(set, 'node_modules', pathname.slice('/lib/'.length));
  if (!existsSync(file)) return response.writeHead(404).end();
  response.writeHead(200, { 'Content-Type': 'text/javascript', 'Cache-Control': 'max-age=3600' });
  createReadStream(file).pipe(response);
}
