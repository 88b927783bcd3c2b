import { Link } from '@tanstack/react-router';
import type { ReactNode } from 'react';
import { Badge, firstFew, Notice, Table, Time } from '../../ui';
import { HealthBadge, mostUrgent } from './health';
import { loginPath, nameOf, type Summary } from './search';

const UNUSABLE: Record<string, string> = { expired: 'Expired', empty: 'Empty', site_removed: 'Site removed' };

/** Tags that lead to their logins. */
export function Tags({ tags, most = tags.length }: { tags: string[]; most?: number }) {
  return (
    <span className="row">
      {tags.slice(0, most).map(
        (tag, index) =>
          tag.trim() && (
            <Link key={index} className="badge neutral" to="/logins" search={{ tag }}>
              {tag}
            </Link>
          ),
      )}
      {tags.length > most && <small>+{tags.length - most}</small>}
    </span>
  );
}

/** A login's sites, beginning with those that decide its health. */
function sitesOf({ health, domains }: Summary): string[] {
  if (!health) return domains;
  const urgent = mostUrgent(Object.values(health));
  return Object.keys(health).sort((one, other) => Number(health[other] === urgent) - Number(health[one] === urgent));
}

/** Says that a search has left out a region. */
export function IncompleteNotice() {
  return (
    <Notice tone="warn" title="This list is incomplete">
      It lacks the logins of a region that is away.
    </Notice>
  );
}

/** Logins with their health. */
export function LoginTable({ label, logins, empty }: { label: string; logins: Summary[]; empty: ReactNode }) {
  return (
    <Table
      label={label}
      rows={logins}
      rowKey={({ id }) => id}
      empty={empty}
      keepColumns
      columns={[
        {
          title: 'Name',
          cell: (login) => (
            <>
              <Link className="login-name" to={loginPath(login.id)}>
                {nameOf(login)}
              </Link>
              {!login.pspName && <small>No name · {login.id.slice(0, 8)}</small>}
              <small className="narrow-only">{firstFew(sitesOf(login), 1)}</small>
            </>
          ),
        },
        {
          title: 'Health',
          // A login without a name has only `expired`.
          cell: ({ expired, unusable = expired ? 'expired' : undefined, health = {} }) =>
            unusable ? (
              <Badge tone="bad">{UNUSABLE[unusable] ?? 'Unusable'}</Badge>
            ) : (
              <HealthBadge healths={Object.values(health)} />
            ),
        },
        { title: 'Sites', wideOnly: true, cell: (login) => firstFew(sitesOf(login)) },
        { title: 'Tags', wideOnly: true, cell: ({ tags }) => <Tags tags={tags} most={3} /> },
        {
          title: 'Last used',
          kind: 'number',
          wideOnly: true,
          cell: ({ lastUsed, updated }) => (
            <span className="muted">
              <Time at={lastUsed ?? updated} />
            </span>
          ),
        },
      ]}
    />
  );
}
