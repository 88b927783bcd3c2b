import { Link } from '@tanstack/react-router';
import { Meter, money, Notice, Stat, thisMonth } from '../../ui';
import { useInvoice } from '../queries';
import { isCapReached } from './cap';

/** This month's cost, with its forecast and the spending cap. */
export function CostStat() {
  const { data: invoice, isFetched } = useInvoice(thisMonth());
  if (!invoice)
    return (
      <Stat label="Cost this month" value="—">
        <span aria-busy={!isFetched}>{isFetched ? 'Not available now' : 'Loading'}</span>
      </Stat>
    );
  const { totalMicroDollars: total, spendingCapMicroDollars: cap } = invoice;
  const forecast = invoice.forecast?.totalMicroDollars;
  return (
    <Stat label="Cost this month" value={money(total)}>
      {forecast == null ? 'No forecast yet' : `Forecast ${money(forecast)}`}
      {cap != null && (
        <>
          {' '}
          · cap {money(cap, { exact: true })}
          <Meter label="Share of the spending cap" value={total} max={cap} />
        </>
      )}
    </Stat>
  );
}

/** Warns when the spending cap is expected to refuse logins later in the month. */
export function CapNotice() {
  const invoice = useInvoice(thisMonth()).data;
  const cap = invoice?.spendingCapMicroDollars;
  // The cap never refuses a login that costs nothing.
  if (!invoice || cap == null || invoice.pricing.model === 'included') return null;
  if (isCapReached(invoice) || (invoice.forecast?.totalMicroDollars ?? 0) <= cap) return null;
  return (
    <Notice tone="warn" title={`The spending cap of ${money(cap, { exact: true })} is below the forecast`}>
      At the cap, new logins are refused until the month ends or an owner <Link to="/settings">raises it</Link>.
    </Notice>
  );
}
