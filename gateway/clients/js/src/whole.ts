// The parts of a login that Playwright's storage state lacks, and how the server is asked for them.

import type { StorageState } from './types.js';

type Origin = StorageState['origins'][number];

/** What a site sees of a browser. The members are options of Playwright's `newContext`. */
export interface Identity {
  userAgent?: string;
  locale?: string;
  timezoneId?: string;
  viewport?: { width: number; height: number };
}

/** A storage state with sessionStorage and the browser's identity. */
export interface WholeState extends StorageState {
  origins: (Origin & { sessionStorage?: Origin['localStorage'] })[];
  browserContext?: Identity;
}

/** The query parameter of a load whose caller restores these parts. */
export const WHOLE = { whole: 'true' };

/** An older server warns that it ignores the parameter. It still gives out the parts that a package has saved. */
export function withoutIgnored(warnings: string[]): string[] {
  const ignored = /unknown query parameters are ignored: \W?whole\W?; this route takes \w+(, \w+(?=,|$))*(, )?/;
  return warnings.map((it) => it.replace(ignored, '').replace(/, $/, '')).filter(Boolean);
}
