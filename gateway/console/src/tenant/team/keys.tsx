import { Link } from '@tanstack/react-router';
import { useState } from 'react';
import { api, data, type Schema } from '../../api/client';
import { useSearchParams } from '../../shell/router';
import { ActionDialog, Badge, Button, Empty, Loaded, Notice, Page, SelectField, Table, Tabs, Time } from '../../ui';
import { scopeOf, useCaller } from '../caller';
import { useAccountsOffer, useKeys } from '../queries';
import { AgentLimits, isInvitation, isLive, isSpentLink, KeyAddresses } from './access';
import { expiresSoon, ExpiringKeysNotice } from './expiring-keys';
import { NewKeyButton, useShowKey } from './new-key';
import { RevokeDialog } from './revoke';

type Key = Schema<'Key'>;

function RotateDialog({ apiKey, onClose }: { apiKey: Key; onClose: () => void }) {
  const caller = useCaller();
  const [grace, setGrace] = useState('3600');
  const rotate = () =>
    data(
      api.POST('/api/v2/keys/{key}/rotate', {
        params: { path: { key: apiKey.id } },
        body: { graceSeconds: Number(grace) },
      }),
    );
  return (
    <ActionDialog
      title={`Rotate ${apiKey.name}?`}
      submit="Rotate key"
      action={rotate}
      onDone={useShowKey()}
      onClose={onClose}
    >
      <p>You get a new key with the same role, access and expiry.</p>
      <SelectField
        label="The old key ends"
        value={grace}
        onChange={setGrace}
        options={[
          ['0', 'At once'],
          ['3600', 'In an hour'],
          ['86400', 'In a day'],
        ]}
      />
      {apiKey.id === caller.key && (
        <Notice tone="warn">You are signed in with this key. When it ends, sign in with the new one.</Notice>
      )}
    </ActionDialog>
  );
}

function KeyName({ apiKey }: { apiKey: Key }) {
  const caller = useCaller();
  return (
    <>
      <strong>{apiKey.name}</strong> {apiKey.id === caller.key && <Badge tone="info">This sign-in</Badge>}{' '}
      {apiKey.revoked ? <Badge tone="bad">Revoked</Badge> : apiKey.replacedBy && <Badge tone="warn">Rotated</Badge>}
      {expiresSoon(apiKey) && <Badge tone="warn">Expires soon</Badge>}
      <small>
        <code>{apiKey.id}</code>
      </small>
    </>
  );
}

/** The tenant's API keys. */
export function KeysPage() {
  const [{ tab }] = useSearchParams();
  const offer = useAccountsOffer();
  const showsEnded = tab === 'ended';
  const [rotating, setRotating] = useState<Key>();
  const [revoking, setRevoking] = useState<Key>();
  const actions = (key: Key) => (
    <>
      {isLive(key) && !key.replacedBy && !key.session && !isInvitation(key) && (
        <Button variant="quiet" onClick={() => setRotating(key)}>
          Rotate
        </Button>
      )}
      {(isLive(key) || key.revoked) && (
        <Button variant="quiet" onClick={() => setRevoking(key)}>
          {key.revoked ? 'Revoke again' : 'Revoke'}
        </Button>
      )}
    </>
  );
  return (
    <Page
      title="API keys"
      description="Give each agent its own key, with no more access than it needs."
      actions={
        <>
          {offer && (
            <Link className="button" to="/device">
              Connect a computer
            </Link>
          )}
          <NewKeyButton />
        </>
      }
    >
      <ExpiringKeysNotice />
      <div className="stack">
        <Tabs
          label="Kinds of keys"
          current={showsEnded ? 'ended' : 'active'}
          tabs={{ active: 'Active', ended: 'Ended' }}
        />
        <Loaded query={useKeys()}>
          {(keys) => (
            <Table
              label="API keys"
              rows={keys
                .filter((key) => !isSpentLink(key) && isLive(key) !== showsEnded)
                .sort((one, other) => other.created.localeCompare(one.created))}
              rowKey={({ id }) => id}
              empty={
                showsEnded ? (
                  <Empty title="No ended keys">A revoked or expired key is listed for 24 hours.</Empty>
                ) : (
                  <Empty title="No keys yet">Create one for your first agent.</Empty>
                )
              }
              columns={[
                { title: 'Name', cell: (key) => <KeyName apiKey={key} /> },
                {
                  title: 'Access',
                  cell: (key) => (
                    <>
                      {key.role}
                      <small>
                        {key.role === 'billing' ? 'no logins' : (scopeOf(key) ?? 'all logins')}
                        {key.noDelete && ', cannot delete'}
                        {key.callsPerSecond != null && `, ${key.callsPerSecond} calls/s`}
                      </small>
                      <AgentLimits apiKey={key} />
                      <KeyAddresses apiKey={key} />
                    </>
                  ),
                },
                { title: 'Member', cell: ({ member }) => member },
                { title: 'Last used', cell: ({ lastUsed }) => <Time at={lastUsed} /> },
                {
                  title: showsEnded ? 'Ended' : 'Expires',
                  cell: ({ revoked, expires }) => <Time at={revoked ?? expires} none="Never" />,
                },
                { title: 'Actions', kind: 'actions', cell: actions },
              ]}
            />
          )}
        </Loaded>
      </div>
      {rotating && <RotateDialog apiKey={rotating} onClose={() => setRotating(undefined)} />}
      {revoking && <RevokeDialog apiKey={revoking} onClose={() => setRevoking(undefined)} />}
    </Page>
  );
}
