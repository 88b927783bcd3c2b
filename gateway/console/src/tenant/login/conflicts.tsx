import { useQuery } from '@tanstack/react-query';
import { useState } from 'react';
import { api, data, type Schema } from '../../api/client';
import { ActionDialog, Button, Notice, SelectField, Time } from '../../ui';
import { usePermissions } from '../caller';
import { explainRace } from './outcome';
import { about, type Login } from './queries';

function Conflict({ login, conflict: { version, deleted, written } }: { login: Login; conflict: Schema<'Conflict'> }) {
  const may = usePermissions();
  const [seenVersion, setSeenVersion] = useState<string>();
  const [keep, setKeep] = useState<Schema<'Keep'>>('current');
  const resolve = () =>
    api
      .POST('/api/v2/sessions/{id}/conflicts/{version}', {
        params: { path: { id: login.id, version }, header: { 'If-Match': `"${seenVersion}"` } },
        body: { keep },
      })
      .catch(explainRace);
  return (
    <>
      <Notice
        tone="warn"
        title="A region has returned with another version"
        action={may.delete && <Button onClick={() => setSeenVersion(login.version)}>Resolve</Button>}
      >
        {deleted ? (
          'The login was deleted there.'
        ) : (
          <>
            Version {version} was saved there <Time at={written} />.
          </>
        )}{' '}
        Agents go on with the current version.
      </Notice>
      {seenVersion && (
        <ActionDialog
          title="Resolve the conflict"
          submit="Resolve"
          danger
          action={resolve}
          onClose={() => setSeenVersion(undefined)}
        >
          <SelectField<Schema<'Keep'>>
            label="Outcome"
            hint="The other side is discarded."
            value={keep}
            onChange={setKeep}
            options={[
              ['current', `Keep the current version ${seenVersion}`],
              ['conflict', deleted ? 'Delete the login' : `Restore version ${version}`],
            ]}
          />
        </ActionDialog>
      )}
    </>
  );
}

/** The versions that only a lost region had. Saves make none, so the stream of changes does not refresh them. */
export function Conflicts({ login }: { login: Login }) {
  const query = useQuery({
    queryKey: ['conflicts', login.id],
    queryFn: () => data(api.GET('/api/v2/sessions/{id}/conflicts', about(login.id))),
  });
  return query.data?.conflicts.map((conflict) => <Conflict key={conflict.version} login={login} conflict={conflict} />);
}
