import { useNavigate } from '@tanstack/react-router';
import { useState } from 'react';
import { api } from '../../api/client';
import { hasCode } from '../../api/error';
import { ActionDialog, Button, Notice } from '../../ui';
import { usePermissions } from '../caller';
import { loginPath } from '../logins/search';
import { explainRace } from './outcome';
import { changeOf, fetchSites } from './queries';

interface Target {
  id: string;
  title: string;
  /** A deleted login has none. */
  version?: string;
}

/** Goes to a login's page by its id, which still finds it after its name has passed on. */
function useGoToId() {
  const navigate = useNavigate();
  return (id: string) => void navigate({ to: loginPath(id), replace: true });
}

/** Deletes the version that the page showed at the click, after a question. */
export function DeleteButton(target: Required<Target>) {
  const may = usePermissions();
  const [seen, setSeen] = useState<Target>();
  const goTo = useGoToId();
  return (
    <>
      <Button onClick={() => setSeen(target)}>Delete</Button>
      {seen && (
        <ActionDialog
          title={`Delete ${seen.title}?`}
          submit="Delete login"
          danger
          action={() => api.DELETE('/api/v2/sessions/{id}', changeOf(seen)).catch(explainRace)}
          onDone={() => goTo(seen.id)}
          onClose={() => setSeen(undefined)}
        >
          <p>
            Agents can no longer load it. {may.undelete ? 'You' : 'Only a key for the whole tenant'} can undelete it for
            up to 7 days.
          </p>
        </ActionDialog>
      )}
    </>
  );
}

async function erase(seen: Target) {
  if (!seen.version) {
    const present = await fetchSites(seen.id).catch((error: unknown) => {
      if (!hasCode(error, 'session_not_found')) throw error;
    });
    if (present) throw new Error('This login was undeleted meanwhile, so nothing was done.');
  }
  await api.POST('/api/v2/sessions/{id}/erase', changeOf(seen)).catch(explainRace);
}

/** Erases a login after the user has typed its name. */
export function EraseButton(target: Target) {
  const [seen, setSeen] = useState<Target>();
  const goTo = useGoToId();
  return (
    <>
      <Button onClick={() => setSeen(target)}>Erase</Button>
      {seen && (
        <ActionDialog
          title={`Erase ${seen.title}?`}
          submit="Erase for good"
          danger
          // A label can be long, or have characters that no keyboard has.
          confirmText={/^[\w.@+-]{1,128}$/.test(seen.title) && seen.title !== seen.id ? seen.title : 'erase'}
          action={() => erase(seen)}
          onDone={() => goTo(seen.id)}
          onClose={() => setSeen(undefined)}
        >
          <Notice tone="warn" title="This cannot be undone">
            It destroys the login, its history and its encryption key. It does not log out at the site.
          </Notice>
        </ActionDialog>
      )}
    </>
  );
}
