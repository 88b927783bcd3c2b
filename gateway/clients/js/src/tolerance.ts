// The arguments of the methods of 0.9.0, which ignored what they did not know. Programs rely on that, so these methods
// warn. They throw only if ignoring a mistake would turn a protection off.

import { distance } from 'fastest-levenshtein';
import { KINDS, OPTIONS, type Rules, checkOptionsOf, typeOf } from './arguments.js';
import { invalid } from './errors.js';

type WithOptions = 'new PSP' | 'save' | 'load' | 'get';
type Method = WithOptions | 'restore' | 'delete';

/** The options that limit a write or choose the cluster and the tenant, each with other names that users try. */
const PROTECTIONS: Partial<Record<Method, Record<string, string[]>>> = {
  'new PSP': { endpoint: [], apiKey: [] },
  save: {
    ifMatch: ['etag', 'ifversion'], createOnly: ['ifnonematch', 'ifnotexists', 'ifabsent'], sites: ['site'],
    base: ['baseetag', 'baseversion'], expires: ['expiry', 'expiresat', 'expiresin'],
  },
  delete: { ifMatch: ['etag', 'ifversion'], sites: ['site'] },
};
const ETAG = /^"\d+\.\d+.*"$/;
/** A shorter name is too close to ordinary words for a typo to be recognized. */
const MIN_TYPO_LENGTH = 6;
/** How 0.9.0 and its server read values of another type or case. */
const CONVERSIONS: Record<string, (value: unknown) => unknown> = {
  createOnly: Boolean,
  format: (value) => String(value).toLowerCase(),
  origins: (value) => [value].flat().map(String),
  playwrightVersion: String,
  url: String,
};

function isNearMiss(given: string, option: string, aliases: string[]): boolean {
  const [name, wanted] = [given.toLowerCase().replace(/[-_]/g, ''), option.toLowerCase()];
  if (name === wanted || aliases.includes(name)) return true;
  const isShuffled = [...name].sort().join() === [...wanted].sort().join();
  return wanted.length >= MIN_TYPO_LENGTH && (isShuffled || distance(name, wanted) === 1);
}

/** The protection that an ignored value seems to ask for. An argument has no `name`. */
function protectionFor(method: Method, value: unknown, name?: string): string | undefined {
  const protections = PROTECTIONS[method];
  if (!protections || !value) return undefined;
  if (method === 'new PSP') {
    const isDefault = value === process.env.PSP_ENDPOINT || value === process.env.PSP_API_KEY;
    if (isDefault || !(value instanceof URL || KINDS['a string or a list of strings'](value))) return undefined;
    if (name === undefined) return 'endpoint';
  } else if (typeof value === 'string' && ETAG.test(value)) {
    return 'ifMatch';
  }
  return Object.entries(protections).find(([option, aliases]) => isNearMiss(name ?? '', option, aliases))?.[0];
}

const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && !['Null', 'Array', 'Map', 'Promise', 'URL'].includes(typeOf(value));
const isAbsolute = (url: string) => /^\s*(http|ws)s?:\/\//i.test(url) && URL.canParse(url);
const quoted = (name: string) => JSON.stringify(name.slice(0, 64));

function checkIgnored(method: Method, taken: object, value: unknown, name?: string): void {
  const option = protectionFor(method, value, name);
  if (option === undefined || option in taken) return;
  const advice = method === 'delete'
    ? 'it always deletes the whole login, without a condition'
    : `pass \`${option}\` in its options`;
  throw invalid(`\`${method}\` would ignore ${name === undefined ? 'an argument' : quoted(name)}: ${advice}.`);
}

/** Returns the warning, if any, for arguments that a method does not have. `taken` are its options. */
export function tolerateSurplus(method: Method, surplus: unknown[], taken: object = {}): string[] {
  const ignored = surplus.filter((it) => it !== undefined);
  for (const argument of ignored) {
    if (PROTECTIONS[method] && typeOf(argument) === 'Promise') {
      throw invalid(`\`${method}\` got a Promise in place of options. Did you forget \`await\`?`);
    }
    checkIgnored(method, taken, argument);
    if (!isRecord(argument)) continue;
    for (const [name, value] of Object.entries(argument)) checkIgnored(method, taken, value, name);
  }
  return ignored.length > 0 ? [`\`${method}\` ignores extra arguments of type ${ignored.map(typeOf).join(', ')}.`] : [];
}

/** Returns the options that a method can use, and warnings for the rest. No warning has a value: it may be a secret. */
export function tolerateOptions<T>(method: WithOptions, given: T, more: unknown[]): { taken: T; warnings: string[] } {
  const rules: Rules = OPTIONS[method];
  const options: Record<string, unknown> = isRecord(given) ? given : {};
  const taken: Record<string, unknown> = {};
  const warnings: string[] = [];
  for (const [name, rule] of Object.entries(rules)) {
    // A null in place of an etag must not make a save unconditional.
    if (options[name] === undefined || (options[name] === null && !['ifMatch', 'base'].includes(name))) continue;
    const value = CONVERSIONS[name]?.(options[name]) ?? options[name];
    if (Array.isArray(rule) || KINDS[rule](value) || PROTECTIONS[method]?.[name]) taken[name] = value;
    else warnings.push(`\`${method}\` ignores the option \`${name}\` of type ${typeOf(value)}: pass ${rule}.`);
  }
  if (method === 'save' && typeof taken.url === 'string' && !isAbsolute(taken.url)) {
    delete taken.url;
    warnings.push('`save` ignores the option `url`: pass an absolute URL, such as https://example.com/.');
  }
  checkOptionsOf(method, taken, []);
  const unknown = Object.keys(options).filter((name) => !Object.hasOwn(rules, name));
  for (const name of unknown) checkIgnored(method, taken, options[name], name);
  if (unknown.length > 0) {
    const [ignored, known] = [unknown.map(quoted).join(', '), Object.keys(rules).join(', ')];
    warnings.push(`\`${method}\` ignores the options ${ignored}: it takes ${known}.`);
  }
  warnings.push(...tolerateSurplus(method, isRecord(given) ? more : [given, ...more], taken));
  return { taken: taken as T, warnings };
}
