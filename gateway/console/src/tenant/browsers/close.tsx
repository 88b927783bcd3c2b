import { useNavigate } from '@tanstack/react-router';
import { useState } from 'react';
import { api, data } from '../../api/client';
import { hasCode } from '../../api/error';
import { ActionDialog, Button, Icon } from '../../ui';

declare module '@tanstack/react-router' {
  interface HistoryState {
    /** The browser that was just closed. Its row or view is gone by then, so the list shows its warnings. */
    closed?: { sessionId: string; warnings: string[] };
  }
}

/** Returns the warnings. A failed last save is one, because the browser and this dialog are gone after it. */
async function close(id: string): Promise<string[]> {
  try {
    return (await data(api.DELETE('/api/v2/browsers/{id}', { params: { path: { id } } }))).warnings ?? [];
  } catch (error) {
    if (hasCode(error, 'browser_failed')) return [(error as Error).message];
    throw error;
  }
}

interface CloseProps {
  id: string;
  sessionId: string;
  purpose: string;
  /** The page to go to if there is no warning. The default is to stay. */
  next?: string;
  label?: string;
}

/** Asks, and then closes a browser or one of its tab groups. */
export function CloseButton({ id, sessionId, purpose, next, label = 'Close' }: CloseProps) {
  const [isAsking, setAsking] = useState(false);
  const navigate = useNavigate();
  function leave(warnings: string[]) {
    if (warnings.length) void navigate({ to: '/browsers', replace: !next, state: { closed: { sessionId, warnings } } });
    else if (next) void navigate({ to: next });
  }
  return (
    <>
      <Button className="button quiet bad ending" onClick={() => setAsking(true)}>
        <Icon name="power" /> {label}
      </Button>
      {isAsking && (
        <ActionDialog
          title="Close this browser?"
          submit="Close browser"
          danger
          onClose={() => setAsking(false)}
          onDone={leave}
          action={() => close(id)}
        >
          <p>
            {purpose === 'login'
              ? 'The unfinished login is discarded. Nothing is saved or replaced.'
              : 'The login is saved first. An agent that uses these tabs is disconnected.'}
          </p>
          {next && <p>To keep the browser running, choose Cancel and then Leave.</p>}
        </ActionDialog>
      )}
    </>
  );
}
