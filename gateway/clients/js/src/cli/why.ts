// `psp-edge why`: when a login last worked, what ended it, and what fixes it. It loads no value, so it is not billed.

import { hasCode, members } from '../errors.js';
import { PROGRAM } from '../program.js';
import { type Explanation, type SiteFacts, explain, loginCommand } from '../sharing/explain.js';
import { Transport } from '../transport.js';
import { oneLine, print } from './files/output.js';

const MAX_SHOWN = 10;

interface Entries {
  expires?: string;
  entries?: { kind: string; location: string }[];
}

/** Explains a login of the environment's cluster, the worst site first. */
export async function explanationsOf(name: string): Promise<Pick<Explanation, 'text' | 'health' | 'command'>[]> {
  const transport = new Transport({});
  const read = async (route: string) => members((await transport.send({ method: 'GET', name, route })).text);
  const { sites = {} } = (await read('/sites')) as { sites?: Record<string, SiteFacts> };
  const whole = (text: string) =>
    ({ text: `"${name}" ${text}`, health: 'needs_login', command: loginCommand({ name, program: PROGRAM }, 'URL') });
  const notes: Awaited<ReturnType<typeof explanationsOf>> = [];
  const { entries = [], expires = '' } = await read('/entries').catch((error: Error) => {
    if (hasCode(error, 'session_expired')) return { expires: '1970' };
    // An agent's load would get the same refusal, as at the daily limit.
    notes.push({ text: `Agents may fail to load it. ${error.message}`, health: 'unknown' });
    return {};
  }) as Entries;
  if (Date.parse(expires) <= Date.now()) return [whole('has passed the expiry date that it was saved with.')];
  const hosts = entries.map(({ kind, location }) => (kind === 'cookie' ? location.replace(/\/.*/s, '') : location));
  // The domain itself often has only the cookies of analytics.
  const addresses = hosts.filter((host) => !Object.hasOwn(sites, host));
  const found = explain({ name, sites, addresses, program: PROGRAM });
  return [...notes, ...(found.length > 0 ? found : [whole('has no cookies and no storage that the cluster can see.')])];
}

/** Runs the command. */
export async function why(name: string): Promise<void> {
  const all = await explanationsOf(name);
  const paragraphs = all.slice(0, MAX_SHOWN).map(({ text, command = '' }) => {
    const purpose = command.startsWith(`${PROGRAM} check`) ? 'To try it now' : 'To log in again';
    return oneLine(text) + (command && `\n${purpose}, run:\n  ${oneLine(command)}`);
  });
  if (all.length > MAX_SHOWN) paragraphs.push(`\`${PROGRAM} status ${name}\` lists all sites.`);
  print(paragraphs.join('\n\n'));
}
