// Checks a model's request for a login, and writes it as a command for a person's shell.

import { invalid } from '../../errors.js';
import { checkName } from '../../names.js';
import { PROGRAM } from '../../program.js';
import { hostsIn } from '../../sharing/options.js';
import { parseUrl, siteAt } from '../sites.js';

/** A request for a login. After `checked`, the sites include that of the URL. */
export interface Wanted {
  name: string;
  url: string;
  sites?: string[];
}

/** The request in printable ASCII, without a character that ends single quotes in any shell. */
export function checked({ name, url, sites = [] }: Wanted): Required<Wanted> {
  checkName(name);
  const page = new URL(parseUrl(url));
  if (page.username || page.password) throw invalid('`url` must have no user or password.');
  const hosts = [...new Set(hostsIn('sites', [page.origin, ...sites]).map(siteAt))];
  const odd = hosts.find((host) => !/^[\w[][-\w.:\]]*$/.test(host));
  if (odd !== undefined) throw invalid(`${JSON.stringify(odd)} is no host: write it as in shop.example.`);
  return { name, url: page.href.replaceAll("'", '%27').replaceAll('\\', '%5C'), sites: hosts };
}

/** The command for sh, zsh, fish and PowerShell that carries out a checked request. */
export function commandFor({ name, url, sites }: Required<Wanted>, renewProviders = false): string {
  const words = ['--sites', `'${sites.join()}'`, ...(name.startsWith('-') ? ["'--'"] : []), `'${name}'`, `'${url}'`];
  if (renewProviders) words.unshift('--renew-providers');
  const command = `${PROGRAM} login ${words.join(' ')}`;
  // cmd.exe does not know single quotes. It refuses a line that begins with PowerShell's call operator.
  // Without the braces, the npx.ps1 of npm 10.9.3 would take the operator for its own name, and run `npx px`.
  return process.platform === 'win32' ? `& { ${command} }` : command;
}
