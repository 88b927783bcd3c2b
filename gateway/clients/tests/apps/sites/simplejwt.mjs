// `djangorestframework-simplejwt` with rotation and its blacklist. The page refreshes after a 401.
/* global localStorage */

import { startDjango } from '../support/django.mjs';
import { STEPS, pageOf } from '../support/pages.mjs';

const lifetime = 4;

async function connect() {
  async function obtain(path, fields) {
    const headers = { 'Content-Type': 'application/json' };
    const response = await fetch(path, { method: 'POST', headers, body: JSON.stringify(fields) });
    if (response.status === 401) localStorage.clear();
    if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
    Object.assign(localStorage, await response.json());
  }
  async function call(method, path) {
    if (!localStorage.refresh) throw new Error('no token is stored');
    const send = () => fetch(path, { method, headers: { Authorization: `Bearer ${localStorage.access}` } });
    const response = await send();
    if (response.status !== 401) return response;
    await obtain('/api/token/refresh/', { refresh: localStorage.refresh });
    return send();
  }
  return {
    logIn: (account) => obtain('/api/token/', account),
    read: () => call('GET', '/api/notes'),
    write: (id) => call('POST', `/api/notes?id=${id}`),
  };
}

export default {
  kind: 'a refresh token with its own URL, and a blacklist',
  needs: ['django'],
  lifetime,
  steps: STEPS,
  start: (site) => startDjango(site, 'simplejwt_project.py', { lifetime, page: pageOf(connect) }),
};
