// `django-graphql-jwt` with refresh tokens for one use. Every call is a POST to `/graphql`, and errors have status 200.
/* global localStorage */

import { startDjango } from '../support/django.mjs';
import { STEPS, pageOf } from '../support/pages.mjs';

const lifetime = 4;

async function connect() {
  async function send(query, variables, token) {
    const headers = { 'Content-Type': 'application/json', ...(token && { Authorization: `JWT ${token}` }) };
    return (await fetch('/graphql', { method: 'POST', headers, body: JSON.stringify({ query, variables }) })).json();
  }
  async function obtain(query, variables) {
    const { data, errors } = await send(query, variables);
    if (errors) {
      localStorage.clear();
      throw new Error(errors[0].message);
    }
    Object.assign(localStorage, Object.values(data)[0]);
  }
  async function call(query, variables) {
    if (!localStorage.refreshToken) throw new Error('no token is stored');
    let { errors } = await send(query, variables, localStorage.token);
    if (errors?.[0].message === 'Signature has expired') {
      await obtain(
        'mutation ($refreshToken: String!) { refreshToken(refreshToken: $refreshToken) { token refreshToken } }',
        { refreshToken: localStorage.refreshToken },
      );
      ({ errors } = await send(query, variables, localStorage.token));
    }
    if (errors) throw new Error(errors[0].message);
    return new Response();
  }
  return {
    logIn: (account) => obtain(
      `mutation ($username: String!, $password: String!) {
        tokenAuth(username: $username, password: $password) { token refreshToken }
      }`,
      account,
    ),
    read: () => call('{ notes }'),
    write: (id) => call('mutation ($id: String!) { addNote(id: $id) }', { id }),
  };
}

export default {
  kind: 'a refresh that is one mutation among all others',
  needs: ['django'],
  lifetime,
  steps: STEPS,
  start: (site) => startDjango(site, 'graphql_jwt_project.py', { lifetime, page: pageOf(connect) }),
};
