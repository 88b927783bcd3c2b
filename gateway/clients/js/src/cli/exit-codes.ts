// The exit codes of docs/reference/command-line.md.

import { CommanderError } from 'commander';
import { PSPError } from '../errors.js';

/** The errors of the client, which have no HTTP status or one that misleads. */
const BY_CODE: Record<string, number> = {
  invalid_argument: 2,
  playwright_missing: 3,
  browser_missing: 3,
  display_missing: 3,
  port_taken: 3,
  unreachable: 4,
  unexpected_answer: 4,
  session_not_found: 6,
  locked: 7,
  cancelled: 130,
};

/** The code with which the program ends after an error. */
export function exitCodeOf(error: unknown): number {
  if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2;
  if (!(error instanceof PSPError)) return 1;
  if (error.outcomeUnknown) return 5;
  const { code, status = 0 } = error;
  if (Object.hasOwn(BY_CODE, code)) return BY_CODE[code] as number;
  if ([429, 502, 503, 504].includes(status)) return 4;
  if ([404, 410].includes(status)) return 6;
  return status >= 400 && status < 500 ? 7 : 1;
}
