// The hosts that a login's browser may reach. It has no I/O: the egress proxy enforces the list.

import { isIP } from 'node:net';
import { HttpError } from './http.js';

const MAX_HOSTS = 256;
const MAX_HOST_CHARACTERS = 255;
/** The last label begins with a letter, so that no pattern matches an IP address. */
const NAME_OR_PATTERN = /^(\*\.)?([\w-]+\.)*[a-z][\w-]*$/;

/** The field `allowedHosts` of an offer. */
export interface HostList {
  /** Grows with each change. Offers of different gateways can overtake each other. */
  version: number;
  /** Names, IP addresses, and patterns such as `*.shop.example` for all subdomains. Null allows every host. */
  hosts: string[] | null;
}

/** A host as the egress proxy gets it: in lower case, without brackets or a final dot. */
const normalized = (host: string) => host.toLowerCase().replace(/^\[|]$|\.$/g, '');

function isValid(host: unknown): boolean {
  if (typeof host !== 'string' || host.length > MAX_HOST_CHARACTERS) return false;
  return isIP(normalized(host)) !== 0 || NAME_OR_PATTERN.test(normalized(host));
}

/** Checks the field of an offer. The result is undefined if the offer has none, as that of an older gateway. */
export function hostListOf(given: unknown): HostList | undefined {
  if (given === undefined || given === null) return undefined;
  const { version, hosts } = given as Record<string, unknown>;
  const areValid = hosts === null || (Array.isArray(hosts) && hosts.length <= MAX_HOSTS && hosts.every(isValid));
  if (Number.isSafeInteger(version) && areValid) return { version, hosts } as HostList;
  const wanted = `a \`version\`, and \`hosts\`: null, or up to ${MAX_HOSTS} such as shop.example or *.shop.example`;
  throw new HttpError(400, `\`allowedHosts\` is invalid. Give ${wanted}.`);
}

/** The latest list of one browser. Without a list, every host is allowed. */
export class AllowedHosts {
  #version = -Infinity;
  #hosts?: string[];

  /** Returns false if the list is not later than the present one, and so has no effect. */
  update({ version, hosts }: HostList): boolean {
    if (version <= this.#version) return false;
    this.#version = version;
    this.#hosts = hosts?.map(normalized);
    return true;
  }

  /** A host is allowed with all its ports. */
  allows(given: string): boolean {
    const host = normalized(given);
    const matches = (rule: string) => (rule.startsWith('*.') ? host.endsWith(rule.slice(1)) : host === rule);
    return this.#hosts?.some(matches) ?? true;
  }
}
