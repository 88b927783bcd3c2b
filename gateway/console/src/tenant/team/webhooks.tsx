import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { useState } from 'react';
import { api, data, idempotent } from '../../api/client';
import {
  ActionDialog,
  Badge,
  Button,
  CheckField,
  count,
  Empty,
  firstFew,
  Loaded,
  Page,
  Table,
  TextField,
} from '../../ui';
import { useShowSecret } from '../secret';

const EVENTS = {
  'login.needs_login': 'A login needs a person',
  'login.ends_soon': 'A login ends within a day',
  'session.deleted': 'A login is deleted or erased',
  'usage.mark': 'An alert, the spending cap or a limit is reached',
  'invoice.closed': 'An invoice is final',
};

/** The tenant's webhook endpoints. */
export const useWebhooks = () => useQuery({ queryKey: ['webhooks'], queryFn: () => data(api.GET('/api/v2/webhooks')) });

function AddDialog({ onClose }: { onClose: () => void }) {
  const showSecret = useShowSecret();
  const [url, setUrl] = useState('');
  const [events, setEvents] = useState(Object.keys(EVENTS));
  return (
    <ActionDialog
      title="Add an endpoint"
      submit="Add endpoint"
      disabled={!events.length}
      onClose={onClose}
      action={() => data(api.POST('/api/v2/webhooks', { params: { header: idempotent() }, body: { url, events } }))}
      onDone={({ secret }) =>
        showSecret({
          title: 'Signing secret',
          secret,
          note: 'Your endpoint verifies events with this secret and a library for Standard Webhooks.',
        })
      }
    >
      <TextField
        label="URL"
        type="url"
        placeholder="https://example.com/hooks/psp"
        required
        value={url}
        onChange={setUrl}
      />
      {Object.entries(EVENTS).map(([type, label]) => (
        <CheckField
          key={type}
          label={label}
          hint={<code>{type}</code>}
          value={events.includes(type)}
          onChange={(isOn) => setEvents(isOn ? [...events, type] : events.filter((other) => other !== type))}
        />
      ))}
    </ActionDialog>
  );
}

/** The list of webhook endpoints. */
export function WebhooksPage() {
  const [isAdding, setAdding] = useState(false);
  return (
    <Page
      title="Webhooks"
      description="Signed events for your own systems. They never have a stored value."
      actions={
        <Button variant="primary" onClick={() => setAdding(true)}>
          New endpoint
        </Button>
      }
    >
      <Loaded query={useWebhooks()}>
        {({ webhooks }) => (
          <Table
            label="Endpoints"
            rows={webhooks}
            rowKey={({ id }) => id}
            empty={
              <Empty title="No endpoints yet">
                Add one to hear when a login needs a person, or spending reaches an alert.
              </Empty>
            }
            columns={[
              {
                title: 'Endpoint',
                cell: ({ id, url, paused, disabled, events }) => (
                  <>
                    <Link to={`/webhooks/${id}`}>{url}</Link>{' '}
                    {paused && <Badge tone="warn">{disabled ? 'Disabled' : 'Paused'}</Badge>}
                    <small>{firstFew(events)}</small>
                  </>
                ),
              },
              { title: 'Delivered', kind: 'number', cell: ({ counts }) => count(counts.delivered) },
              { title: 'Waiting', kind: 'number', cell: ({ counts }) => count(counts.pending) },
              { title: 'Failed', kind: 'number', cell: ({ counts }) => count(counts.failed + counts.dropped) },
            ]}
          />
        )}
      </Loaded>
      {isAdding && <AddDialog onClose={() => setAdding(false)} />}
    </Page>
  );
}
