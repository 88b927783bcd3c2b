import { useState } from 'react';
import { api, data, type Schema } from '../../api/client';
import { ApiError } from '../../api/error';
import { ActionDialog, Button, CheckField, Dialog, firstFew, Notice, SelectField } from '../../ui';
import { explainRace, Warnings } from './outcome';
import { changeOf, useSites } from './queries';

/** A rollback to confirm. `from` is the version that the user has seen. */
export interface Rollback {
  from: string;
  to: string;
  sites?: string[];
}

function Outcome({ result, onClose }: { result: Schema<'RolledBack'>; onClose: () => void }) {
  const restored = Object.entries(result.restored);
  return (
    <Dialog title="Rolled back" onClose={onClose}>
      {restored.length > 0 ? (
        <Notice tone="ok">
          {restored.map(([site, version]) => (
            <p key={site}>
              {site} is now as in {version}.
            </p>
          ))}
        </Notice>
      ) : (
        <p>The login is now version {result.version}.</p>
      )}
      {result.withoutGood.length > 0 && (
        <Notice tone="warn">
          These sites have no good version, and stay as they were: {result.withoutGood.join(', ')}.
        </Notice>
      )}
      <Warnings warnings={result.warnings} />
      <div className="row end">
        <Button onClick={onClose}>Close</Button>
      </div>
    </Dialog>
  );
}

/** Confirms a rollback, and shows what it has restored. A spent token needs a second consent. */
export function RollbackDialog({
  id,
  rollback: { from, to, sites },
  onClose,
}: {
  id: string;
  rollback: Rollback;
  onClose: () => void;
}) {
  const present = Object.keys(useSites(id).data?.sites ?? {});
  const [site, setSite] = useState('');
  const [isSpent, setSpent] = useState(false);
  const [force, setForce] = useState(false);
  const [result, setResult] = useState<Schema<'RolledBack'>>();
  const chosen = site ? [site] : sites;
  async function rollBack() {
    try {
      setResult(
        await data(
          api.POST('/api/v2/sessions/{id}/rollback', {
            ...changeOf({ id, version: from }),
            body: { to, sites: chosen, force },
          }),
        ),
      );
    } catch (error) {
      if (!(error instanceof ApiError) || error.body.code !== 'spent_token') explainRace(error);
      setSpent(true);
      throw new Error(
        `Nothing was done: the token of ${firstFew(error.body.sites ?? [])} was refreshed since, so the old one is spent. Logging in again is safer.`,
        { cause: error },
      );
    }
  }
  if (result) return <Outcome result={result} onClose={onClose} />;
  return (
    <ActionDialog
      title={`Roll back to ${to === 'last-good' ? 'the last good version' : to}?`}
      submit="Roll back"
      danger={force}
      action={rollBack}
      staysOpen
      onClose={onClose}
    >
      <p>
        {chosen
          ? `This restores ${firstFew(chosen, 5)}, with any sites of the same group.`
          : 'This restores all sites, and removes those that were added since.'}{' '}
        Version {from} stays in the history.
      </p>
      <p className="muted">If an agent saved the wrong state, stop it first, or it may do so again.</p>
      {!sites && present.length > 1 && (
        <SelectField
          label="Sites"
          value={site}
          onChange={(site) => {
            setSite(site);
            // The consent was for the tokens that the refusal had named.
            setSpent(false);
            setForce(false);
          }}
          options={[['', 'All sites'], ...present.map((name) => [name, `Only ${name}`] as const)]}
        />
      )}
      {isSpent && (
        <CheckField
          label="Restore the spent token anyway"
          hint="The site may end the login when it sees the token again."
          value={force}
          onChange={setForce}
        />
      )}
    </ActionDialog>
  );
}
