import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { Link, useNavigate } from '@tanstack/react-router';
import { useState } from 'react';
import { api, data, type Schema } from '../api/client';
import { useSearchParams } from '../shell/router';
import { ActionDialog, Badge, Button, CheckField, Empty, Loaded, Page, Table, TextField, Time } from '../ui';
import { PlanField } from './plans';
import { useCluster } from './queries';

/** The length of a full page of `listTenants`. */
const PAGE_SIZE = 1000;

/** Whether a tenant's keys work. */
export function TenantState({ tenant }: { tenant: Schema<'Tenant'> }) {
  if (tenant.erased) return <Badge>erased</Badge>;
  return tenant.suspended ? <Badge tone="warn">suspended</Badge> : <Badge tone="ok">active</Badge>;
}

function NewTenant({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState('');
  const [title, setTitle] = useState('');
  const [plan, setPlan] = useState('');
  const [regions, setRegions] = useState<string[]>([]);
  const choices = useCluster().data?.regions?.map((region) => region.name) ?? [];
  const navigate = useNavigate();
  return (
    <ActionDialog
      title="New tenant"
      submit="Create tenant"
      disabled={!plan}
      action={() => data(api.POST('/admin/v1/tenants', { body: { name, title: title || null, plan, regions } }))}
      onDone={(tenant) => void navigate({ to: `/tenants/${tenant.name}` })}
      onClose={onClose}
    >
      <TextField
        label="Name"
        hint="1 to 40 of a-z, 0-9 and inner hyphens. It cannot be changed or used again."
        required
        value={name}
        onChange={setName}
      />
      <TextField label="Title" hint="Optional. A name for people." value={title} onChange={setTitle} />
      <PlanField value={plan} onChange={setPlan} />
      {choices.length > 1 && (
        <>
          {choices.map((region) => (
            <CheckField
              key={region}
              label={`Pin to ${region}`}
              value={regions.includes(region)}
              onChange={(isOn) => setRegions(isOn ? [...regions, region] : regions.filter((other) => other !== region))}
            />
          ))}
          <small>
            {regions.length
              ? `With fewer than three regions, it depends on ${regions[0]}.`
              : 'Without a pin, it uses all regions.'}
          </small>
        </>
      )}
    </ActionDialog>
  );
}

function TenantTable({ tenants }: { tenants: Schema<'Tenant'>[] }) {
  const [{ q = '', after }, setParams] = useSearchParams();
  const [filter, setFilter] = useState(q);
  const hasNext = tenants.length === PAGE_SIZE;
  const isPaged = hasNext || !!after;
  const wanted = filter.trim().toLowerCase();
  return (
    <div className="stack">
      <TextField
        label={isPaged ? 'Filter this page' : 'Filter'}
        type="search"
        placeholder="Name, title or plan"
        value={filter}
        onChange={(text) => {
          setFilter(text);
          setParams({ q: text });
        }}
      />
      <Table
        label="Tenants"
        keepColumns
        rows={tenants.filter(({ name, title, plan }) => `${name} ${title} ${plan}`.toLowerCase().includes(wanted))}
        rowKey={({ name }) => name}
        empty={<Empty title={isPaged ? 'No tenant of this page matches' : 'No tenant matches'} />}
        columns={[
          {
            title: 'Tenant',
            cell: ({ name, title }) => (
              <>
                <Link to={`/tenants/${name}`}>{name}</Link>
                {title !== name && <small>{title}</small>}
              </>
            ),
          },
          { title: 'State', cell: (tenant) => <TenantState tenant={tenant} /> },
          { title: 'Plan', cell: ({ plan }) => plan },
          { title: 'Regions', wideOnly: true, cell: ({ regions }) => regions?.join(', ') ?? 'all' },
          { title: 'Members', kind: 'number', wideOnly: true, cell: ({ members }) => members.length },
          { title: 'Created', kind: 'number', wideOnly: true, cell: ({ created }) => <Time at={created} /> },
        ]}
      />
      {isPaged && (
        <div className="row end">
          <Button disabled={!after} onClick={() => setParams({ after: '' })}>
            First page
          </Button>
          <Button disabled={!hasNext} onClick={() => setParams({ after: tenants.at(-1)?.name })}>
            Next page
          </Button>
        </div>
      )}
    </div>
  );
}

/** All tenants, and the form for a new one. */
export function TenantsPage() {
  const [{ after }] = useSearchParams();
  const [isMaking, setMaking] = useState(false);
  const query = useQuery({
    queryKey: ['tenants', after],
    queryFn: () => data(api.GET('/admin/v1/tenants', { params: { query: { after } } })),
    placeholderData: keepPreviousData,
  });
  return (
    <Page
      title="Tenants"
      description="Each has its own sessions, keys and invoice."
      actions={
        <Button variant="primary" onClick={() => setMaking(true)}>
          New tenant
        </Button>
      }
    >
      <Loaded query={query}>{({ tenants }) => <TenantTable tenants={tenants} />}</Loaded>
      {isMaking && <NewTenant onClose={() => setMaking(false)} />}
    </Page>
  );
}
