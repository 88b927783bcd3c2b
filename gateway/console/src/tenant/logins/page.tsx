import { Link } from '@tanstack/react-router';
import { useState } from 'react';
import { useSearchParams } from '../../shell/router';
import { Button, count, Empty, Icon, Loaded, Page, plural, SelectField } from '../../ui';
import { useHasBrowsers } from '../browsers/queries';
import { usePermissions } from '../caller';
import { FilterField } from '../filter-field';
import { HEALTH_FILTERS } from './health';
import { ImportButton } from './import';
import { Live } from './live';
import { NewLoginDialog } from './new-login';
import { loginPath, useSearch, type Filter } from './search';
import { IncompleteNotice, LoginTable } from './table';

function NoMatch({ prefix, hasMore }: { prefix?: string; hasMore: boolean }) {
  const may = usePermissions();
  if (hasMore) return <Empty title="No match so far">There are more logins to look through.</Empty>;
  return (
    <Empty
      title="No login matches"
      action={
        <>
          <Link className="button" to="/logins" activeOptions={{ exact: true }}>
            Clear filters
          </Link>
          {prefix?.includes('.') && (
            <Link className="button" to="/logins" search={{ site: prefix.replace(/^[^/]*@/, '') }}>
              Search by site
            </Link>
          )}
          {prefix && may.undelete && (
            <Link className="button" to={loginPath(`@${prefix}`)}>
              Look for a deleted login
            </Link>
          )}
        </>
      }
    >
      A name matches by its beginning. Tags, sites and the names of deleted logins must be whole.
    </Empty>
  );
}

/** The search for logins. */
export function LoginsPage() {
  const may = usePermissions();
  const [search, setSearch] = useSearchParams();
  const filter: Filter = {
    prefix: search.name?.trim().replace(/^@/, '') || undefined,
    tag: search.tag || undefined,
    site: search.site?.trim() || undefined,
    health: HEALTH_FILTERS.find(([health]) => health === search.health)?.[0],
  };
  const isFiltered = Object.values(filter).some(Boolean);
  const found = useSearch(filter);
  // The dialog outlasts the empty state, which ends as soon as the new login exists.
  const [isLoggingIn, setLoggingIn] = useState(false);
  const hasBrowsers = useHasBrowsers();
  const logIn = () => setLoggingIn(true);
  const empty =
    isFiltered || found.hasNextPage ? (
      <NoMatch prefix={filter.prefix} hasMore={found.hasNextPage} />
    ) : (
      <Empty title="No logins yet" action={hasBrowsers && <Button onClick={logIn}>Log in to a site</Button>}>
        {may.write ? (
          <>
            Drop a file of cookies here, or <Link to="/">save your first login</Link>.
          </>
        ) : (
          'They appear here as your agents save them.'
        )}
      </Empty>
    );
  return (
    <Page
      title="Logins"
      actions={
        <>
          <Live />
          {hasBrowsers && (
            <Button onClick={logIn}>
              <Icon name="globe" /> Log in
            </Button>
          )}
          {may.write && <ImportButton />}
        </>
      }
    >
      <div className="filters" role="search">
        <FilterField param="name" label="Name" placeholder="Begins with…" />
        <FilterField param="site" label="Site" placeholder="Any site" />
        <FilterField param="tag" label="Tag" placeholder="Any tag" />
        <SelectField<string>
          label="Health"
          value={filter.health ?? ''}
          onChange={(health) => setSearch({ health })}
          options={[['', 'Any health'], ...HEALTH_FILTERS]}
        />
      </div>
      <Loaded query={found}>
        {({ logins, total, lacksRegions }) => (
          <div className="stack" aria-busy={found.isPlaceholderData}>
            {lacksRegions && <IncompleteNotice />}
            <LoginTable
              label="Logins"
              logins={logins}
              empty={lacksRegions ? <Empty title="None found so far" /> : empty}
            />
            <div className="row">
              {found.hasNextPage && (
                <Button busy={found.isFetchingNextPage} onClick={() => void found.fetchNextPage()}>
                  Show more
                </Button>
              )}
              <small role="status">
                {logins.length > 0 && plural(logins.length, 'login')}
                {logins.length > 0 &&
                  found.hasNextPage &&
                  `${isFiltered || !may.seeTenant || total === undefined ? ' so far' : ` of ${count(total)}`}. Others may lie between these: search to find one.`}
              </small>
            </div>
          </div>
        )}
      </Loaded>
      {isLoggingIn && <NewLoginDialog onClose={() => setLoggingIn(false)} />}
    </Page>
  );
}
