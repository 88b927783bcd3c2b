import { Link } from '@tanstack/react-router';
import type { Schema } from '../../api/client';
import { Button, CopyBlock, firstFew, Loading, Notice, Time, useNow, type Tone } from '../../ui';
import { useHasBrowsers } from '../browsers/queries';
import { usePermissions } from '../caller';
import { useSearch } from '../logins/search';
import { keyLabel } from './activity';
import { addressesOf, explainLogin, loginPages, type Explanation } from './explanation';
import { LogInAgain } from './log-in-again';
import { useChanges, useVersions, type Login } from './queries';
import type { Rollback } from './rollback';
import { isAbsent } from './sites';

const MAX_SITES = 3;
const EXPIRY_WARNING_MS = 86_400_000;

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

/** The commands that log in again. If none is needed, the one that checks the login. */
function Remedy({ name, explanations }: { name?: string | null; explanations: Explanation[] }) {
  const commands = [...new Set(explanations.flatMap(({ command }) => command ?? []))];
  const logins = commands.filter((command) => command.includes(' psp-edge login '));
  if (!commands.length || (!name && !logins.length)) return null;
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
      <strong>{logins.length ? 'Log in again from your computer' : 'Check it from your computer'}</strong>
      {(logins.length ? logins : commands).map((command) => (
        <CopyBlock key={command} text={command} />
      ))}
      <small>
        It needs the npm package, <code>PSP_ENDPOINT={location.origin}</code> and a <code>PSP_API_KEY</code> that may
        write.
      </small>
    </div>
  );
}

/** The sites that had worked and are gone, their entries if the history has them, and whether lists show the loss. */
function useLoss(login: Login, sites: VerdictProps['sites']) {
  const versions = useVersions(login.id);
  const lost = (versions.data ?? [])
    .flatMap(({ goodFor = [] }) => goodFor)
    .filter((name) => !login.encrypted && (!sites[name] || isAbsent(sites[name])));
  const removal = versions.data?.find(({ sitesChanged }) => sitesChanged?.some((name) => sites[name]?.stored !== true));
  const changes = useChanges(login.id, removal?.version);
  const enabled = !!login.name && !login.encrypted && Object.values(sites).some(({ stored }) => !stored);
  const search = useSearch({ prefix: login.name ?? undefined, health: 'unusable' }, { enabled });
  const row = search.data?.logins.find(({ id }) => id === login.id);
  // If the search has no final answer, the history decides.
  const isOpen = !search.data || search.hasNextPage;
  return {
    lost,
    removed: Object.entries(changes.data?.sites ?? {}).flatMap(([site, { removed }]) =>
      sites[site]?.stored ? [] : removed.map((entry) => ({ ...entry, site })),
    ),
    isListed: enabled && (row ? row.unusable === 'site_removed' : isOpen && lost.length > 0),
    isLoading: [search, versions, changes].some((query) => query.isLoading && !query.isFetched),
  };
}

/** Sums up the explanations, of which the first is the most urgent. */
function headline(explanations: Explanation[], sites: VerdictProps['sites']): { tone: Tone; title: string } {
  const health = explanations[0]?.health;
  const deciding = explanations.filter((it) => it.health === health);
  const reported = deciding.filter(
    ({ site }) => sites[site]?.reason === 'reported' || sites[site]?.hosts?.some((host) => host.failing),
  );
  const places = (among: Explanation[]) => firstFew([...new Set(among.map(({ place }) => place))], MAX_SITES);
  if (health === 'needs_login') return { tone: 'bad', title: `Not logged in to ${places(deciding)}` };
  if (health === 'ends_soon') return { tone: 'warn', title: `The login to ${places(deciding)} ends soon` };
  if (!reported.length) return { tone: 'neutral', title: 'Stored, but not confirmed' };
  if (health === 'ok') return { tone: 'ok', title: `Seen working at ${places(reported)}` };
  return { tone: 'warn', title: `May be logged out of ${places(reported)}` };
}

/** Says whether agents are logged in, why not, and what to do, in the words of `psp-edge why`. */
export function Verdict({ login, sites, onRollback }: VerdictProps) {
  const now = useNow();
  const hasBrowsers = useHasBrowsers() && !login.encrypted;
  const { lost, removed, isListed, isLoading } = useLoss(login, sites);
  if (isLoading) return <Loading />;
  const isEmpty = !login.encrypted && !login.entries.length && !Object.values(sites).some(({ stored }) => stored);
  const isUnknown = Object.values(sites).every(({ health }) => health === 'unknown');
  const isWiped = isEmpty || isListed || (!login.name && isUnknown && lost.length > 0);
  const loss = isEmpty ? 'nothing is stored' : `a save has removed ${lost.length ? firstFew(lost) : 'a site'}`;
  const name = login.name ?? (login.label || login.id);
  const addresses = addressesOf([...login.entries, ...removed]);
  const explanations = explainLogin({ name, sites, addresses, now }, isWiped ? lost : []);
  const paragraphs = explanations.map(({ text }, index) => <p key={index}>{text}</p>);
  const { tone, title } = headline(explanations, sites);
  return (
    <div className="stack verdict">
      <Notice tone={isWiped ? 'bad' : tone} title={isWiped ? `Not logged in: ${loss}` : title}>
        <div className="stack">
          {paragraphs.slice(0, MAX_SITES)}
          {paragraphs.length > MAX_SITES && (
            <details>
              <summary>{paragraphs.length - MAX_SITES} more</summary>
              <div className="stack">{paragraphs.slice(MAX_SITES)}</div>
            </details>
          )}
          {isEmpty && (
            <p>
              This login has no cookies and no storage.{' '}
              {hasBrowsers
                ? 'Log in here, import a file, or delete it if you do not need it.'
                : 'Import a file, or save it from an agent.'}
            </p>
          )}
          {isListed && <p>If the removal was intended, ignore it: its warning ends after a week.</p>}
          {hasBrowsers && (
            <LogInAgain
              id={login.id}
              title={isEmpty && !lost.length && !removed.length ? 'Log in' : 'Log in again'}
              addresses={loginPages(explanations, { sites, addresses })}
              isUrgent={isWiped || tone === 'bad' || tone === 'warn'}
            />
          )}
          {(login.name || !hasBrowsers) && <Remedy name={login.name} explanations={explanations.slice(0, MAX_SITES)} />}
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
