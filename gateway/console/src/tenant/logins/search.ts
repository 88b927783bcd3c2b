import { keepPreviousData, useInfiniteQuery, type InfiniteData } from '@tanstack/react-query';
import { api, type Schema } from '../../api/client';
import type { operations } from '../../api/schema';
import type { HEALTH_FILTERS } from './health';
import { rememberName } from './names';

/** A login in a list. */
export type Summary = Schema<'Summary'>;

/** What a search asks for. */
export interface Filter {
  prefix?: string;
  tag?: string;
  site?: string;
  health?: (typeof HEALTH_FILTERS)[number][0];
}

type Query = NonNullable<operations['searchSessions']['parameters']['query']>;

/** The cached answers of a search. A page's `next` has the queries that have more, with their cursors. */
export type SearchPages = InfiniteData<Awaited<ReturnType<typeof fetchPage>>>;

const PAGE_SIZE = 100;
/** The server bounds its work, so a page can be short. One step of a search follows at most so many cursors. */
const MAX_REQUESTS = 4;
const byName = new Intl.Collator('en', { numeric: true });

/** The name of a login, or its label if it has none. */
export const nameOf = (login: Summary) => login.pspName ?? (login.name || login.id);

/** The page of a login, by its id or `@NAME`. */
export const loginPath = (reference: string) => `/logins/${encodeURIComponent(reference).replaceAll('%40', '@')}`;

/** The queries whose answers together are a filter's logins. */
export function queriesOf({ health, ...rest }: Filter): Query[] {
  const unusable = { ...rest, unusable: true };
  if (health === 'needs_person') return [{ ...rest, health: 'needs_login' }, unusable];
  return [health === 'unusable' ? unusable : { ...rest, health }];
}

async function fetchPart(first: Query, signal: AbortSignal) {
  const query = { ...first, limit: PAGE_SIZE, partial: true };
  const sessions: Summary[] = [];
  let lacksRegions = false;
  for (let requests = 1; ; requests++) {
    const answer = await api.GET('/api/v2/search', { params: { query }, signal });
    const page = answer.data!;
    lacksRegions ||= !!answer.response.headers.get('PSP-Warning')?.includes('left out');
    for (const { id, pspName } of page.sessions) rememberName(id, pspName);
    sessions.push(...page.sessions);
    query.cursor = page.nextCursor ?? undefined;
    if (!query.cursor || sessions.length >= PAGE_SIZE || requests === MAX_REQUESTS)
      return { sessions, lacksRegions, total: page.total, next: query.cursor ? [query] : [] };
  }
}

async function fetchPage(queries: Query[], signal: AbortSignal) {
  const parts = await Promise.all(queries.map((query) => fetchPart(query, signal)));
  return {
    sessions: parts.flatMap((part) => part.sessions),
    lacksRegions: parts.some((part) => part.lacksRegions),
    total: parts[0]?.total,
    next: parts.flatMap((part) => part.next),
  };
}

function merge({ pages }: SearchPages) {
  const byId = new Map(pages.flatMap((page) => page.sessions).map((login) => [login.id, login]));
  const logins = [...byId.values()].sort(
    (one, other) => byName.compare(nameOf(one), nameOf(other)) || byName.compare(one.id, other.id),
  );
  const lacksRegions = pages.some((page) => page.lacksRegions);
  return { logins, lacksRegions, total: lacksRegions ? undefined : pages[0]?.total };
}

/** The logins found so far, sorted by name. Without the regions that are away, there is no `total`. */
export function useSearch(filter: Filter, { enabled = true } = {}) {
  return useInfiniteQuery({
    queryKey: ['search', filter],
    queryFn: ({ pageParam, signal }) => fetchPage(pageParam, signal),
    initialPageParam: queriesOf(filter),
    getNextPageParam: ({ next }) => (next.length ? next : undefined),
    enabled,
    placeholderData: keepPreviousData,
    select: merge,
  });
}
