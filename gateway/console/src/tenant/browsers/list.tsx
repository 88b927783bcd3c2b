import { useQuery } from '@tanstack/react-query';
import { Link, useLocation } from '@tanstack/react-router';
import { Empty, Loaded, Message, Notice, Page, Table, Time } from '../../ui';
import { shortId } from '../audit/sentences';
import { fetchLogin } from '../login/queries';
import { CloseButton } from './close';
import { withName } from './messages';
import { useBrowsers } from './queries';

const REFRESH_MS = 5000;
const PURPOSES: Record<string, string> = { agents: 'Agent', check: 'Check', login: 'Logging in' };

const useName = (id: string) =>
  useQuery({ queryKey: ['login-name', id], queryFn: () => fetchLogin(id), refetchInterval: false });

/** A link to a login, with its name once that is known. */
export function LoginLink({ id }: { id: string }) {
  const { data } = useName(id);
  return <Link to={`/logins/${id}`}>{data?.name ?? (data?.label || shortId(id))}</Link>;
}

function CloseWarnings({ sessionId, warnings }: { sessionId: string; warnings: string[] }) {
  const name = useName(sessionId).data?.name;
  return (
    <Notice tone="warn" title="The browser reported problems">
      <div className="stack">
        {warnings.map((text) => (
          <p key={text}>
            <Message text={name ? withName(text, name) : text} />
          </p>
        ))}
        <p>
          Go to the login <LoginLink id={sessionId} />.
        </p>
      </div>
    </Notice>
  );
}

/** The tenant's running browsers. */
export function BrowsersPage() {
  const { closed } = useLocation().state;
  return (
    <Page
      title="Browsers"
      description="The agents of one login share a browser. Each has its own tabs, and a row here."
    >
      {closed && <CloseWarnings {...closed} />}
      <Loaded query={useBrowsers(REFRESH_MS)}>
        {({ browsers, available }) => (
          <Table
            label="Browsers"
            rows={browsers}
            rowKey={({ id }) => id}
            empty={
              available ? (
                <Empty title="No browser is running">
                  One starts when an agent calls <code>psp.connect(name)</code>, a check is due, or you log in again.
                </Empty>
              ) : (
                <Empty title="This cluster has no hosted browsers">Ask the operator of the service.</Empty>
              )
            }
            columns={[
              { title: 'Login', cell: ({ sessionId }) => <LoginLink id={sessionId} /> },
              { title: 'Purpose', cell: ({ purpose }) => PURPOSES[purpose] ?? purpose },
              { title: 'Started', cell: ({ createdAt }) => <Time at={createdAt} /> },
              { title: 'Browser id', wideOnly: true, cell: ({ id }) => <code>{id}</code> },
              {
                title: 'Actions',
                kind: 'actions',
                cell: ({ id, sessionId, purpose }) => (
                  <div className="row end">
                    {purpose !== 'check' && (
                      <Link className="button quiet" to={`/browsers/${id}`}>
                        View
                      </Link>
                    )}
                    <CloseButton id={id} sessionId={sessionId} purpose={purpose} />
                  </div>
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Page>
  );
}
