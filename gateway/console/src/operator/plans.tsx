import type { Schema } from '../api/client';
import {
  Badge,
  bytes,
  CopyBlock,
  count,
  ErrorNotice,
  Facts,
  Loaded,
  money,
  monthName,
  Page,
  percentOfPpm,
  plural,
  Section,
  SelectField,
} from '../ui';
import { usePlans } from './queries';

const limit = (value: number | null | undefined, format = count) => (value == null ? 'No limit' : format(value));

/** The limits and the retention of a plan or a tenant, for `Facts`. */
export function limitFacts({
  limits,
  retention,
}: {
  limits?: Schema<'Limits'> | null;
  retention?: Schema<'Retention'> | null;
}) {
  const { days, unwrittenDays, revisions, revisionDays } = retention ?? {};
  const kept = [revisions, revisionDays && `for ${plural(revisionDays, 'day')}`];
  const ends = [
    days && `${plural(days, 'day')} after creation`,
    unwrittenDays && `${plural(unwrittenDays, 'day')} after the last write`,
  ];
  return {
    'Stored logins': limit(limits?.liveSessions),
    Storage: limit(limits?.storedBytes, bytes),
    'Calls a day': limit(limits?.callsPerDay),
    'Calls on each node': limits && `${count(limits.callsPerSecond)} a second, ${count(limits.burst)} at once`,
    'Older versions': kept.filter(Boolean).join(', ') || 'None',
    'Logins expire': ends.filter(Boolean).join(', or ') || null,
  };
}

const feeText = ({ fee, sessions }: Schema<'Plan'>) =>
  fee
    ? `${money(fee.microDollars, { exact: true })} a month for each ${fee.per}`
    : sessions.model === 'included'
      ? 'Free'
      : 'Billed by active login';

function SessionPrice({ model, tiers = [] }: Schema<'SessionPrice'>) {
  if (model === 'included') return 'Included';
  return (
    <>
      {tiers.map(({ microDollars, upTo }, index) => (
        <div key={index}>
          {money(microDollars, { exact: true })} {upTo ? `up to ${count(upTo)}` : index > 0 && 'above'}
        </div>
      ))}
      <small>
        {model === 'volume' ? 'All at the price of the last one’s tier' : 'Each at the price of its own tier'}
      </small>
    </>
  );
}

/** A choice among the plans. The empty value is no choice yet. */
export function PlanField({ value, onChange }: { value: string; onChange: (plan: string) => void }) {
  const { data, error, refetch } = usePlans();
  const options = Object.entries(data?.plans ?? {}).map(
    ([name, plan]) => [name, `${name} · ${feeText(plan)}`] as const,
  );
  return (
    <>
      <SelectField label="Plan" value={value} onChange={onChange} options={[['', 'Choose a plan'], ...options]} />
      <ErrorNotice error={error} retry={refetch} />
    </>
  );
}

/** The prices and limits of each plan. */
export function PlansPage() {
  return (
    <Page title="Plans" description="What tenants pay, and what they may use.">
      <Loaded query={usePlans()}>
        {({ plans, pricesFrom }) => (
          <div className="columns">
            {Object.entries(plans).map(([name, plan]) => (
              <div className="card" key={name}>
                <Section
                  title={name}
                  description={feeText(plan)}
                  actions={pricesFrom?.[name] && <Badge tone="info">Prices from {monthName(pricesFrom[name])}</Badge>}
                >
                  <Facts
                    facts={{
                      'Active login': <SessionPrice {...plan.sessions} />,
                      'Keys for each seat': plan.fee?.keysPerSeat,
                      Availability: plan.availabilityPpm ? percentOfPpm(plan.availabilityPpm) : 'No promise',
                      ...limitFacts(plan),
                    }}
                  />
                </Section>
              </div>
            ))}
          </div>
        )}
      </Loaded>
      <Section title="Add or change a plan" description="New limits apply at once, new prices with the next month.">
        <CopyBlock text="pspd plan put NAME plan.json" />
      </Section>
    </Page>
  );
}
