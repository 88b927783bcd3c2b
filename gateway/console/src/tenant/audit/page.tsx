import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { api, data, type Schema } from '../../api/client';
import { useSearchParams } from '../../shell/router';
import { count, Empty, Loaded, Page, Table, Time } from '../../ui';
import { DownloadButton } from '../download';
import { loginPath } from '../logins/search';
import { fetchRecords, useLoginNames, useNames } from './queries';
import { sentenceOf, shortId } from './sentences';

const exportLog = () => data(api.GET('/api/v2/audit', { parseAs: 'blob' }));

function Records({ records }: { records: Schema<'AuditRecord'>[] }) {
  const names = useNames(records);
  const rows = records.toReversed().map((record) => ({ ...record, ...sentenceOf(record, names) }));
  const loginName = useLoginNames(rows.flatMap(({ login }) => login ?? []));
  return (
    <Table
      label="Audit records"
      rows={rows}
      rowKey={({ number }) => number}
      empty={<Empty title="No records" />}
      columns={[
        {
          title: 'Event',
          cell: ({ text, login, end, number, by, what, on }) => (
            <div className="audit-event">
              <p>
                {text}
                {login && <Link to={loginPath(login)}>{loginName(login) ?? shortId(login)}</Link>}
                {end}
              </p>
              {what === 'session.delete' && <small>Open it to undelete.</small>}
              {what === 'key.make' && on.endsWith(', used sign-in link') && (
                <small>Using a sign-in link leaves a key of this name.</small>
              )}
              <details>
                <summary>Record {count(number)}</summary>
                <code>
                  {what} · {on} · by {by}
                </code>
              </details>
            </div>
          ),
        },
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
  );
}

/** The audit log, the newest record first. */
export function AuditPage() {
  const [search] = useSearchParams();
  const before = Number(search.before) || undefined;
  const log = useQuery({
    queryKey: ['audit', before],
    queryFn: () => fetchRecords(before),
    refetchInterval: 10_000,
  });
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
              <Records records={records} />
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
