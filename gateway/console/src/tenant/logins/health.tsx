import { Badge } from '../../ui';

/** The healths of a site, the most urgent first. */
export const HEALTH = {
  needs_login: { label: 'Needs login', tone: 'bad' },
  ends_soon: { label: 'Ends soon', tone: 'warn' },
  // A cookie that has not ended is enough for `ok`, and a list does not say whether an agent has confirmed it.
  ok: { label: 'Not expired', tone: 'info' },
  unknown: { label: 'Not confirmed', tone: 'neutral' },
} as const;

/** The health of a site. */
export type Health = keyof typeof HEALTH;

/** The names of the healths, the most urgent first. */
export const HEALTHS = Object.keys(HEALTH) as Health[];

/** The choices of the filter by health. `needs_person` is `needs_login` or `unusable`. */
export const HEALTH_FILTERS = [
  ['needs_person', 'Needs a person'],
  ['unusable', 'Empty, expired, site removed'],
  ...HEALTHS.map((health) => [health, HEALTH[health].label] as const),
] as const;

/** The health of a login: the most urgent one of its sites. */
export const mostUrgent = (healths: string[]): Health =>
  HEALTHS.find((health) => healths.includes(health)) ?? 'unknown';

/** The most urgent of some healths, in words and colour. */
export function HealthBadge({ healths }: { healths: string[] }) {
  const { label, tone } = HEALTH[mostUrgent(healths)];
  return <Badge tone={tone}>{label}</Badge>;
}
