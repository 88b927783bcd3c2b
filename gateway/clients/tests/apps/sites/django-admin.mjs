// Django's admin site. Each response prolongs the session cookie, whose value stays the same. A write adds a group.
/* global document, FormData */

import { startDjango } from '../support/django.mjs';
import { formSteps } from '../support/pages.mjs';

// The session must outlast the pause between two agents.
const lifetime = 8;

async function addGroup(name) {
  const body = new FormData(document.querySelector('#group_form'));
  body.set('name', name);
  const { url } = await fetch('/admin/auth/group/add/', { method: 'POST', body });
  return url.endsWith('/admin/auth/group/') || `the form led to ${url}`;
}

export default {
  kind: 'sliding expiry',
  needs: ['django'],
  lifetime,
  laterSeconds: 1,
  rotates: false,
  steps: {
    login: [{ goto: '/admin/' }, ...formSteps(), { wait: '#user-tools' }],
    visit: [
      { goto: '/admin/auth/group/add/' },
      { expect: 'document.querySelector("#user-tools") !== null || document.title' },
    ],
    write: [{ expect: `(${addGroup})("$ID")` }],
    leave: [],
  },
  start: (site) => startDjango(site, 'django_admin_project.py', { lifetime }),
};
