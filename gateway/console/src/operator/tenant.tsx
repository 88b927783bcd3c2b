import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';
import { api, data, type Schema } from '../api/client';
import { usePathParam } from '../shell/router';
import { ActionDialog, Button, count, Facts, Loaded, money, Page, Stat, thisMonth, Time } from '../ui';
import { limitFacts } from '../tenant/billing/limits';
import { PlanField } from './plans';
import { TenantKeys } from './tenant-keys';
import { TenantState } from './tenants';

type Tenant = Schema<'Tenant'>;

function Actions({ tenant: { name, suspended, plan: present } }: { tenant: Tenant }) {
  const [dialog, setDialog] = useState<'plan' | 'suspend' | 'resume'>();
  const [plan, setPlan] = useState('');
  const changing = (body: Schema<'OperatorTenantInput'>) => ({
    action: () => api.PATCH('/admin/v1/tenants/{tenant}', { params: { path: { tenant: name } }, body }),
    onClose: () => setDialog(undefined),
  });
  return (
    <>
      <Button onClick={() => setDialog('plan')}>Change plan</Button>
      <Button onClick={() => setDialog(suspended ? 'resume' : 'suspend')}>{suspended ? 'Resume' : 'Suspend'}</Button>
      {dialog === 'plan' && (
        <ActionDialog
          title={`Change the plan of ${name}`}
          submit="Change plan"
          disabled={!plan || plan === present}
          {...changing({ plan })}
        >
          <p>
            Its plan is {present}. The new one applies at once. Limits and retention that were set for this tenant stay.
          </p>
          <PlanField value={plan} onChange={setPlan} />
        </ActionDialog>
      )}
      {dialog === 'suspend' && (
        <ActionDialog
          title={`Suspend ${name}?`}
          submit="Suspend"
          danger
          confirmText={name}
          {...changing({ suspended: true })}
        >
          <p>All its keys are refused, so its agents cannot load or save a login. Its logins stay.</p>
        </ActionDialog>
      )}
      {dialog === 'resume' && (
        <ActionDialog title={`Resume ${name}?`} submit="Resume" {...changing({ suspended: false })}>
          <p>Its keys work again.</p>
        </ActionDialog>
      )}
    </>
  );
}

function ThisMonth({ tenant }: { tenant: string }) {
  const path = { tenant, month: thisMonth() };
  const query = useQuery({
    queryKey: ['invoice', path],
    queryFn: () => data(api.GET('/admin/v1/tenants/{tenant}/invoices/{month}', { params: { path } })),
  });
  return (
    <Loaded query={query}>
      {({ totalMicroDollars, forecast, activeSessions, spendingCapMicroDollars: cap }) => (
        <div className="stats">
          <Stat label="This month" value={money(totalMicroDollars)} />
          <Stat
            label="Forecast"
            value={forecast?.totalMicroDollars == null ? '—' : money(forecast.totalMicroDollars)}
          />
          <Stat label="Spending cap" value={cap == null ? 'None' : money(cap)} />
          <Stat label="Active logins" value={count(activeSessions)} />
        </div>
      )}
    </Loaded>
  );
}

function Details({ tenant }: { tenant: Tenant }) {
  return (
    <div className="card columns">
      <Facts
        facts={{
          State: <TenantState tenant={tenant} />,
          Plan: tenant.plan,
          Regions: tenant.regions?.join(', ') ?? 'All',
          Members: count(tenant.members.length),
          Created: <Time at={tenant.created} exact />,
        }}
      />
      <Facts facts={limitFacts(tenant)} />
    </div>
  );
}

/** One tenant: its cost, plan, state and keys. */
export function TenantPage() {
  const name = usePathParam('name');
  const query = useQuery({
    queryKey: ['tenant', name],
    queryFn: () => data(api.GET('/admin/v1/tenants/{tenant}', { params: { path: { tenant: name } } })),
  });
  const live = query.data?.erased ? undefined : query.data;
  return (
    <Page
      key={name}
      title={name}
      description={live?.title !== name && live?.title}
      parent={{ to: '/tenants', label: 'Tenants' }}
      actions={live && <Actions tenant={live} />}
    >
      {live && <ThisMonth tenant={name} />}
      <Loaded query={query}>{(tenant) => <Details tenant={tenant} />}</Loaded>
      {live && <TenantKeys tenant={name} />}
    </Page>
  );
}
