import type { Schema } from '../../api/client';
import { Badge, count, Empty, firstFew, Loaded, Notice, Table, Time } from '../../ui';
import { usePermissions } from '../caller';
import { useKeys } from '../queries';
import { isLive } from '../team/access';
import { useActivity } from './queries';

/** A key with its member, as in `ci (ada)`. */
export function keyLabel(by?: Schema<'By'>): string {
  if (!by) return 'An unknown key';
  return (by.name || by.key || "The cluster's key") + (by.member ? ` (${by.member})` : '');
}

/** Says that a key is refused which has used a login, and has ended within a day without a successor. For owners. */
export function RefusedKeyNotice({ id }: { id: string }) {
  const users = useActivity(id).data?.keys ?? [];
  const refused = useKeys().data?.filter(
    (key) =>
      !isLive(key) && !key.replacedBy && key.name !== 'single sign-on' && users.some((use) => use.key === key.id),
  );
  if (!refused?.length) return null;
  return (
    <Notice tone="warn" title={`A key that used this login has ended: ${firstFew(refused.map(({ name }) => name))}`}>
      An agent that still has it cannot load the login.
    </Notice>
  );
}

/** The keys that have used a login. */
export function Activity({ id }: { id: string }) {
  const live = useKeys(usePermissions().manage).data?.filter(isLive);
  const hasEnded = (key: string | null) => key && live?.every(({ id }) => id !== key);
  return (
    <Loaded query={useActivity(id)}>
      {({ keys }) => (
        <Table
          label="Used by"
          rows={keys}
          rowKey={({ key }) => key ?? ''}
          empty={<Empty title="Not used yet">The last 32 keys that load or save it appear here.</Empty>}
          columns={[
            {
              title: 'Key',
              cell: (use) => (
                <>
                  <strong>{keyLabel(use)}</strong> {hasEnded(use.key) && <Badge tone="bad">Revoked or expired</Badge>}
                </>
              ),
            },
            { title: 'Last used', cell: (use) => <Time at={use.lastUsed} /> },
            { title: 'First used', cell: (use) => <Time at={use.firstUsed} /> },
            { title: 'Region', cell: (use) => use.region },
            { title: 'Loads', kind: 'number', cell: (use) => count(use.reads) },
            { title: 'Saves', kind: 'number', cell: (use) => count(use.writes) },
          ]}
        />
      )}
    </Loaded>
  );
}
