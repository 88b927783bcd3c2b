import type { ReactNode } from 'react';

/** What a colour means. */
export type Tone = 'ok' | 'warn' | 'bad' | 'info' | 'neutral';

/** A short state or label. */
export function Badge({ tone = 'neutral', children }: { tone?: Tone; children: ReactNode }) {
  return <span className={`badge ${tone}`}>{children}</span>;
}

/** A bar that shows how much of a limit is used. */
export function Meter({ label, value, max }: { label: string; value: number; max: number }) {
  const percent = max > 0 ? Math.max(0, Math.min(100, (value / max) * 100)) : 100;
  const tone = percent >= 100 ? 'bad' : percent >= 80 ? 'warn' : 'info';
  return (
    <div className={`meter ${tone}`} role="meter" aria-label={label} aria-valuenow={Math.round(percent)}>
      <div style={{ width: `${percent}%` }} />
    </div>
  );
}
