import type { Schema } from '../../api/client';
import { count, Empty, Loaded, Table, Time } from '../../ui';
import { useActivity } from './queries';

/** A key with its member, as in `ci (ada)`. */
export function keyLabel(by?: Schema<'By'>): string {
  if (!by) return 'An unknown key';
  return (by.name || by.key || "The cluster's key") + (by.member ? ` (${by.member})` : '');
}

/** The keys that have used a login. */
export function Activity({ id }: { id: string }) {
  return (
    <Loaded query={useActivity(id)}>
      {({ keys }) => (
        <Table
          label="Used by"
          rows={keys}
          rowKey={({ key }) => key ?? ''}
          empty={<Empty title="Not used yet">The last 32 keys that load or save it appear here.</Empty>}
          columns={[
            { title: 'Key', cell: (use) => <strong>{keyLabel(use)}</strong> },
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
