import { Link } from '@tanstack/react-router';
import type { Schema } from '../../api/client';
import { Button, CopyBlock, firstFew, Loading, Notice, shellWord, Time, useNow } from '../../ui';
import { usePermissions } from '../caller';
import { HEALTH, mostUrgent } from '../logins/health';
import { useSearch } from '../logins/search';
import { keyLabel } from './activity';
import { useVersions, type Login } from './queries';
import type { Rollback } from './rollback';
import { isAbsent, Reason } from './sites';

const MAX_SITES = 3;
const EXPIRY_WARNING_MS = 86_400_000;

/** The command that opens a window in which a person logs in. */
export function loginCommand(name: string, site: string): string {
  const endOfOptions = name.startsWith('-') || site.startsWith('-') ? '-- ' : '';
  return `npx --no psp-edge login ${endOfOptions}${shellWord(name)} ${shellWord(site)}`;
}

interface VerdictProps {
  login: Login;
  sites: Schema<'Sites'>['sites'];
  onRollback: (rollback: Rollback) => void;
}

/** Offers the last good version of the sites that were saved over or removed since. */
function WayBack({ login, sites, onRollback }: VerdictProps) {
  const may = usePermissions();
  const versions = useVersions(login.id).data ?? [];
  const savedOver = versions
    .slice(1)
    .flatMap(({ goodFor = [] }) => goodFor)
    .filter((name) => {
      const site = sites[name];
      if (!site || isAbsent(site)) return !login.encrypted;
      return site.health === 'needs_login' && site.reason === 'reported' && !site.isLastGood;
    });
  if (!savedOver.length) return null;
  const save = versions.find(({ sitesChanged }) => sitesChanged?.some((name) => savedOver.includes(name)));
  return (
    <div className="heading way-back">
      <p>
        <strong>An earlier version worked for {firstFew(savedOver)}.</strong>{' '}
        {save && (
          <>
            {keyLabel(save.by)} made the latest change <Time at={save.changed ?? save.written} />.{' '}
            <Link to="." search={{ tab: 'history', version: save.version }}>
              See what changed
            </Link>
          </>
        )}
      </p>
      {may.write && (
        <Button onClick={() => onRollback({ from: login.version, to: 'last-good', sites: savedOver })}>
          Restore last good version
        </Button>
      )}
    </div>
  );
}

function Remedy({ name, sites }: { name?: string | null; sites: string[] }) {
  if (!name)
    return (
      <p>
        Save a new login from your agent. To log in by hand, first{' '}
        <Link to="." search={{ tab: 'details' }}>
          give it a name
        </Link>
        .
      </p>
    );
  return (
    <div className="field">
      <strong>Log in again from your computer</strong>
      {sites.map((site) => (
        <CopyBlock key={site} text={loginCommand(name, site)} />
      ))}
      <small>
        It opens a browser. It needs the npm package, <code>PSP_ENDPOINT={location.origin}</code> and a{' '}
        <code>PSP_API_KEY</code> that may write.
      </small>
    </div>
  );
}

/** The sites that had worked and are gone, as far as the history has them, and whether lists show the loss. */
function useLoss(login: Login, sites: VerdictProps['sites']) {
  const lost = (useVersions(login.id).data ?? [])
    .flatMap(({ goodFor = [] }) => goodFor)
    .filter((name) => !login.encrypted && (!sites[name] || isAbsent(sites[name])));
  const enabled = !!login.name && !login.encrypted && Object.values(sites).some(({ stored }) => !stored);
  const search = useSearch({ prefix: login.name ?? undefined, health: 'unusable' }, { enabled });
  const row = search.data?.logins.find(({ id }) => id === login.id);
  // If the search has no final answer, the history decides.
  const isOpen = !search.data || search.hasNextPage;
  return {
    lost,
    isListed: enabled && (row ? row.unusable === 'site_removed' : isOpen && lost.length > 0),
    isLoading: search.isLoading && !search.isFetched,
  };
}

/** Says whether agents are logged in, why not, and what to do. */
export function Verdict({ login, sites, onRollback }: VerdictProps) {
  const now = useNow();
  const health = mostUrgent(Object.values(sites).map((site) => site.health));
  const deciding = Object.entries(sites).filter(([, site]) => site.health === health);
  const shown = deciding.slice(0, MAX_SITES);
  const names = firstFew(
    deciding.map(([name]) => name),
    MAX_SITES,
  );
  const confirmed = deciding.filter(([, site]) => site.reason === 'reported').map(([name]) => name);
  const { lost, isListed, isLoading } = useLoss(login, sites);
  if (isLoading) return <Loading />;
  const isEmpty = !login.encrypted && !login.entries.length && !Object.values(sites).some(({ stored }) => stored);
  const isWiped = isEmpty || isListed || (!login.name && health === 'unknown' && lost.length > 0);
  const loss = isEmpty ? 'nothing is stored' : `a save has removed ${lost.length ? firstFew(lost) : 'a site'}`;
  const failing = health === 'needs_login' || health === 'ends_soon' ? shown.map(([name]) => name) : [];
  const toLogIn = [...(isWiped ? lost : []), ...failing].slice(0, MAX_SITES);
  const title = {
    needs_login: `Not logged in to ${names}`,
    ends_soon: `The login to ${names} ends soon`,
    ok: confirmed.length ? `Logged in to ${firstFew(confirmed, MAX_SITES)}` : `Probably logged in to ${names}`,
    unknown: 'Stored, but not checked yet',
  }[health];
  return (
    <div className="stack verdict">
      <Notice tone={isWiped ? 'bad' : HEALTH[health].tone} title={isWiped ? `Not logged in: ${loss}` : title}>
        <div className="stack">
          {health !== 'unknown' && (
            <div>
              {shown.map(([name, site]) => (
                <p key={name}>
                  {(shown.length > 1 || isWiped) && `${name}: `}
                  <Reason site={site} />
                </p>
              ))}
            </div>
          )}
          {isEmpty && <p>This login has no cookies and no storage. Import a file, or save it from an agent.</p>}
          {isListed && <p>If the removal was intended, ignore it: its warning ends after a week.</p>}
          {health === 'unknown' && !isWiped && (
            <p>
              No agent has reported on this version. The next <code>psp.use</code> with a <code>check</code> will.
            </p>
          )}
          {health === 'unknown' && !isWiped && login.name && (
            <div className="field">
              <strong>See for yourself in a browser</strong>
              <CopyBlock
                text={`npx --no psp-edge open ${login.name.startsWith('-') ? '-- ' : ''}${shellWord(login.name)}`}
              />
            </div>
          )}
          {toLogIn.length > 0 && <Remedy name={login.name} sites={toLogIn} />}
          <WayBack login={login} sites={sites} onRollback={onRollback} />
        </div>
      </Notice>
      {login.expires && Date.parse(login.expires) - now < EXPIRY_WARNING_MS && (
        <Notice tone="warn">
          The stored login expires <Time at={login.expires} />. Agents cannot load it after that.
        </Notice>
      )}
    </div>
  );
}
