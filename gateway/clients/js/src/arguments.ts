// Checks what plain JavaScript can get wrong. An ignored option would turn a protection off in silence.

import { invalid } from './errors.js';

const BODY_TYPES = ['String', 'ArrayBuffer', 'URLSearchParams', 'FormData', 'Blob', 'File'];

export const KINDS = {
  'a string': (value: unknown) => typeof value === 'string',
  'a number': (value: unknown) => typeof value === 'number',
  'true or false': (value: unknown) => typeof value === 'boolean',
  'a function': (value: unknown) => typeof value === 'function',
  'a list of strings': (value: unknown) => Array.isArray(value) && value.every((it) => typeof it === 'string'),
  'a string or a list of strings': (value: unknown) => [value].flat().every((it) => typeof it === 'string'),
  'a Date or a string': (value: unknown) => typeof value === 'string' || typeOf(value) === 'Date',
  'an object': (value: unknown) => typeOf(value) === 'Object',
  'a URL or an object with `server`': (value: unknown) =>
    typeof value === 'string' ? value.trim() !== '' : typeOf(value) === 'Object' && 'server' in Object(value),
  'an AbortSignal': (value: unknown) => typeOf(value) === 'AbortSignal',
  'an object, a list of pairs or Headers': (value: unknown) => ['Object', 'Array', 'Headers'].includes(typeOf(value)),
  'a string, bytes, URLSearchParams, FormData or a Blob': (value: unknown) =>
    ArrayBuffer.isView(value) || BODY_TYPES.includes(typeOf(value)),
};
const FORMATS = ['playwright', 'puppeteer', 'selenium', 'cdp', 'netscape', 'cookie-header', 'psp'];
const LOAD = { format: FORMATS, url: 'a string', playwrightVersion: 'a string' } as const;
const DAYS = { from: 'a string', to: 'a string' } as const;
const UPDATE = { tags: 'a list of strings', expires: 'a Date or a string', ifMatch: 'a string' } as const;

/** For each option, its kind or its values. */
export type Rules = Record<string, keyof typeof KINDS | string[]>;
export const OPTIONS = {
  'new PSP': {
    endpoint: 'a string or a list of strings', apiKey: 'a string', timeoutMs: 'a number', attempts: 'a number',
    onWarning: 'a function', cacheBytes: 'a number', discovery: 'true or false',
  },
  save: {
    ...UPDATE, createOnly: 'true or false', format: FORMATS, url: 'a string', origins: 'a list of strings',
    sites: 'a list of strings', base: 'a string',
  },
  load: LOAD,
  get: LOAD,
  update: UPDATE,
  list: { tag: 'a string', site: 'a string', health: ['ok', 'ends_soon', 'needs_login', 'unknown'] },
  watch: { since: 'a string', health: 'true or false', signal: 'an AbortSignal' },
  createKey: { role: ['reader', 'member', 'agent'], expiresInSeconds: 'a number' },
  cookieJar: { create: 'true or false' },
  connect: {
    url: 'a string', create: 'true or false', proxy: 'a URL or an object with `server`', viewport: 'an object',
    locale: 'a string', timezoneId: 'a string', idleSeconds: 'a number', allSites: 'true or false',
  },
  fetch: {
    method: 'a string', headers: 'an object, a list of pairs or Headers',
    body: 'a string, bytes, URLSearchParams, FormData or a Blob', redirect: ['follow', 'manual'],
    signal: 'an AbortSignal',
  },
  analytics: DAYS,
  analyticsCsv: DAYS,
  capture: { allSites: 'true or false' },
  changes: { since: 'a string' },
  rollback: { sites: 'a list of strings', force: 'true or false', ifMatch: 'a string' },
  report: { site: 'a string', status: ['ok', 'needs_login', 'unknown'], version: 'a string', url: 'a string' },
} satisfies Record<string, Rules>;
/** The options for which null stands for the default. */
const NULLABLE = ['version', 'body'];

/** Errors show this in place of a value, which may be a secret. */
export function typeOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

/** Refuses arguments after the last one that a method has. */
export function checkEnd(method: string, more: unknown[]): void {
  if (more.some((argument) => argument !== undefined)) {
    throw invalid(`\`${method}\` got too many arguments: it would ignore the last ${more.length}.`);
  }
}

/** Refuses a text, a list, a URL, a Map or a Promise in the place of options, and arguments after them. */
export function checkObject(method: string, options: unknown, more: unknown[], names = ''): void {
  if (typeOf(options) !== 'Object') {
    const wanted = names && `, with any of { ${names} }`;
    throw invalid(`The options of \`${method}\` must be an object${wanted}. They are of type ${typeOf(options)}.`);
  }
  checkEnd(method, more);
}

/** Checks that each option of a method is known and has its kind. */
export function checkOptionsOf(method: keyof typeof OPTIONS, options: object, more: unknown[]): void {
  const rules = new Map(Object.entries<Rules[string]>(OPTIONS[method]));
  const names = [...rules.keys()].join(', ');
  checkObject(method, options, more, names);
  for (const [name, value] of Object.entries(options) as [string, unknown][]) {
    const rule = rules.get(name);
    if (!rule) throw invalid(`\`${method}\` has no option ${JSON.stringify(name.slice(0, 64))}: use ${names}.`);
    if (value === undefined || (value === null && NULLABLE.includes(name))) continue;
    if (Array.isArray(rule)) {
      if (!rule.includes(value as string)) throw invalid(`The option \`${name}\` must be one of ${rule.join(', ')}.`);
    } else if (!KINDS[rule](value)) {
      throw invalid(`The option \`${name}\` is of type ${typeOf(value)}: pass ${rule}.`);
    }
  }
}

/** The headers of a conditional write. */
export function conditionOf(options: { ifMatch?: string; createOnly?: boolean }): Record<string, string> {
  const { ifMatch, createOnly } = options;
  if (ifMatch === undefined) return createOnly ? { 'If-None-Match': '*' } : {};
  if (createOnly) throw invalid('ifMatch and createOnly exclude each other: pass one of them.');
  if (!/^[ -~]+$/.test(ifMatch)) throw invalid('ifMatch must be the etag that get, restore or save returned.');
  return { 'If-Match': ifMatch };
}
