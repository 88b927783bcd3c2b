import { useState } from 'react';
import { api, idempotent, type Schema } from '../../api/client';
import { ActionDialog, Badge, Button, Empty, Notice, Table, Time } from '../../ui';
import { usePermissions } from '../caller';
import { HealthBadge, HEALTHS, mostUrgent } from '../logins/health';

/** Whether a site is only remembered, as after a save that has removed it. */
export const isAbsent = ({ stored, health }: Schema<'Site'>) => !stored && health === 'unknown';

/** Unlike a list, a login's own page knows whether a health comes from an agent's report. */
function SiteBadge({ site }: { site: Schema<'Site'> }) {
  if (isAbsent(site)) return <Badge>Not stored</Badge>;
  if (site.reason === 'reported' && site.health === 'ok') return <Badge tone="ok">Seen working</Badge>;
  if (site.reason === 'reported' && site.health === 'unknown') return <Badge tone="warn">May be logged out</Badge>;
  return <HealthBadge healths={[site.health]} />;
}

/** A login's sites, the most urgent first. */
export function SiteTable({ sites }: { sites: Schema<'Sites'>['sites'] }) {
  const rank = (site: Schema<'Site'>) => HEALTHS.indexOf(mostUrgent([site.health]));
  const rows = Object.entries(sites)
    .map(([name, site]) => ({ name, ...site }))
    .sort((one, other) => rank(one) - rank(other));
  return (
    <Table
      label="Sites"
      rows={rows}
      rowKey={({ name }) => name}
      empty={<Empty title="No sites">A site appears when an agent saves it or reports on it.</Empty>}
      columns={[
        {
          title: 'Site',
          cell: ({ name, group, refresh }) => (
            <>
              <strong>{name}</strong>
              {group.length > 1 && <small>Saved with {group.filter((other) => other !== name).join(', ')}</small>}
              {refresh.length > 0 && <small>Refreshes at {refresh.join(', ')}</small>}
            </>
          ),
        },
        {
          title: 'Health',
          cell: (site) => (
            <div className="row">
              <SiteBadge site={site} />
              {site.refreshState === 'refreshing' && <Badge tone="info">Refreshing</Badge>}
            </div>
          ),
        },
        {
          title: 'Last worked',
          cell: ({ worked, health, reported }) => <Time at={worked ?? (health === 'ok' ? reported : null)} />,
        },
        {
          title: 'Ends',
          cell: ({ ends, health, reason }) => <Time at={health === 'needs_login' && reason !== 'end' ? null : ends} />,
        },
      ]}
    />
  );
}

/** Names the lock's holder. An owner can break the lock. */
export function LockNotice({ id, lock }: { id: string; lock: Schema<'Lock'> }) {
  const may = usePermissions();
  const [isAsking, setAsking] = useState(false);
  const holder = lock.holder || 'an agent';
  return (
    <>
      <Notice
        title={`Locked by ${holder}`}
        action={may.breakLock && <Button onClick={() => setAsking(true)}>Break lock</Button>}
      >
        Other agents cannot save meanwhile. The lock ends <Time at={lock.expires} /> unless it is renewed.
      </Notice>
      {isAsking && (
        <ActionDialog
          title="Break the lock?"
          submit="Break lock"
          danger
          onClose={() => setAsking(false)}
          action={() =>
            api.DELETE('/api/v2/sessions/{id}/lock', {
              params: { path: { id }, query: { force: true }, header: idempotent() },
            })
          }
        >
          <p>The next save of {holder} will fail. If it is refreshing a token right now, a person must log in again.</p>
        </ActionDialog>
      )}
    </>
  );
}
