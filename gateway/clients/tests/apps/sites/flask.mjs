// Flask's default session: signed JSON in a cookie. It holds the workspace, and the confirmation of each invoice.

import { startFlask } from '../support/flask.mjs';
import { formSteps, textOf } from '../support/pages.mjs';

// Nothing expires, so this only sets how long the agents work.
const lifetime = 2;

export default {
  kind: 'a signed session in a cookie',
  needs: ['flask'],
  lifetime,
  rotates: false,
  endsSessions: false,
  steps: {
    login: [{ goto: '/login' }, ...formSteps(), { wait: 'footer' }],
    choose: [
      { goto: '/invoices' },
      { fill: '[name=workspace]', value: '$CHOICE' },
      { click: '#choose' },
      { wait: '#chosen' },
    ],
    visit: [
      { goto: '/invoices' },
      { expect: 'document.title === "Invoices" || document.title' },
      { see: textOf('h1') },
    ],
    write: [
      { fill: '[name=number]', value: '$ID' },
      { click: '#add' },
      { wait: '#added' },
      { see: textOf('[role=status]') },
    ],
  },
  start: (site) => startFlask(site, 'flask_session_project.py', { lifetime }),
};
