import { useId, useState } from 'react';
import { api, data } from '../../api/client';
import { Button, TextField } from '../../ui';
import { LogInDialog } from '../browsers/log-in-dialog';
import { about } from './queries';

interface LogInAgainProps {
  id: string;
  title: string;
  /** The pages at which the person may want to log in, the likeliest first. */
  addresses: string[];
}

function StartDialog({ id, title, addresses, onClose }: LogInAgainProps & { onClose: () => void }) {
  const list = useId();
  const [url, setUrl] = useState(addresses[0] ?? '');
  return (
    <LogInDialog
      title={title}
      wordsHint={addresses.length ? 'Leave this empty to keep the stored check.' : undefined}
      url={url}
      start={(body) => data(api.POST('/api/v2/sessions/{id}/login-browser', { ...about(id), body }))}
      onClose={onClose}
    >
      <TextField label="Page" inputMode="url" list={list} required value={url} onChange={setUrl} />
      <datalist id={list}>
        {addresses.map((address) => (
          <option key={address} value={address} />
        ))}
      </datalist>
    </LogInDialog>
  );
}

/** Opens a hosted browser in which the person logs in, or returns to the one that the person has open. */
export function LogInAgain({ isUrgent, ...props }: LogInAgainProps & { isUrgent: boolean }) {
  const [isAsking, setAsking] = useState(false);
  return (
    <div className="row">
      <Button variant={isUrgent ? 'primary' : undefined} onClick={() => setAsking(true)}>
        {props.title}
      </Button>
      {isAsking && <StartDialog {...props} onClose={() => setAsking(false)} />}
    </div>
  );
}
