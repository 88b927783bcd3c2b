import { useState } from 'react';
import { api, idempotent, type Schema } from '../../api/client';
import { ActionDialog, Badge, Button, Empty, Notice, Table, Time } from '../../ui';
import { usePermissions } from '../caller';
import { HealthBadge, HEALTHS, mostUrgent } from '../logins/health';

/** Whether a site is only remembered, as after a save that has removed it. */
export const isAbsent = ({ stored, health }: Schema<'Site'>) => !stored && health === 'unknown';

/** Says in a sentence why a site has its health. */
export function Reason({ site: { health, reason, ends, reported, stored } }: { site: Schema<'Site'> }) {
  const when = reported && (
    <>
      {' '}
      <Time at={reported} />
    </>
  );
  if (reason === 'interrupted') return 'An agent stopped in the middle of a refresh, so the token may be spent.';
  if (health === 'needs_login')
    return reason === 'end' ? (
      <>
        Its credentials ended <Time at={ends} />.
      </>
    ) : (
      <>
        An agent found it logged out, or saved a logout{when && ','}
        {when}.
      </>
    );
  if (health === 'ends_soon')
    return (
      <>
        Its credentials end <Time at={ends} />.
      </>
    );
  if (reason === 'reported')
    return (
      <>
        An agent confirmed that it works{when && ','}
        {when}.
      </>
    );
  if (reason === 'end')
    return (
      <>
        Its credentials end <Time at={ends} />. No agent has confirmed them yet.
      </>
    );
  if (!stored) return 'The login has no cookies or storage of this site now.';
  return 'No agent has reported on this state, and its end is not known.';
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
              {isAbsent(site) ? (
                <Badge>Not stored</Badge>
              ) : site.health === 'ok' && site.reason === 'reported' ? (
                <Badge tone="ok">Logged in</Badge>
              ) : (
                <HealthBadge healths={[site.health]} />
              )}
              {site.refreshState === 'refreshing' && <Badge tone="info">Refreshing</Badge>}
            </div>
          ),
        },
        { title: 'Why', cell: (site) => <Reason site={site} /> },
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
