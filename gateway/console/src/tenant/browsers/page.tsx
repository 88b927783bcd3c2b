import { Link } from '@tanstack/react-router';
import { useEffect, useReducer, useState, useSyncExternalStore } from 'react';
import { hasCode } from '../../api/error';
import { usePathParam } from '../../shell/router';
import { Button, Empty, ErrorNotice, Message, Notice, Page } from '../../ui';
import { useLogin } from '../login/queries';
import { Connection, type ViewStatus } from './connection';
import type { LoginProgress } from './messages';
import { Viewer } from './viewer';
import './viewer.css';

function onVisibility(callback: () => void) {
  document.addEventListener('visibilitychange', callback);
  return () => document.removeEventListener('visibilitychange', callback);
}

interface ProgressProps {
  login: LoginProgress;
  sessionId: string;
  connection: Connection;
}

function Progress({ login: { phase, sites, text = '' }, sessionId, connection }: ProgressProps) {
  const isFirst = useLogin(sessionId).data?.entries.length === 0;
  const reply = (accept: boolean) => () => connection.send({ type: 'confirm', accept });
  if (phase === 'saved')
    return (
      <Notice tone="ok" title={`Saved the login to ${sites.join(', ')}`}>
        Agents can use it now, and waiting ones continue. <Message text={text} />
      </Notice>
    );
  if (phase === 'failed')
    return (
      <Notice tone="bad" title="The login was not completed">
        <Message text={text} />
      </Notice>
    );
  if (phase !== 'asking') return <Notice title="Saving the login…">This waits if an agent holds its lock.</Notice>;
  return (
    <Notice tone="warn" title={isFirst ? 'Save this login anyway?' : 'Replace the stored login?'}>
      <div className="stack">
        <p>{text}</p>
        <div className="row">
          <Button onClick={reply(false)}>{isFirst ? 'Discard it' : 'Discard the new one'}</Button>
          <Button variant={isFirst ? 'primary' : 'danger'} onClick={reply(true)}>
            {isFirst ? 'Save it' : 'Replace it'}
          </Button>
        </div>
      </div>
    </Notice>
  );
}

function LiveView({ id }: { id: string }) {
  const [status, update] = useReducer((old: ViewStatus, change: ViewStatus) => ({ ...old, ...change }), {});
  const [connection] = useState(() => new Connection(id, update));
  const { browser, state, error } = status;
  const login = state?.login;
  const isOver = login?.phase === 'saved' || login?.phase === 'failed';
  // A viewer counts as activity, so a forgotten tab would keep the browser from its idle limit.
  const isWanted = useSyncExternalStore(onVisibility, () => !document.hidden) && !error && !isOver;
  useEffect(() => {
    const stop = new AbortController();
    if (isWanted) void connection.run(stop.signal);
    return () => stop.abort();
  }, [connection, isWanted]);

  const isGone = hasCode(error, 'browser_not_found');
  const isShown = !error && (!login || login.phase === 'open');
  return (
    <Page title={browser?.purpose === 'login' ? 'Log in' : 'Live view'}>
      {isShown ? (
        <Viewer id={id} connection={connection} status={status} />
      ) : (
        <div className="stack">
          {login && browser && (isOver || !error) ? (
            <Progress login={login} sessionId={browser.sessionId} connection={connection} />
          ) : isGone ? (
            <Empty title="This browser has ended">
              If you were logging in, the login’s page shows whether it was saved.
            </Empty>
          ) : (
            <ErrorNotice error={error} retry={() => update({ error: undefined })} />
          )}
          {(isOver || error) && (
            <div className="row">
              <Link className="button" to={browser ? `/logins/${browser.sessionId}` : '/logins'}>
                {browser ? 'Go to the login' : 'Go to the logins'}
              </Link>
            </div>
          )}
        </div>
      )}
    </Page>
  );
}

/** The live view of one browser, and the outcome of a login in it. */
export function BrowserPage() {
  const id = usePathParam('id');
  return <LiveView key={id} id={id} />;
}
