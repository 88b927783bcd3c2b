import { type Kind, treatmentsOf } from '../../../../clients/js/src/sharing/treatments';
import type { Schema } from '../../api/client';
import { Badge, Table } from '../../ui';

const KINDS: Record<Kind, string> = { shared: 'Shared', separate: 'Separate', steady: 'Steady' };

/** A reason has the names of options between backticks. */
function Reason({ text }: { text: string }) {
  return text.split('`').map((part, index) => (index % 2 === 1 ? <code key={index}>{part}</code> : part));
}

/** How agents treat a login's credentials, and why. It is empty until an agent has found something out. */
export function CredentialTable({ sites }: { sites: Schema<'Sites'>['sites'] }) {
  const rows = Object.entries(sites).flatMap(([site, lists]) =>
    treatmentsOf(lists).map((treatment) => ({ site, ...treatment })),
  );
  if (rows.length === 0) return null;
  return (
    <Table
      label="Credentials"
      rows={rows}
      rowKey={({ site, name }) => `${site} ${name}`}
      columns={[
        {
          title: 'Credential',
          cell: ({ site, name }) => (
            <>
              <strong>{name}</strong>
              <small>{site}</small>
            </>
          ),
        },
        { title: 'Treated as', cell: ({ kind }) => <Badge>{KINDS[kind]}</Badge> },
        { title: 'Because', cell: ({ why }) => <Reason text={why} /> },
      ]}
    />
  );
}
