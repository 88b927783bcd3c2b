import { useState } from 'react';
import { hasCode } from '../../api/error';
import { usePathParam, useSearchParams } from '../../shell/router';
import { Loaded, Page, Tabs, Time, useLastError } from '../../ui';
import { useHasBrowsers } from '../browsers/queries';
import { usePermissions } from '../caller';
import { ImportButton } from '../logins/import';
import { Live } from '../logins/live';
import { rememberedName } from '../logins/names';
import { Tags } from '../logins/table';
import { Activity, RefusedKeyNotice } from './activity';
import { Calls } from './calls';
import { Checks } from './checks';
import { Conflicts } from './conflicts';
import { CredentialTable } from './credentials';
import { Details } from './details';
import { Entries } from './entries';
import { History } from './history';
import { Hosts } from './hosts';
import { Expired, Missing } from './missing';
import { useCalls, useHosts, useLogin, useSites, type Login } from './queries';
import { DeleteButton } from './remove';
import { RollbackDialog, type Rollback } from './rollback';
import { LockNotice, SiteTable } from './sites';
import { Verdict } from './verdict';

const TABS = { sites: 'Sites', entries: 'Values', history: 'History', activity: 'Used by', details: 'Details' };
const AGENT_TABS = { hosts: 'Allowed hosts', calls: 'Agent calls' };

/** A reader cannot ask whether the cluster has hosted browsers, so it gets these tabs once they have content. */
function useHasAgentTabs(login: Login): boolean {
  const may = usePermissions();
  const hasBrowsers = useHasBrowsers();
  const enabled = !may.write && !login.encrypted;
  const hosts = useHosts(login.id, { enabled }).data;
  const calls = useCalls(login.id, { enabled }).data?.calls;
  return !login.encrypted && (hasBrowsers || !!hosts?.allowed || !!calls?.length);
}

function Present({ login }: { login: Login }) {
  const may = usePermissions();
  const [search] = useSearchParams();
  const tabs = useHasAgentTabs(login) ? { ...TABS, ...AGENT_TABS } : TABS;
  const tab = Object.keys(tabs).find((name) => name === search.tab) ?? 'sites';
  const hasBrowsers = useHasBrowsers() && !login.encrypted;
  const sites = useSites(login.id);
  const [rollback, setRollback] = useState<Rollback>();
  return (
    <>
      <div className="stack">
        <Loaded query={sites}>
          {({ sites, lock }) => (
            <>
              <Verdict login={login} sites={sites} onRollback={setRollback} />
              {lock && <LockNotice key={lock.holder} id={login.id} lock={lock} />}
            </>
          )}
        </Loaded>
        {may.manage && <RefusedKeyNotice id={login.id} />}
        {may.seeTenant && <Conflicts login={login} />}
      </div>
      <div className="stack">
        <Tabs label="Parts of the login" current={tab} tabs={tabs} />
        {tab === 'sites' && sites.data && <SiteTable sites={sites.data.sites} />}
        {tab === 'sites' && sites.data && <CredentialTable sites={sites.data.sites} />}
        {tab === 'entries' && <Entries login={login} />}
        {tab === 'history' && <History login={login} onRollback={setRollback} />}
        {tab === 'activity' && <Activity id={login.id} />}
        {tab === 'details' && <Details login={login} />}
      </div>
      {tab === 'hosts' && <Hosts id={login.id} />}
      {tab === 'calls' && <Calls login={login} />}
      {tab === 'sites' && sites.data && hasBrowsers && <Checks id={login.id} sites={sites.data.sites} />}
      {rollback && <RollbackDialog id={login.id} rollback={rollback} onClose={() => setRollback(undefined)} />}
    </>
  );
}

/** One login: whether it works, why not, and what to do. */
export function LoginPage() {
  const may = usePermissions();
  const reference = usePathParam('id');
  const query = useLogin(reference);
  const error = useLastError(query);
  const isMissing = hasCode(error, 'session_not_found');
  const isExpired = hasCode(error, 'session_expired');
  const login = isMissing || isExpired ? undefined : query.data;
  const title = query.data?.name ?? (query.data?.label || rememberedName(reference) || reference.replace(/^@/, ''));
  return (
    <Page
      key={reference}
      title={title}
      parent={{ to: '/logins', label: 'Logins' }}
      description={
        login && (
          <div className="row">
            <span>
              Saved <Time at={login.updated} /> · version {login.version}
            </span>
            <Tags tags={login.tags} most={6} />
          </div>
        )
      }
      actions={
        <>
          <Live isSilent={!login} />
          {login?.name && may.write && <ImportButton name={login.name} />}
          {login && may.delete && <DeleteButton id={login.id} title={title} version={login.version} />}
        </>
      }
    >
      {isMissing && <Missing reference={reference} title={title} />}
      {isExpired && <Expired reference={reference} title={title} />}
      {!isMissing && !isExpired && <Loaded query={query}>{(login) => <Present key={login.id} login={login} />}</Loaded>}
    </Page>
  );
}
