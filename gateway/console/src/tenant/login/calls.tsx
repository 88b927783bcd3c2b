import type { Schema } from '../../api/client';
import { useSearchParams } from '../../shell/router';
import { Badge, CopyBlock, Empty, Loaded, Section, SelectField, Table, Time, type Tone } from '../../ui';
import { shortId } from '../audit/sentences';
import { useCalls, type Login } from './queries';

type Call = Schema<'PageCall'>;

const REFRESH_MS = 5000;
const OUTCOMES: Record<Call['outcome'], { tone: Tone; title: string }> = {
  ok: { tone: 'neutral', title: 'Done' },
  refused: { tone: 'warn', title: 'Refused' },
  failed: { tone: 'bad', title: 'Failed' },
};

/** The key in the cluster's configuration has no id. */
const keyOf = ({ key }: Call) => key ?? 'configured';

/** Keys can share a name, as after a rotation, so the label also has the start of the id. */
const keyLabel = ({ key, name }: Call) => (key ? `${name} (${shortId(key)})` : 'The cluster’s key');

function mcpAddress({ id, name }: Login): string {
  return `${location.origin}/api/v2/sessions/${name ? `@${encodeURIComponent(name)}` : id}/mcp`;
}

function CallTable({ calls }: { calls: Call[] }) {
  const [{ key = '' }, setSearch] = useSearchParams();
  const labels = new Map(calls.map((call) => [keyOf(call), keyLabel(call)]));
  if (key && !labels.has(key)) labels.set(key, shortId(key));
  const options = [...labels].sort(([, one], [, other]) => one.localeCompare(other));
  return (
    <Section
      title="Agent calls"
      description="The latest calls of page tools and fetch, the newest first. Playwright and other CDP clients are not listed."
      actions={
        options.length > 0 && (
          <SelectField
            label="Key"
            value={key}
            onChange={(key) => setSearch({ key })}
            options={[['', 'All keys'], ...options]}
          />
        )
      }
    >
      <Table
        label="Agent calls"
        rows={calls.filter((call) => !key || keyOf(call) === key)}
        rowKey={(_, index) => index}
        empty={<Empty title={key ? 'No recent calls of this key' : 'No calls yet'} />}
        columns={[
          { title: 'Time', cell: ({ at }) => <Time at={at} exact /> },
          { title: 'Key', cell: keyLabel },
          { title: 'Tool', cell: ({ tool }) => tool },
          { title: 'Host', cell: ({ host }) => host && <code className="untrusted">{host}</code> },
          { title: 'Path', cell: ({ path }) => path && <code className="untrusted">{path}</code> },
          { title: 'Status', kind: 'number', cell: ({ status }) => status },
          {
            title: 'Outcome',
            cell: ({ outcome }) => <Badge tone={OUTCOMES[outcome].tone}>{OUTCOMES[outcome].title}</Badge>,
          },
        ]}
      />
    </Section>
  );
}

/** A login's MCP address, and what each key did there. A page chooses hosts and paths, so none is a link. */
export function Calls({ login }: { login: Login }) {
  return (
    <Loaded query={useCalls(login.id, { refetchInterval: REFRESH_MS })}>
      {({ calls }) => (
        <>
          <Section
            title="MCP address"
            description="Give an MCP client this address, and a key with the role agent as its bearer token. The login then needs a list of allowed hosts."
          >
            <CopyBlock text={mcpAddress(login)} />
          </Section>
          <CallTable calls={calls} />
        </>
      )}
    </Loaded>
  );
}
