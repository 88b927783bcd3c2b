import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';
import { api, data } from '../../api/client';
import { ActionDialog, Button, bytes, Facts, TextField, Time } from '../../ui';
import { usePermissions } from '../caller';
import { Tags } from '../logins/table';
import { explainRace } from './outcome';
import { about, type Login } from './queries';
import { EraseButton } from './remove';

function NameButton({ id }: { id: string }) {
  const [name, setName] = useState<string>();
  return (
    <>
      <Button variant="quiet" onClick={() => setName('')}>
        Give it a name
      </Button>
      {name !== undefined && (
        <ActionDialog
          title="Name this login"
          submit="Save name"
          onClose={() => setName(undefined)}
          action={() =>
            api.PUT('/api/v2/sessions/{id}/name', { ...about(id), body: { name: name.trim() } }).catch(explainRace)
          }
        >
          <TextField
            label="Name"
            hint="Agents load the login by this name. It cannot be changed later."
            required
            value={name}
            onChange={setName}
          />
        </ActionDialog>
      )}
    </>
  );
}

/** A login's names, times and size, and its erasure. */
export function Details({ login }: { login: Login }) {
  const may = usePermissions();
  const proxy = useQuery({
    queryKey: ['login', login.id, 'proxy'],
    queryFn: () => data(api.GET('/api/v2/sessions/{id}/proxy', about(login.id))),
  }).data?.server;
  return (
    <>
      <div className="card">
        <Facts
          facts={{
            Name: login.name ?? (may.write ? <NameButton id={login.id} /> : 'None'),
            Label: ![login.name, 'Untitled Session'].includes(login.label) && login.label,
            ID: <code>{login.id}</code>,
            Tags: login.tags.length > 0 && <Tags tags={login.tags} />,
            Created: <Time at={login.created} exact />,
            Saved: <Time at={login.updated} exact />,
            Expires: <Time at={login.expires} exact none="Never" />,
            Size: bytes(login.bytes),
            Encryption: login.encrypted && 'By your client, too',
            Proxy: proxy && (
              <>
                <code>{proxy}</code>
                <small>Its hosted browsers reach all sites through it.</small>
              </>
            ),
          }}
        />
      </div>
      {may.delete && (
        <div className="card heading">
          <div>
            <strong>Erase this login</strong>
            <small>Destroys it with its history. Unlike a deletion, this cannot be undone.</small>
          </div>
          <EraseButton id={login.id} title={login.name ?? login.label} version={login.version} />
        </div>
      )}
    </>
  );
}
