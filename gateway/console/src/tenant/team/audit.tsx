import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { api, data, type Schema } from '../../api/client';
import { useSearchParams } from '../../shell/router';
import { count, Empty, Loaded, Page, Table, Time } from '../../ui';
import { DownloadButton } from '../download';
import { rememberedName } from '../logins/names';
import { loginPath } from '../logins/search';
import { useKeys } from '../queries';

const SESSION_ID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/;
const exportLog = () => data(api.GET('/api/v2/audit', { parseAs: 'blob' }));

function Target({ record: { what, on } }: { record: Schema<'AuditRecord'> }) {
  const id = /^(session|lock)\./.test(what) && SESSION_ID.exec(on)?.[0];
  const key = useKeys().data?.find((key) => key.id === on);
  if (key)
    return (
      <>
        {key.name}
        <small>{on}</small>
      </>
    );
  if (!id) return on;
  return (
    <>
      <Link to={loginPath(id)}>{id}</Link> {rememberedName(id)}
      <small>
        {on.slice(id.length)}
        {what === 'session.delete' && ' Open it to undelete.'}
      </small>
    </>
  );
}

/** The audit log, the newest record first. */
export function AuditPage() {
  const [search] = useSearchParams();
  const before = Number(search.before) || undefined;
  const log = useQuery({
    queryKey: ['audit', before],
    queryFn: () => data(api.GET('/api/v2/audit/records', { params: { query: { before } } })),
    refetchInterval: 10_000,
  });
  const keys = useKeys().data;
  function actor({ by }: Schema<'AuditRecord'>) {
    const key = keys?.find(({ id }) => by.includes(id));
    return key ? (
      <span title={by}>
        {key.name}
        <small>{key.member}</small>
      </span>
    ) : (
      by
    );
  }
  return (
    <Page
      title="Audit log"
      description="Changes of access, deletions, rollbacks, and values that were shown."
      actions={<DownloadButton label="Export signed log" fileName="audit.jsonl" load={exportLog} />}
    >
      <Loaded query={log}>
        {({ records, of }) => {
          const oldest = records[0]?.number ?? 0;
          return (
            <div className="stack">
              <Table
                label="Audit records"
                rows={records.toReversed()}
                rowKey={({ number }) => number}
                empty={<Empty title="No records" />}
                columns={[
                  {
                    title: 'Action',
                    cell: ({ what, on }) => (
                      <>
                        <strong>{what}</strong>
                        {what === 'key.make' && on.includes('used sign-in link') && (
                          <small>Using a sign-in link leaves a key of this name.</small>
                        )}
                      </>
                    ),
                  },
                  { title: 'Object', cell: (record) => <Target record={record} /> },
                  { title: 'By', cell: actor },
                  {
                    title: 'Time',
                    kind: 'number',
                    cell: ({ at }) => (
                      <span className="muted">
                        <Time at={at} exact />
                      </span>
                    ),
                  },
                ]}
              />
              <div className="row">
                {before && (
                  <Link className="button" to="/audit" activeOptions={{ exact: true }}>
                    Newest
                  </Link>
                )}
                {oldest > 1 && (
                  <Link className="button" to="/audit" search={{ before: String(oldest) }}>
                    Older
                  </Link>
                )}
                {oldest > 0 && (
                  <small>
                    Records {count(oldest)} to {count(oldest + records.length - 1)} of {count(of)}
                  </small>
                )}
              </div>
            </div>
          );
        }}
      </Loaded>
    </Page>
  );
}
