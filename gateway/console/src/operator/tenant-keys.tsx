import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';
import { api, data, type Schema } from '../api/client';
import { AgentLimits, isLive, isSpentLink, KeyAddresses } from '../tenant/team/access';
import { ActionDialog, Button, Empty, Loaded, SecretDialog, Section, Table, TextField, Time } from '../ui';

type Key = Schema<'Key'>;

async function revoke(tenant: string, key: string) {
  const { committed } = await data(
    api.DELETE('/admin/v1/tenants/{tenant}/keys/{key}', { params: { path: { tenant, key } } }),
  );
  if (!committed)
    throw new Error(
      'The nodes that answer refuse the key, but not every region has stored that. Revoke it again when all are back.',
    );
}

/** A tenant's live keys. The operator makes the first, and the tenant's owner all others. */
export function TenantKeys({ tenant }: { tenant: string }) {
  const params = { path: { tenant } };
  const query = useQuery({
    queryKey: ['keys', tenant],
    queryFn: () => data(api.GET('/admin/v1/tenants/{tenant}/keys', { params })),
  });
  const [name, setName] = useState<string>();
  const [secret, setSecret] = useState<string>();
  const [revoking, setRevoking] = useState<Key>();
  return (
    <Section
      title="API keys"
      description={tenant === 'default' && 'Besides the key of secrets.api_key.'}
      actions={<Button onClick={() => setName('admin')}>New owner key</Button>}
    >
      <Loaded query={query}>
        {({ keys }) => (
          <Table
            label="API keys"
            rows={keys.filter((key) => isLive(key) && !isSpentLink(key))}
            rowKey={(key) => key.id}
            empty={
              <Empty title="No key yet">
                With an owner key, the tenant signs in, invites its team and makes its other keys.
              </Empty>
            }
            columns={[
              {
                title: 'Name',
                cell: (key) => (
                  <>
                    <strong>{key.name}</strong>
                    {key.member && <small>{key.member}</small>}
                  </>
                ),
              },
              { title: 'Id', wideOnly: true, cell: (key) => <code>{key.id}</code> },
              {
                title: 'Role',
                cell: (key) => (
                  <>
                    {key.role}
                    <AgentLimits apiKey={key} />
                    <KeyAddresses apiKey={key} />
                  </>
                ),
              },
              { title: 'Last used', cell: (key) => <Time at={key.lastUsed} /> },
              { title: 'Ends', cell: (key) => <Time at={key.expires} none="never" /> },
              {
                title: 'Actions',
                kind: 'actions',
                cell: (key) => (
                  <Button aria-label={`Revoke ${key.name}`} onClick={() => setRevoking(key)}>
                    Revoke
                  </Button>
                ),
              },
            ]}
          />
        )}
      </Loaded>
      {name !== undefined && (
        <ActionDialog
          title={`New owner key of ${tenant}`}
          submit="Create key"
          action={() => data(api.POST('/admin/v1/tenants/{tenant}/keys', { params, body: { name, role: 'owner' } }))}
          onDone={(made) => setSecret(made.key)}
          onClose={() => setName(undefined)}
        >
          <p>It can read every login of the tenant. The tenant’s audit log records that you made it.</p>
          <TextField label="Name" required maxLength={200} value={name} onChange={setName} />
        </ActionDialog>
      )}
      {secret && <SecretDialog title={`The key of ${tenant}`} secret={secret} onClose={() => setSecret(undefined)} />}
      {revoking && (
        <ActionDialog
          title={`Revoke ${revoking.name}?`}
          submit="Revoke"
          danger
          action={() => revoke(tenant, revoking.id)}
          onClose={() => setRevoking(undefined)}
        >
          <p>Programs and people that use it are refused from now on. This cannot be undone.</p>
        </ActionDialog>
      )}
    </Section>
  );
}
