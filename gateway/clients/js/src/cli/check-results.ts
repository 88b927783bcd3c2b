// Says what a visit of `psp-edge check` has shown.

import { masked } from '../debug.js';
import { PROGRAM } from '../program.js';
import { type Check, causeOf } from '../sharing/explain.js';
import { missingHeaders } from '../sharing/gates.js';
import type { Finding } from '../sharing/health.js';
import { type Load, isUnexplained } from '../sharing/protocol/verdicts.js';
import { fixFor } from '../sharing/reasons.js';

/** What a visit has shown. The text follows the login's name. */
export type Result = [outcome: 'ok' | 'visited' | 'skipped' | 'needs_login' | 'no_page' | 'site_down', text: string];

const STAYS = 'Its health stays as it was.';

/** A stored query has no secret. */
function shown({ url }: Check): string {
  return masked(url) + new URL(url).search;
}

function whatHappened({ status = 0 }: Load): string {
  return status >= 400 ? `the site responded with status ${status}` : 'the site is down or unreachable';
}

/** The result of a page that a gate may have refused. */
function keptOut(check: Check, load: Load): Result {
  const missing = missingHeaders(check, load.headers);
  const at = `at ${shown(check)}`;
  if (missing.length > 0) {
    const advice = 'Pass their values with --context.';
    return [
      'site_down',
      `was not checked ${at}: it has worked with the headers ${missing.join(', ')}. ${STAYS} ${advice}`,
    ];
  }
  const advice = 'A gate may need a password or a header: pass the right ones with --context.';
  return ['site_down', `was not checked: ${whatHappened(load)} ${at}. ${STAYS} ${advice}`];
}

/** The result of the visit to one page. */
export function resultOf(name: string, check: Check, finding: Finding | undefined): Result {
  const at = `at ${shown(check)}`;
  const fix = fixFor(name, check.url);
  if (!finding) return ['needs_login', `has nothing for the site ${at}. ${fix}`];
  const { verdict, visit } = finding;
  const { hasOutage, isGated, status = 0, sight, refusal } = visit.last;
  if (verdict?.status === 'ok') return ['ok', `works ${at}.`];
  if (verdict) {
    const state = verdict.status === 'needs_login' ? 'needs a login' : 'may be logged out';
    return ['needs_login', `${state}: ${causeOf(verdict)} ${at}. ${fix}`];
  }
  const isPlain = status === 200 && !refusal && sight?.hasSignIn === false && sight.hasUntil !== false;
  if ((isGated && !isPlain) || status === 403 || isUnexplained(visit.last)) return keptOut(check, visit.last);
  if (hasOutage || status > 401 || !sight) {
    const advice = status === 404 ? ' Choose another page with --url.' : '';
    return ['site_down', `was not checked: ${whatHappened(visit.last)} ${at}. ${STAYS}${advice}`];
  }
  if (refusal ?? (sight.hasSignIn && !sight.hidesSignOut)) {
    return ['needs_login', `seems logged out ${at}. ${STAYS} ${fix}`];
  }
  const command = `${PROGRAM} check ${name} --url URL --until "text=Sign out"`;
  const advice = `To confirm it, name a page and a sign of the login once: \`${command}\`.`;
  return ['visited', `was visited ${at}, with no sign of a logout. ${advice}`];
}
