// Django's admin site. Each response prolongs the session cookie, whose value stays the same. A write adds a group,
// whose confirmation comes in another cookie. Each agent then searches for its own groups.
/* global document */

import { startDjango } from '../support/django.mjs';
import { formSteps, textOf } from '../support/pages.mjs';

// The session must outlast the pause between two agents.
const lifetime = 8;

/** The different last words of the listed groups. */
function listedKinds() {
  const names = [...document.querySelectorAll('#result_list tbody th')].map((cell) => cell.textContent);
  return [...new Set(names.map((name) => name.split(' ').at(-1)))].join(' ');
}

export default {
  kind: 'sliding expiry',
  needs: ['django'],
  lifetime,
  laterSeconds: 1,
  rotates: false,
  isTranslated: true,
  steps: {
    login: [{ goto: '/admin/' }, ...formSteps(), { wait: '#user-tools' }],
    visit: [
      { goto: '/admin/auth/group/add/' },
      { expect: 'document.querySelector("#user-tools") !== null || document.title' },
    ],
    write: [
      { fill: '#id_name', value: '$ID $CHOICE' },
      { click: '[name=_save]' },
      { wait: '#changelist' },
      { see: textOf('.messagelist li') },
    ],
    look: [{ goto: '/admin/auth/group/?q=$CHOICE' }, { see: `(${listedKinds})()` }],
  },
  start: (site) => startDjango(site, 'django_admin_project.py', { lifetime }),
};
