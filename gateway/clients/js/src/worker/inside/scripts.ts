// Tells whether a client's script has made a change to web storage. The text alone proves nothing: the libraries of
// Playwright and other clients contain code that clears and writes, and that they do not run.

import type { Entry } from '../../sharing/states.js';

/** How long after its command a script may make a change. */
const SCRIPT_MS = 5_000;
const MAX_SCRIPTS = 16;
/** Any text may contain a shorter value. */
const MIN_VALUE_CHARACTERS = 8;
const WRITES = /Storage\.setItem|assign\(\s*[\w.]*Storage|Storage(\.\w+|\[[^\]]*\])\s*=(?!=)/;
const REMOVES = {
  localStorage: /localStorage\.(clear|removeItem)\(|delete [\w.]*localStorage/,
  sessionStorage: /sessionStorage\.(clear|removeItem)\(|delete [\w.]*sessionStorage/,
};

/** A change that the browser has reported. Without a value it is a removal, and without a key, that of all entries. */
export interface StorageChange {
  origin: string;
  kind: keyof typeof REMOVES;
  key?: string;
  value?: string;
}

interface Script<Owner> {
  owner: Owner;
  text: string;
  /** The origins at which it may run. */
  origins: string[];
  sentAt: number;
}

/** Whether a script has code that writes to web storage. */
export const mayWrite = (text: string): boolean => WRITES.test(text);

/** Whether a removal takes an entry away. */
export function isRemovedBy({ origin, kind, key }: StorageChange, entry: Entry): boolean {
  return entry.origin === origin && entry.kind === kind && (key === undefined || entry.name === key);
}

/** Whether a command has a key as a string or as a property of a store. Its JSON escapes a double quote. */
function hasKey(text: string, key: string): boolean {
  const forms = [`"${key}"`, `"${key}\\"`, `'${key}'`, `\`${key}\``, `Storage.${key} `, `Storage.${key}=`];
  return forms.some((form) => text.includes(form));
}

function explains(text: string, { kind, key = '', value }: StorageChange): boolean {
  if (value === undefined) return REMOVES[kind].test(text);
  return mayWrite(text) && (hasKey(text, key) || (value.length >= MIN_VALUE_CHARACTERS && text.includes(value)));
}

/** The latest scripts of clients that may change web storage. */
export class Scripts<Owner> {
  #scripts: Script<Owner>[] = [];

  /** Notes a command that runs a script at one of some origins. */
  note(owner: Owner, text: string, origins: string[]): void {
    if (!mayWrite(text) && !Object.values(REMOVES).some((pattern) => pattern.test(text))) return;
    this.#scripts = [...this.#scripts, { owner, text, origins, sentAt: performance.now() }].slice(-MAX_SCRIPTS);
  }

  /** The owner of the script that has made a change; none if the page itself has. */
  authorOf(change: StorageChange): Owner | undefined {
    this.#scripts = this.#scripts.filter(({ sentAt }) => performance.now() - sentAt < SCRIPT_MS);
    const isAuthor = ({ text, origins }: Script<Owner>) => origins.includes(change.origin) && explains(text, change);
    return this.#scripts.findLast(isAuthor)?.owner;
  }
}
