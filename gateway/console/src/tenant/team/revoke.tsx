import { useState } from 'react';
import { api, data, type Schema } from '../../api/client';
import { ActionDialog, Button, Dialog, Notice, plural, Time } from '../../ui';
import { scopeOf, useCaller } from '../caller';
import { useKeys } from '../queries';
import { isInvitation, isLive } from './access';

/** Revokes a key or an invitation, and says if some nodes have not learned of it. */
export function RevokeDialog({ apiKey, onClose }: { apiKey: Schema<'Key'>; onClose: () => void }) {
  const caller = useCaller();
  const owners = useKeys().data?.filter(
    (key) => key.role === 'owner' && isLive(key) && !key.replacedBy && !scopeOf(key) && !isInvitation(key),
  );
  const isLastOwner = owners?.length === 1 && owners[0]?.id === apiKey.id && caller.key != null;
  const [partial, setPartial] = useState<Schema<'RevokedKey'>>();
  if (partial) {
    return (
      <Dialog title="Revoked, but not everywhere yet" onClose={onClose}>
        {partial.missing.length > 0 && (
          <p>
            {plural(partial.missing.length, 'node')} did not answer. A node that is cut off can accept the key for some
            more minutes, 15 by default.
          </p>
        )}
        {!partial.committed && (
          <Notice tone="warn">
            A region has not stored this. Revoke the key again when it is back, within 24 hours: the key is listed under
            Ended.
          </Notice>
        )}
        <div className="row end">
          <Button onClick={onClose}>Close</Button>
        </div>
      </Dialog>
    );
  }
  const invited = isInvitation(apiKey);
  return (
    <ActionDialog
      title={invited ? `Withdraw the invitation of ${apiKey.member}?` : `Revoke ${apiKey.name}?`}
      submit={invited ? 'Withdraw invitation' : 'Revoke key'}
      danger
      staysOpen
      confirmText={isLastOwner ? 'revoke' : undefined}
      action={() => data(api.DELETE('/api/v2/keys/{key}', { params: { path: { key: apiKey.id } } }))}
      onDone={(result) => (result.committed && !result.missing.length ? onClose() : setPartial(result))}
      onClose={onClose}
    >
      {invited ? (
        <p>The link stops working. The member stays until you remove them.</p>
      ) : (
        <p>
          Agents with this key are refused at once, and their logins stay. This cannot be undone.{' '}
          {apiKey.lastUsed && (
            <>
              It was last used <Time at={apiKey.lastUsed} />.
            </>
          )}
        </p>
      )}
      {apiKey.id === caller.key && (
        <Notice tone="warn" title="You are signed in with this key">
          You will be signed out.
        </Notice>
      )}
      {isLastOwner && (
        <Notice tone="warn">It is the last key of an owner, so you may need the operator to get in again.</Notice>
      )}
    </ActionDialog>
  );
}
