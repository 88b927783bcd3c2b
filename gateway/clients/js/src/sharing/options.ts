// Checks arguments before anything is sent. A misspelled option would otherwise turn a protection off in silence.

import { invalid } from '../errors.js';
import type { Exchange } from './exchange.js';
import { compile } from './patterns.js';
import type { Purpose } from './protocol/requests.js';
import { hostOf } from './states.js';
import type { UseOptions } from './types.js';

const DAY_SECONDS = 86_400;
const USE_OPTIONS = {
  sites: 'object', group: 'object', refresh: 'string', check: 'function', login: 'function', url: 'string',
  create: 'boolean', exclusive: 'boolean', waitForLogin: 'number', context: 'object', lock: 'object', save: 'string',
  rotating: 'object', separate: 'object',
};

export function checkSeconds(name: string, value: number, least = 0, most = DAY_SECONDS): void {
  if (!(value >= least && value <= most)) throw invalid(`${name} is ${value}: use ${least} to ${most} seconds.`);
}

export function checkFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') throw invalid(`${name} is of type ${typeof value}: pass a function.`);
}

/** The hosts of a list of sites. An empty list is refused: it could mean all sites or none. */
export function hostsIn(name: string, sites: unknown): string[] {
  const hosts = Array.isArray(sites) ? sites.map((site) => (typeof site === 'string' ? hostOf(site) : '')) : [];
  if (hosts.length === 0 || hosts.some((host) => /^$|[,*]/.test(host))) {
    throw invalid(`\`${name}\` is invalid: name each site by a host or URL, such as shop.example, and at least one.`);
  }
  return hosts;
}

/** Checks that each option is known and has its type. */
export function checkOptions(options: unknown, types: Record<string, string>): void {
  if (typeof options !== 'object' || options === null || Array.isArray(options)) {
    throw invalid(`The options must be an object, with any of { ${Object.keys(types).join(', ')} }.`);
  }
  for (const [name, value] of Object.entries(options)) {
    if (!types[name]) throw invalid(`There is no option \`${name}\`: use ${Object.keys(types).join(', ')}.`);
    if (value !== undefined && typeof value !== types[name]) {
      const wanted = ['sites', 'group', 'rotating', 'separate'].includes(name) ? 'array' : types[name];
      throw invalid(`The option \`${name}\` is of type ${typeof value}: pass a value of type ${wanted}.`);
    }
  }
}

export function checkUseOptions(options: UseOptions<never>): void {
  checkOptions(options, USE_OPTIONS);
  checkSeconds('waitForLogin', options.waitForLogin ?? 0);
  if (options.create && (options.check || options.login || options.waitForLogin)) {
    throw invalid('`create` is for work that logs in itself: omit it, or `check`, `login` and `waitForLogin`.');
  }
  if (options.refresh !== undefined && !(/^(\*\*|http)/.test(options.refresh) && compile(options.refresh))) {
    throw invalid(`\`refresh\` is "${options.refresh}": use a glob for the whole URL, such as **/api/refresh.`);
  }
  if (options.url !== undefined && !(/^https?:\/\//i.test(options.url) && URL.canParse(options.url))) {
    throw invalid('`url` must begin with http:// or https://.');
  }
  const { save = 'all', rotating = [], separate = [] } = options;
  if (!['all', 'rotations'].includes(save)) throw invalid(`\`save\` is "${save}": use "all" or "rotations".`);
  for (const [option, names] of Object.entries({ rotating, separate })) {
    if (!Array.isArray(names) || names.some((name) => typeof name !== 'string')) {
      throw invalid(`\`${option}\` is invalid: pass a list with the names of cookies.`);
    }
  }
  const both = separate.find((name) => rotating.includes(name));
  if (both !== undefined) throw invalid(`\`rotating\` and \`separate\` both name "${both}": remove it from one.`);
  if (options.context && 'newPage' in options.context) {
    throw invalid('`context` takes the options for a new context. Pass an existing one in place of the browser.');
  }
  if (options.context && 'storageState' in options.context) {
    throw invalid('`context` must not have a storageState: the session is the state. Save yours under the name first.');
  }
}

/** Decides which sites may join the stored ones. */
export interface NewSites {
  has(host: string): boolean;
  /** Takes each request of the context. */
  note(exchange: Exchange, purpose: Purpose): void;
}

/** What the options do not show once they have left Python. */
export interface Traits {
  hasCheck: boolean;
  hasLogin: boolean;
  /** A test runner or the program has made the context, and closes it. */
  isLent: boolean;
  /** The user has given a context. It may have other sites, and stays open. */
  isExisting?: boolean;
  isTest?: boolean;
  isHosted?: boolean;
  /** Without it, every site that changes is saved. */
  newSites?: NewSites;
}

export type Settings = ReturnType<typeof settingsOf>;

/** What the engine needs to know of checked options. Sites are given by hosts. The callbacks stay with the adapter. */
export function settingsOf(options: UseOptions<never, { baseURL?: string; userAgent?: string }>, traits: Traits) {
  const { sites, group, refresh, url, context, create = false, exclusive = false, waitForLogin = 0 } = options;
  return {
    ...traits,
    sites: sites && hostsIn('sites', sites),
    group: group ? hostsIn('group', group) : [],
    refresh,
    /** The page for `check` and `login`. */
    url: url ?? sites?.slice(0, 1).find((site) => /^https?:\/\//i.test(site)) ?? context?.baseURL,
    host: url && hostOf(url),
    hasUserAgent: Boolean(context?.userAgent),
    /** Whether the work may begin without a login, to log in itself. */
    mayStartEmpty: create,
    /** Whether no option and no fixture looks after the login. */
    isUnverified: !traits.hasCheck && !traits.hasLogin && waitForLogin === 0 && !traits.isLent,
    isExclusive: exclusive,
    waitForLogin,
    /** Whether the work is a test, which may mock the site and sign in as another user. */
    isIsolated: options.save === 'rotations',
    /** Whether the work only visits the login's own page, whatever its health. */
    isVisit: false,
    rotating: options.rotating ?? [],
    separate: options.separate ?? [],
  };
}
