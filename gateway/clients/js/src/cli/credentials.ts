// Shows how agents treat the credentials of a login, and removes what they have stored about a cookie.

import { invalid } from '../errors.js';
import { PROGRAM } from '../program.js';
import { forget } from '../sharing/lessons.js';
import { treatmentsOf } from '../sharing/treatments.js';
import { print, printTable } from './files/output.js';
import { sessionApi } from './session.js';
import { connect, say } from './terminal.js';

/** Prints a table after an empty line, unless no agent has found anything out yet. */
export async function printTreatments(name: string): Promise<void> {
  const sites = await sessionApi(name, say).inspect();
  const rows = sites.names.flatMap((site) =>
    treatmentsOf(sites.status(site)).map((treatment) => [site, treatment.name, treatment.kind, treatment.why]),
  );
  if (rows.length === 0) return;
  print('');
  printTable(['SITE', 'CREDENTIAL', 'TREATED AS', 'BECAUSE'], rows);
}

/** Runs `psp-edge forget`. */
export async function forgetCookie(name: string, cookie: string): Promise<void> {
  // `inspect` would take a misspelt name for a free one.
  await connect().status(name);
  const api = sessionApi(name, say);
  const sites = await api.inspect();
  const having = sites.names.filter((site) => treatmentsOf(sites.status(site)).some((it) => it.name === cookie));
  if (having.length === 0) {
    throw invalid(`Nothing is stored about a cookie "${cookie}". \`${PROGRAM} status ${name}\` lists the names.`);
  }
  for (const site of having) await forget(api, { site, name: cookie }, sites.status(site));
  say(`Agents that start from now on judge "${cookie}" of ${having.join(', ')} anew.`);
}
