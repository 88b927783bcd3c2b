// Asks the server for the parts of a login that Playwright's storage state lacks: sessionStorage and the identity.

/** The query parameter of a load whose caller restores these parts. */
export const WHOLE = { whole: 'true' };

/** An older server warns that it ignores the parameter. It still gives out the parts that a package has saved. */
export function withoutIgnored(warnings: string[]): string[] {
  const ignored = /unknown query parameters are ignored: \W?whole\W?; this route takes \w+(, \w+(?=,|$))*(, )?/;
  return warnings.map((it) => it.replace(ignored, '').replace(/, $/, '')).filter(Boolean);
}
