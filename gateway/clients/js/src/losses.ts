// Warnings for values in IndexedDB that Playwright loses without a word. Both search a state as compact JSON.

import { INDEXED_DB_SINCE, isOlder } from './playwright.js';

/** The first Playwright that captures and restores a Map or a Set. */
const MAPS_SINCE = '1.64';

/** Playwright encodes a value of a class that it does not know as an empty object. */
export function lostOnCapture(json: string, version = MAPS_SINCE): string[] {
  if (isOlder(version, INDEXED_DB_SINCE) && !json.includes('"indexedDB":')) {
    return [`Playwright ${version} cannot read IndexedDB. If the login needs it, use ${INDEXED_DB_SINCE} or later.`];
  }
  if (!json.includes('{"o":[],') && !json.includes('["o"]')) return [];
  const maps = isOlder(version, MAPS_SINCE) ? ` Before ${MAPS_SINCE}, the same holds for a Map and a Set.` : '';
  return [`IndexedDB has an empty object. If it was a Blob, File or CryptoKey, Playwright could not read it.${maps}`];
}

/** An older Playwright restores the encoding of a Map or a Set as if it were the value. */
export function lostOnRestore(json: string, version = MAPS_SINCE): string[] {
  if (!isOlder(version, MAPS_SINCE) || !/\{"[ms]":\[/.test(json)) return [];
  return [`IndexedDB seems to have a Map or a Set, which Playwright ${version} cannot restore: use 1.64 or later.`];
}
