// What reading sessions adds to this month's invoice. Amounts are micro-dollars until they are shown.

/** The part of a running invoice that prices sessions. */
export interface Invoice {
  plan: string;
  pricing: { model: string; tiers?: { upTo?: number | null; microDollars: number }[] };
  lines: { item: string; plan?: string; quantity: number }[];
}

function priceOf({ model, tiers = [] }: Invoice['pricing'], count: number): number {
  if (model === 'volume') return count * (tiers.find(({ upTo }) => count <= (upTo ?? Infinity))?.microDollars ?? 0);
  return tiers.reduce((sum, { upTo, microDollars }, index) =>
    sum + Math.max(0, Math.min(count, upTo ?? Infinity) - (tiers[index - 1]?.upTo ?? 0)) * microDollars, 0);
}

/** The most that up to `more` further active sessions add. It is undefined for an unknown model of pricing. */
export function mostAdded({ plan, pricing, lines }: Invoice, more: number): number | undefined {
  if (!['included', 'volume', 'graduated'].includes(pricing.model)) return undefined;
  // Each plan of a month counts its own sessions.
  const active = lines
    .filter((line) => line.item === 'sessions' && line.plan === plan)
    .reduce((sum, line) => sum + line.quantity, 0);
  // With volume pricing, the end of a tier can cost more than a larger number.
  const ends = (pricing.tiers ?? []).map(({ upTo }) => upTo ?? 0).filter((end) => end > active && end < active + more);
  const prices = [active, ...ends, active + more].map((count) => priceOf(pricing, count));
  return Math.max(...prices) - priceOf(pricing, active);
}

/** An upper bound in dollars, so it is rounded up to cents. */
export function dollars(microDollars: number): string {
  return (Math.ceil(microDollars / 10_000) / 100).toLocaleString('en-US', { style: 'currency', currency: 'USD' });
}
