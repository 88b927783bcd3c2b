// Decides which addresses browsers may connect to. It has no I/O.

import { BlockList, isIP } from 'node:net';
import { invalid } from '../errors.js';

/** No browser may send mail. */
export const SMTP_PORT = 25;
const familyOf = (address: string) => (isIP(address) === 6 ? 'ipv6' : 'ipv4');

function rangesOf(ranges: string[]): (address: string) => boolean {
  const list = new BlockList();
  for (const [network = '', bits] of ranges.map((range) => range.split('/'))) {
    if (bits === undefined) list.addAddress(network, familyOf(network));
    else list.addSubnet(network, Number(bits), familyOf(network));
  }
  return (address) => list.check(address, familyOf(address));
}

/** IANA's special-purpose ranges, multicast, and the address of Azure's host services. */
const SPECIAL_V4 = [
  '0.0.0.0/8', '10.0.0.0/8', '100.64.0.0/10', '127.0.0.0/8', '168.63.129.16/32', '169.254.0.0/16', '172.16.0.0/12',
  '192.0.0.0/24', '192.0.2.0/24', '192.88.99.0/24', '192.168.0.0/16', '198.18.0.0/15', '198.51.100.0/24',
  '203.0.113.0/24', '224.0.0.0/3',
];
const throughNat64 = (range: string) => `64:ff9b::${range.replace(/\d+$/, (bits) => String(96 + Number(bits)))}`;
const isSpecial =
  rangesOf([...SPECIAL_V4, ...SPECIAL_V4.map(throughNat64), '2001::/23', '2001:db8::/32', '2002::/16', '3fff::/20']);
const isGlobalV6 = rangesOf(['2000::/3', '64:ff9b::/96']);

/** Whether a text is an IP address on the public internet. */
export function isPublic(address: string): boolean {
  if (!isIP(address) || address.includes('%')) return false;
  return !isSpecial(address) && (isIP(address) === 4 || isGlobalV6(address));
}

/** Where a browser wants to connect, with one of the addresses that the host resolves to. */
export interface Destination {
  host: string;
  address: string;
  port: number;
}

/** Whether a browser may connect. */
export type Policy = (destination: Destination) => boolean;

function parseRule(rule: string): Policy {
  const [, bracketed = rule, port] = /^(\[.*\]|[^:]*):(\d+)$/.exec(rule) ?? [];
  const name = bracketed.replace(/^\[(.*)\]$/, '$1').toLowerCase();
  const [, network = '', bits = 0] = /^([^/]*)(?:\/(\d+))?$/.exec(name) ?? [];
  const isValid = isIP(network)
    ? Number(bits) <= (isIP(network) === 4 ? 32 : 128)
    : /^([\w-]+\.)*[\w-]*[a-z][\w-]*$/.test(name);
  if (!isValid || Number(port) > 65_535) {
    throw invalid(`--allow "${rule}" is invalid: use a range such as 10.1.0.0/16, or a host such as wiki.corp:443.`);
  }
  const contains = isIP(network) ? rangesOf([name]) : undefined;
  return (to) => (port === undefined || Number(port) === to.port) && (contains?.(to.address) ?? to.host === name);
}

/** Admits public addresses except this machine's `own`, and what `--allow` names. It never admits port 25. */
export function policyOf(allowed: string[], own: string[] = []): Policy {
  const [rules, isOwn] = [allowed.map(parseRule), rangesOf(own)];
  return (to) =>
    to.port !== SMTP_PORT && ((isPublic(to.address) && !isOwn(to.address)) || rules.some((admits) => admits(to)));
}
