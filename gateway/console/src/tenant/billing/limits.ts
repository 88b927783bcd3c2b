import type { Schema } from '../../api/client';
import { bytes, count, plural } from '../../ui';

const limit = (value?: number | null, format = count) => (value == null ? 'No limit' : format(value));

/** The limits and the retention of a plan or a tenant, for `Facts`. */
export function limitFacts({ limits, retention }: Pick<Schema<'Plan'>, 'limits' | 'retention'>) {
  const { days, unwrittenDays, revisions, revisionDays } = retention ?? {};
  const versions = revisions ?? (revisionDays ? 100 : 0);
  const ends = [
    days && `${plural(days, 'day')} after creation`,
    unwrittenDays && `${plural(unwrittenDays, 'day')} after the last save`,
  ];
  return {
    'Stored logins': limit(limits?.liveSessions),
    Storage: limit(limits?.storedBytes, bytes),
    'Calls a day': limit(limits?.callsPerDay),
    'Calls a second': limits && `${count(limits.callsPerSecond)} on each node, ${count(limits.burst)} at once`,
    'Older versions': versions
      ? `${versions}${revisionDays ? `, for ${plural(revisionDays, 'day')}` : ''}`
      : 'None are kept',
    'Logins expire': ends.filter(Boolean).join(', or ') || 'Only if they have an expiry',
  };
}
