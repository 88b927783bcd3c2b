import { useMutation } from '@tanstack/react-query';
import { useState, type ReactNode } from 'react';
import { Button, Empty, ErrorNotice, Loaded, Notice, Section, Table, Time } from '../../ui';
import { usePermissions } from '../caller';
import { AddHostsDialog, AllowDialog, DropListDialog, REFUSED_CAUTION } from './host-dialogs';
import { changeHosts, useHosts } from './queries';

const REFRESH_MS = 5000;

function AllowedTable({ id, allowed }: { id: string; allowed: string[] }) {
  const may = usePermissions();
  const removal = useMutation({ mutationFn: (host: string) => changeHosts(id, { remove: host }) });
  return (
    <>
      <ErrorNotice error={removal.error} />
      <Table
        label="Allowed hosts"
        keepColumns
        rows={allowed}
        rowKey={(host) => host}
        empty={<Empty title="The list is empty">The login’s hosted browsers can reach no host.</Empty>}
        columns={[
          { title: 'Host', cell: (host) => <code>{host}</code> },
          may.write && {
            title: 'Actions',
            kind: 'actions',
            cell: (host) => (
              <Button
                variant="quiet"
                aria-label={`Remove ${host}`}
                busy={removal.isPending}
                onClick={() => removal.mutate(host)}
              >
                Remove
              </Button>
            ),
          },
        ]}
      />
    </>
  );
}

/** The hosts that a login's browsers may reach, and those that were refused. A page chooses hosts, so none is a link. */
export function Hosts({ id }: { id: string }) {
  const may = usePermissions();
  const query = useHosts(id, { refetchInterval: REFRESH_MS });
  const hosts = query.data;
  const [dialog, open] = useState<ReactNode>();
  const close = () => open(null);
  return (
    <>
      <Section
        title="Allowed hosts"
        description="With a list, agents’ hosted browsers and checks reach only these hosts, on any port. It does not limit a person who logs in."
        actions={
          hosts &&
          may.write && (
            <>
              {hosts.allowed && (
                <Button onClick={() => open(<DropListDialog id={id} onClose={close} />)}>Drop the list</Button>
              )}
              <Button variant="primary" onClick={() => open(<AddHostsDialog id={id} hosts={hosts} onClose={close} />)}>
                {hosts.allowed ? 'Add hosts' : 'Create a list'}
              </Button>
            </>
          )
        }
      >
        <Loaded query={query}>
          {({ allowed }) =>
            allowed ? (
              <AllowedTable id={id} allowed={allowed} />
            ) : (
              <Empty title="No list: every host is reachable">
                A key with the role agent can use this login only if it has a list.
              </Empty>
            )
          }
        </Loaded>
      </Section>
      {hosts?.allowed && hosts.refused.length > 0 && (
        <Section title="Refused hosts">
          <Notice tone="warn">{REFUSED_CAUTION}</Notice>
          <Table
            label="Refused hosts"
            rows={hosts.refused}
            rowKey={({ host }) => host}
            columns={[
              { title: 'Host', cell: ({ host }) => <code>{host}</code> },
              { title: 'Last refused', cell: ({ lastAt }) => <Time at={lastAt} /> },
              may.write && {
                title: 'Actions',
                kind: 'actions',
                cell: ({ host }) => (
                  <Button
                    variant="quiet"
                    aria-label={`Allow ${host}`}
                    onClick={() => open(<AllowDialog id={id} host={host} onClose={close} />)}
                  >
                    Allow
                  </Button>
                ),
              },
            ]}
          />
        </Section>
      )}
      {dialog}
    </>
  );
}
