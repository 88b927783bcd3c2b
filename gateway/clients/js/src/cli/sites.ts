// Reads the addresses and sites that a person types.

import { getDomain } from 'tldts';
import { invalid } from '../errors.js';
import { redacted } from '../sharing/reasons.js';
import { hostOf, sitesIn } from '../sharing/states.js';
import type { StorageState } from '../types.js';

/** The registrable domain of a host or URL. The server cannot be asked: it must not learn of unchosen sites. */
export function siteAt(address: string): string {
  const host = hostOf(address).replace(/\.$/, '');
  return getDomain(host, { allowPrivateDomains: true, validateHostname: false }) ?? host;
}

/** The sites that have anything in a state. */
export function sitesOf(state: StorageState): string[] {
  return [...new Set(sitesIn(state, []).map(siteAt))];
}

/** The sites of `--sites`. */
export function parseSites(given: string[]): string[] {
  const wrong = given.length === 0 ? '' : given.find((site) => /^$|[,*]/.test(hostOf(site)));
  if (wrong !== undefined) {
    throw invalid(`The site "${redacted(wrong)}" is invalid: give hosts, as in --sites shop.example,id.example.`);
  }
  return [...new Set(given.map(siteAt))];
}

/** A web address. Without a scheme it gets https, or http if it is of this machine. */
export function parseUrl(given: string): string {
  const isLocal = /(^|\.)localhost$|^127(\.\d+){3}$|^\[::1]$/.test(hostOf(given.split('/')[0] ?? ''));
  const url = /^[a-z]+:\/\//i.test(given) ? given : `${isLocal ? 'http' : 'https'}://${given}`;
  if (!/^https?:\/\/[^/]/i.test(url) || !URL.canParse(url)) {
    throw invalid(`The URL "${redacted(given)}" is invalid: write it as https://shop.example/login.`);
  }
  return new URL(url).href;
}
