import { useMutation } from '@tanstack/react-query';
import { api, data } from '../../api/client';
import { useSearchParams } from '../../shell/router';
import { Button, CopyBlock, count, Empty, ErrorNotice, Notice, Table } from '../../ui';
import { FilterField } from '../filter-field';
import { about, type Login } from './queries';

const MAX_ROWS = 200;
const REVEALABLE = ['cookie', 'localStorage', 'sessionStorage'];

function Value({ id, entry: { kind, location, name } }: { id: string; entry: Login['entries'][number] }) {
  const reveal = useMutation({
    mutationFn: () => data(api.POST('/api/v2/sessions/{id}/reveal', { ...about(id), body: { kind, location, name } })),
  });
  const verb = reveal.data ? 'Hide' : 'Show';
  return (
    <div className="field value">
      <div className="row">
        <Button
          variant="quiet"
          aria-label={`${verb} the value of ${name}`}
          busy={reveal.isPending}
          onClick={() => (reveal.data ? reveal.reset() : reveal.mutate())}
        >
          {verb}
        </Button>
        {!reveal.data && (
          <span className="muted" aria-hidden="true">
            ••••••••••••
          </span>
        )}
      </div>
      {reveal.data && (reveal.data.value ? <CopyBlock text={reveal.data.value} /> : <small>The value is empty.</small>)}
      {reveal.data?.truncated && <small>This is only the beginning of the value.</small>}
      <ErrorNotice error={reveal.error} />
    </div>
  );
}

/** A login's cookies and storage. A value is fetched only on request, and hidden again by the next save. */
export function Entries({ login }: { login: Login }) {
  const [{ find = '' }] = useSearchParams();
  if (!login.entries.length) {
    return login.encrypted ? (
      <Empty title="Encrypted by your client">The server cannot read its cookies or storage.</Empty>
    ) : (
      <Empty title="No cookies or storage" />
    );
  }
  const found = login.entries.filter(({ name, location }) =>
    `${name} ${location}`.toLowerCase().includes(find.toLowerCase()),
  );
  return (
    <>
      <div className="heading">
        <p className="muted">Showing a value is recorded in the audit log, and counts as a load.</p>
        {(login.entries.length > 10 || find) && <FilterField param="find" label="Find" placeholder="Name or host" />}
      </div>
      <Table
        key={login.version}
        label="Values"
        rows={found.slice(0, MAX_ROWS)}
        rowKey={(entry) => login.entries.indexOf(entry)}
        empty={<Empty title="No entry matches" />}
        columns={[
          { title: 'Name', cell: ({ name }) => <code>{name}</code> },
          { title: 'Kind', cell: ({ kind }) => kind },
          { title: 'Location', cell: ({ location }) => location },
          {
            title: 'Value',
            cell: (entry) =>
              REVEALABLE.includes(entry.kind) ? (
                <Value id={login.id} entry={entry} />
              ) : (
                <span className="muted">Cannot be shown here</span>
              ),
          },
        ]}
      />
      {found.length > MAX_ROWS && (
        <small>
          The first {MAX_ROWS} of {count(found.length)}. Find the others by name or host.
        </small>
      )}
      {login.truncated && <Notice>This login has more entries than the server lists.</Notice>}
    </>
  );
}
