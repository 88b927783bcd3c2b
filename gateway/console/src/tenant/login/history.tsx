import { useSearchParams } from '../../shell/router';
import { Badge, Button, firstFew, Loaded, Table, Time } from '../../ui';
import { usePermissions } from '../caller';
import { keyLabel } from './activity';
import { useChanges, useVersions, type Login } from './queries';
import type { Rollback } from './rollback';

const CHANGES = [
  ['removed', 'bad'],
  ['changed', 'warn'],
  ['added', 'ok'],
] as const;

function Changes({ id, version }: { id: string; version: string }) {
  const query = useChanges(id, version);
  return (
    <Loaded query={query}>
      {({ sites, since, skipsVersions, truncated }) => (
        <>
          <Table
            label={`Changes of ${version}`}
            rowKey={(_, index) => index}
            empty={<p>No cookie or stored value has changed.</p>}
            rows={Object.values(sites).flatMap((site) =>
              CHANGES.flatMap(([change, tone]) => site[change].map((entry) => ({ ...entry, change, tone }))),
            )}
            columns={[
              { title: 'Name', cell: ({ name }) => <code>{name}</code> },
              { title: 'Change', cell: ({ change, tone }) => <Badge tone={tone}>{change}</Badge> },
              { title: 'Kind', cell: ({ kind }) => kind },
              { title: 'Location', cell: ({ location }) => location },
            ]}
          />
          <small>
            {since ? `Compared with ${since}.` : 'No older version is kept, so everything counts as added.'}
            {since && skipsVersions && ' Other saves may lie between the two.'}
            {truncated && ' More entries may differ.'}
          </small>
        </>
      )}
    </Loaded>
  );
}

/** A login's versions, with their writers and changes. */
export function History({ login, onRollback }: { login: Login; onRollback: (rollback: Rollback) => void }) {
  const may = usePermissions();
  const [{ version: opened }, setSearch] = useSearchParams();
  return (
    <Loaded query={useVersions(login.id)}>
      {(versions) => (
        <>
          <ol className="card list" aria-label="Versions">
            {versions.map(({ version, by, changed, written, goodFor = [], sitesChanged = [], rolledBackTo }) => (
              <li key={version} className="stack">
                <div className="heading">
                  <div>
                    <div className="row">
                      <strong>{version}</strong>
                      {rolledBackTo
                        ? `Rolled back to ${rolledBackTo}`
                        : sitesChanged.length
                          ? `Changed ${firstFew(sitesChanged, 3)}`
                          : 'Saved'}
                      {version === login.version && <Badge tone="info">Current</Badge>}
                      {goodFor.length > 0 && <Badge tone="ok">Last good</Badge>}
                    </div>
                    <small>
                      {keyLabel(by)} · <Time at={changed ?? written} />
                      {goodFor.length > 0 && ` · worked for ${firstFew(goodFor, 3)}`}
                    </small>
                  </div>
                  <div className="row">
                    {may.write && version !== login.version && (
                      <Button
                        variant="quiet"
                        aria-label={`Roll back to ${version}`}
                        onClick={() => onRollback({ from: login.version, to: version })}
                      >
                        Roll back
                      </Button>
                    )}
                    {!login.encrypted && (
                      <Button
                        variant="quiet"
                        aria-label={`Changes of ${version}`}
                        aria-expanded={opened === version}
                        onClick={() => setSearch({ version: opened === version ? '' : version })}
                      >
                        Changes
                      </Button>
                    )}
                  </div>
                </div>
                {opened === version && <Changes id={login.id} version={version} />}
              </li>
            ))}
          </ol>
          {versions.length < 2 && <small>No older version is stored.</small>}
        </>
      )}
    </Loaded>
  );
}
