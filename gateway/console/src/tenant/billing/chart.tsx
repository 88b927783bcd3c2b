import { useState } from 'react';
import type { Schema } from '../../api/client';
import { count, dayName } from '../../ui';

/** The length of a day in UTC. */
export const DAY_MS = 86_400_000;

/** The day of a time in UTC, as in `2026-11-03`. */
export const dayOf = (ms: number) => new Date(ms).toISOString().slice(0, 10);

const TITLES = { calls: 'API calls', writes: 'Saves' };
const compact = new Intl.NumberFormat('en-US', { notation: 'compact' });

/** A round number that is at least `value`, and whose half is whole. */
function axisTop(value: number): number {
  const step = 2 * 10 ** Math.max(0, Math.floor(Math.log10(value / 2)));
  return Math.max(step, Math.ceil(value / step) * step);
}

/** One bar for each day. The page of usage has the same figures as a table. */
export function UsageChart({ usage, meter }: { usage: Schema<'Usage'>; meter: keyof typeof TITLES }) {
  const [pointed, setPointed] = useState<string>();
  const values = new Map(usage.days.map(({ day, meters }) => [day, meters[meter] ?? 0]));
  const first = Date.parse(usage.from);
  const days = Array.from({ length: (Date.parse(usage.to) - first) / DAY_MS + 1 }, (_, index) =>
    dayOf(first + index * DAY_MS),
  );
  const total = [...values.values()].reduce((sum, value) => sum + value, 0);
  const peak = Math.max(0, ...values.values());
  const top = axisTop(peak);
  return (
    <figure className="card stat">
      <figcaption className="muted">
        {TITLES[meter]}
        {pointed && ` on ${dayName(pointed)}`}
      </figcaption>
      <strong>{count(pointed ? (values.get(pointed) ?? 0) : total)}</strong>
      <div className="chart" role="img" aria-label={`${TITLES[meter]} by day, at most ${count(peak)}`}>
        <div className="bars" onPointerLeave={() => setPointed(undefined)}>
          {days.map((day) => (
            <div key={day} onPointerEnter={() => setPointed(day)}>
              {!!values.get(day) && <div style={{ height: `${(values.get(day)! / top) * 100}%` }} />}
            </div>
          ))}
        </div>
        <div className="y-axis">
          {[top, top / 2, 0].map((tick) => (
            <span key={tick}>{compact.format(tick)}</span>
          ))}
        </div>
        <div className="x-axis">
          <span>{dayName(usage.from)}</span>
          <span>{dayName(usage.to)}</span>
        </div>
      </div>
    </figure>
  );
}
